//! What a node makes of the files that it finds at each look.

use super::*;
use crate::stub::{StubNode, ME};
use crate::tls::stub::{CertificateFile, LASTING};
use crate::tls::Tls;
use balsa_net::tls::Span;
use rustls::pki_types::UnixTime;

const ENDED: Span = Span { from: 0, until: 1_000_000_000 };
const NOT_TAKEN: &str = "cannot load the new certificates";

struct Story {
    node: StubNode,
    file: CertificateFile,
    tls: Tls,
    noted: Noted,
}

impl Story {
    async fn start(span: Span) -> Story {
        let (node, file) = (StubNode::unfounded().await, CertificateFile::new(span));
        let tls = file.tls(TlsMode::Only, TlsMode::Only, &node.log);
        Story { node, file, tls, noted: Noted::default() }
    }

    /// Whether the log has this text after one more look, and whether a status has a fault.
    fn look(&mut self, text: &str) -> (bool, bool) {
        let renewal = self.tls.renewal.as_ref().unwrap();
        renewal.note(renewal.look(), &mut self.noted, &self.node.log);
        (!self.node.logged(text).is_empty(), !self.tls.report(ME).fault.is_empty())
    }

    /// When the certificate in use ends, in seconds. The metric says the same.
    fn end(&self) -> u64 {
        let end = self.tls.current().unwrap().end.0;
        assert_eq!(self.file.metrics.certificate_end_ms.get(), end);
        end / 1_000
    }
}

#[tokio::test]
async fn new_certificates_count_for_callers_and_for_connections_to_other_nodes() {
    let mut story = Story::start(LASTING).await;
    let connectors = [story.tls.to_nodes_port().unwrap(), story.tls.to_clients_port().unwrap()];
    let (old, authorities) = (story.file.identity(), story.tls.report(ME).authorities);
    assert_eq!((story.look(""), story.end()), ((false, false), LASTING.until));

    story.file.renew(Span { until: 8_000_000_000, ..LASTING });
    assert_eq!((story.look("new certificates are in use"), story.end()), ((true, false), 8_000_000_000));
    assert_eq!(story.look(""), (false, false));
    assert_ne!(story.tls.report(ME).authorities, authorities);
    for connector in connectors {
        let trusts = |identity| connector.judge(identity, "127.0.0.1", UnixTime::now()).is_ok();
        assert_eq!([&old, &story.file.identity()].map(trusts), [false, true]);
    }
}

#[tokio::test]
async fn files_that_do_not_do_are_a_fault_from_the_second_look_on_and_until_they_are_corrected() {
    let mut story = Story::start(LASTING).await;
    let (path, lasting) = (story.file.path.clone(), [(false, false), (true, true), (false, true)]);
    let good = std::fs::read(&path).unwrap();
    for _ in 0..2 {
        std::fs::write(&path, "half of it").unwrap();
        assert_eq!([(); 3].map(|()| story.look(NOT_TAKEN)), lasting);
        std::fs::write(&path, &good).unwrap();
        assert_eq!(story.look(""), (false, false));
    }

    std::fs::remove_file(&path).unwrap();
    assert_eq!(story.look(NOT_TAKEN), (false, false));
    story.file.renew(ENDED);
    assert_eq!([(); 3].map(|()| story.look(NOT_TAKEN)), lasting, "another reason is counted anew");
    assert_eq!(story.end(), LASTING.until);
    story.file.renew(LASTING);
    assert_eq!(story.look(NOT_TAKEN), (false, false));
}

#[tokio::test]
async fn a_node_starts_with_a_certificate_that_has_ended_and_says_so_until_it_has_another() {
    let mut story = Story::start(ENDED).await;
    assert_eq!(story.node.logged("will reject this node's certificate").len(), 1);
    assert_eq!(story.tls.report(ME).fault, "its certificate has expired");
    story.file.renew(LASTING);
    assert_eq!(story.look("new certificates are in use"), (true, false));
}

#[tokio::test]
async fn the_log_warns_once_a_day_in_the_last_two_weeks_of_a_certificate() {
    for (hours, is_soon) in [(14 * 24 + 1, false), (14 * 24 - 1, true)] {
        let mut story = Story::start(Span { until: Clock::default().now().0 / 1_000 + hours * 3_600, ..LASTING }).await;
        assert_eq!(story.look("expires soon"), (is_soon, false));
        let first_day = story.noted.warned_on;
        assert_eq!(story.look("expires soon").0, story.noted.warned_on != first_day, "only if midnight lay between");
        story.noted.warned_on = first_day.saturating_sub(1);
        assert_eq!(story.look("days_left=13"), (is_soon, false));
    }
}

#[tokio::test]
async fn a_node_goes_without_tls_to_another_only_where_its_own_port_would_take_that() {
    let (node, file) = (StubNode::unfounded().await, CertificateFile::new(LASTING));
    let is_optional = |connector: Option<Connector>| connector.map(|it| it.optional_until().is_some());
    for (clients, nodes, is_enforced, expected) in [
        (TlsMode::Off, TlsMode::Off, false, [None, None]),
        (TlsMode::Also, TlsMode::Off, false, [Some(true), None]),
        (TlsMode::Only, TlsMode::Only, false, [Some(false), Some(true)]),
        (TlsMode::Off, TlsMode::Only, true, [Some(true), Some(false)]),
    ] {
        let tls = file.tls(clients, nodes, &node.log);
        tls.enforce(is_enforced);
        assert_eq!([tls.to_clients_port(), tls.to_nodes_port()].map(is_optional), expected, "{clients:?} {nodes:?}");
    }
}

#[tokio::test]
async fn a_change_of_the_authorities_alone_is_taken() {
    let [own, of_nodes, of_clients] = [(); 3].map(|()| CertificateFile::new(LASTING));
    std::fs::copy(&own.path, &of_nodes.path).unwrap();
    let (certificate, key, mode) = (own.path.clone(), own.path.clone(), TlsMode::Only);
    let [ca, clients_ca] = [&of_nodes, &of_clients].map(|file| Some(file.path.clone()));
    let options = TlsOptions { clients: mode, nodes: mode, certificate, key, ca, clients_ca, ..TlsOptions::default() };
    let at = Advertised { client: "127.0.0.1:1".into(), peer: "127.0.0.1:2".into(), listeners: Vec::new() };
    let renewal = Renewal::open(options, at, Arc::default(), &StubNode::unfounded().await.log).unwrap().unwrap();
    for (file, counts) in [(&of_nodes, (4, 2)), (&of_clients, (4, 4))] {
        let texts = [&file.path, &CertificateFile::new(LASTING).path].map(|path| std::fs::read(path).unwrap());
        std::fs::write(&file.path, texts.concat()).unwrap();
        assert!(renewal.look().unwrap().is_some());
        assert_eq!((renewal.authorities().of_nodes.len(), renewal.authorities().of_clients.len()), counts);
    }
}
