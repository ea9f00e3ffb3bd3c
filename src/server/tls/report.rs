//! A node's TLS status: the clients that still connect in plaintext, and the trusted CAs.

use super::{Tls, TlsMode};
use balsa_common::ids::NodeId;
use balsa_common::telemetry::listed;
use balsa_common::wire;
use balsa_monitoring::problem::{Problem, ProblemKind};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A host is named for so long after its last connection: jobs and probes connect now and then.
const NAMED_FOR: Duration = Duration::from_secs(60 * 60);
/// Hosts that a node keeps. Further ones are named once these have moved to TLS.
const HOSTS_MAX: usize = 256;
/// Hosts in one note.
const NOTED_MAX: usize = 20;

/// Open connections without TLS and when the last one ended, by host.
#[derive(Default)]
pub(super) struct PlainClients(Mutex<BTreeMap<String, (usize, Instant)>>);

/// Stands for one such connection until it is dropped.
pub struct PlainClient {
    host: String,
    all: Arc<PlainClients>,
}

impl PlainClients {
    fn hosts(&self) -> MutexGuard<'_, BTreeMap<String, (usize, Instant)>> {
        let (mut hosts, now) = (self.0.lock(), Instant::now());
        hosts.retain(|_, (open, ended)| *open > 0 || now < *ended + NAMED_FOR);
        hosts
    }
}

impl Drop for PlainClient {
    fn drop(&mut self) {
        if let Some((open, ended)) = self.all.hosts().get_mut(&self.host) {
            (*open, *ended) = (*open - 1, Instant::now());
        }
    }
}

impl Tls {
    /// Notes a client that comes without TLS though it could come with it.
    #[must_use]
    pub fn note_plain_client(&self, host: &str) -> Option<PlainClient> {
        let mut hosts = (self.clients == TlsMode::Also).then(|| self.plain_clients.hosts())?;
        if hosts.len() >= HOSTS_MAX && !hosts.contains_key(host) {
            return None;
        }
        hosts.entry(host.to_owned()).or_insert((0, Instant::now())).0 += 1;
        Some(PlainClient { host: host.to_owned(), all: self.plain_clients.clone() })
    }

    /// What `node`, which is this one, says of itself.
    #[must_use]
    pub fn report(&self, node: NodeId) -> wire::NodeTls {
        wire::NodeTls {
            node: node.0,
            clients: self.clients as u32,
            nodes: self.nodes() as u32,
            plain_clients: self.plain_clients.hosts().keys().cloned().collect(),
            authorities: self.renewal.as_ref().map(|renewal| renewal.authorities()),
            fault: self.renewal.as_ref().and_then(|renewal| renewal.fault()).unwrap_or_default(),
        }
    }
}

/// The nodes that must not be restarted as they are.
pub fn problems(reports: &[wire::NodeTls]) -> impl Iterator<Item = Problem> + '_ {
    let unfit = reports.iter().filter(|node| !node.fault.is_empty());
    unfit.map(|node| Problem {
        detail: node.fault.clone(),
        ..Problem::of_node(ProblemKind::CertificateUnusable, NodeId(node.node))
    })
}

/// Who still comes without TLS, in words. A cluster that has no TLS at all is told nothing.
#[must_use]
pub fn notes(reports: &[wire::NodeTls]) -> Vec<String> {
    let (off, only) = (TlsMode::Off as u32, TlsMode::Only as u32);
    if reports.iter().all(|node| node.clients == off && node.nodes == off) {
        return Vec::new();
    }
    let nodes = |text: &str, is_meant: &dyn Fn(&wire::NodeTls) -> bool| {
        let meant: BTreeSet<u32> = reports.iter().filter(|node| is_meant(node)).map(|node| node.node).collect();
        (!meant.is_empty()).then(|| format!("{text}: {}", listed(meant)))
    };
    let hosts: BTreeSet<&String> = reports.iter().flat_map(|node| &node.plain_clients).collect();
    let more = if hosts.len() > NOTED_MAX { " and more" } else { "" };
    let plain = format!(
        "clients connected without TLS within the last hour from: {}{more}",
        listed(hosts.iter().take(NOTED_MAX))
    );
    let knows_clients = |node: &wire::NodeTls| node.authorities.as_ref().is_some_and(|it| !it.of_clients.is_empty());
    let ignores_clients = |node: &wire::NodeTls| node.clients != off && !knows_clients(node);
    let notes = [
        nodes("these nodes ignore client certificates, because they have no tls_clients_ca", &ignores_clients)
            .filter(|_| reports.iter().any(knows_clients)),
        (!hosts.is_empty()).then_some(plain),
        nodes("these nodes have no TLS for clients", &|node| node.clients == off),
        nodes("these nodes have no TLS for peers", &|node| node.nodes == off),
        nodes("these nodes still accept peers without TLS", &|node| node.nodes != off && node.nodes != only),
    ];
    notes.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_name_the_nodes_by_what_they_lack_unless_none_has_any_tls() {
        let report = |(node, (clients, nodes)): (u32, &(TlsMode, TlsMode))| wire::NodeTls {
            node,
            clients: *clients as u32,
            nodes: *nodes as u32,
            ..Default::default()
        };
        let notes_of = |modes: &[(TlsMode, TlsMode)]| notes(&(1..).zip(modes).map(report).collect::<Vec<_>>());
        let (off, also, only) = (TlsMode::Off, TlsMode::Also, TlsMode::Only);
        assert_eq!([notes_of(&[(off, off), (off, off)]).len(), notes_of(&[(also, only), (only, only)]).len()], [0, 0]);
        assert_eq!(notes_of(&[(off, only)]), ["these nodes have no TLS for clients: 1"]);
        assert_eq!(notes_of(&[(only, off)]), ["these nodes have no TLS for peers: 1"]);
        let mixed = [
            "these nodes have no TLS for clients: 1, 2",
            "these nodes have no TLS for peers: 1",
            "these nodes still accept peers without TLS: 2, 3",
        ];
        assert_eq!(notes_of(&[(off, off), (off, also), (also, also), (only, only)]), mixed);
    }

    #[test]
    fn a_node_that_ignores_the_client_certificates_which_others_accept_is_named() {
        let report = |node: u32, of_clients: &[&str]| {
            let of_clients = of_clients.iter().map(ToString::to_string).collect();
            let authorities = Some(wire::Authorities { of_clients, ..Default::default() });
            wire::NodeTls { node, clients: 2, nodes: 2, authorities, ..Default::default() }
        };
        assert_eq!(notes(&[report(1, &[]), report(2, &[])]), [""; 0]);
        assert!(
            matches!(&notes(&[report(1, &["ca"]), report(2, &[])])[..], [note] if note.ends_with("tls_clients_ca: 2"))
        );
    }

    #[test]
    fn a_client_without_tls_is_named_also_after_it_has_gone_where_it_could_have_come_with_it() {
        for clients in [TlsMode::Off, TlsMode::Also] {
            let tls = Tls { clients, ..Tls::default() };
            (0..HOSTS_MAX + 1).for_each(|host| drop(tls.note_plain_client(&format!("h{host:03}"))));
            let report = tls.report(NodeId(1));
            assert_eq!(report.plain_clients.len(), if clients == TlsMode::Also { HOSTS_MAX } else { 0 });
            assert_eq!(
                notes(&[report]).iter().any(|note| note.ends_with("h018, h019 and more")),
                clients == TlsMode::Also
            );
        }
    }

    #[test]
    fn a_node_says_that_it_takes_nodes_by_tls_alone_only_once_it_does() {
        let tls = Tls { nodes: TlsMode::Only, ..Tls::default() };
        for (is_enforced, mode) in [(false, TlsMode::Also), (true, TlsMode::Only), (false, TlsMode::Also)] {
            tls.enforce(is_enforced);
            assert_eq!(tls.report(NodeId(1)).nodes, mode as u32);
        }
    }

    #[test]
    fn a_host_is_named_until_an_hour_after_its_last_connection_has_ended() {
        let tls = Tls { clients: TlsMode::Also, ..Tls::default() };
        let is_named_after = |minutes: u64| {
            tls.plain_clients.hosts().values_mut().for_each(|(_, ended)| *ended -= Duration::from_secs(60 * minutes));
            tls.report(NodeId(1)).plain_clients == ["h"]
        };
        let [first, second] = [(); 2].map(|()| tls.note_plain_client("h"));
        drop(first);
        assert!(is_named_after(61));
        assert_eq!(notes(&[tls.report(NodeId(1))])[0], "clients connected without TLS within the last hour from: h");
        drop(second);
        assert_eq!([is_named_after(50), is_named_after(10)], [true, false]);
    }

    #[test]
    fn a_known_host_is_noted_again_when_there_is_no_room_for_others_and_twenty_are_named_in_full() {
        let tls = Tls { clients: TlsMode::Also, ..Tls::default() };
        let note = |hosts: std::ops::Range<usize>| {
            hosts.filter_map(|host| tls.note_plain_client(&format!("h{host:03}"))).count()
        };
        note(0..20);
        assert!(notes(&[tls.report(NodeId(1))])[0].ends_with("h018, h019"));
        assert_eq!([note(20..300), note(0..1)], [HOSTS_MAX - 20, 1]);
    }

    #[test]
    fn only_a_node_with_a_fault_is_a_problem() {
        let report = |(node, fault): (u32, &str)| wire::NodeTls { node, fault: fault.into(), ..Default::default() };
        let reports = [(1, ""), (2, "it has ended")].map(report);
        let problem = Problem {
            detail: reports[1].fault.clone(),
            ..Problem::of_node(ProblemKind::CertificateUnusable, NodeId(2))
        };
        assert_eq!(problems(&reports).collect::<Vec<_>>(), [problem]);
    }

    #[test]
    fn each_port_is_reported_with_its_own_setting() {
        let tls = Tls { clients: TlsMode::Only, nodes: TlsMode::Off, ..Tls::default() };
        let expected = wire::NodeTls { node: 7, clients: TlsMode::Only as u32, ..Default::default() };
        assert_eq!((tls.report(NodeId(7)), tls.nodes_configured()), (expected, TlsMode::Off));
    }
}
