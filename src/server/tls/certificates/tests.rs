//! Whom each port takes by which authority, and what a node finds wrong with its own certificate.

use super::*;
use crate::common::tls::{Holder, Issued, Span};
use rustls::server::danger::ClientCertVerifier;
use TlsMode::{Also, Off, Only};

const LASTING: Span = Span { from: 1_000_000_000, until: 9_000_000_000 };

fn authority(name: &str) -> Issued {
    tls::authority(name, LASTING).unwrap()
}

fn issue(by: &Issued, holder: &Holder<'_>, span: Span) -> Issued {
    tls::certificate((by.certificate.as_bytes(), by.key.as_bytes()), holder, span).unwrap()
}

fn of_node(by: &Issued, span: Span) -> Issued {
    issue(by, &Holder::Node(&["node.example.org".into()]), span)
}

fn der(issued: &Issued) -> CertificateDer<'static> {
    tls::certificates(issued.certificate.as_bytes()).unwrap().remove(0)
}

/// The set of a node whose ports have these hosts.
fn set(
    options: TlsOptions,
    own: &Issued,
    trusted: &[&Issued],
    of_clients: Option<&Issued>,
    hosts: [&str; 2],
) -> Result<Certificates, TlsError> {
    let files = Files {
        certificate: own.certificate.clone().into(),
        key: own.key.clone().into(),
        ca: Some(trusted.iter().flat_map(|authority| authority.certificate.bytes()).collect()),
        clients_ca: of_clients.map(|authority| authority.certificate.clone().into()),
    };
    let options = TlsOptions { ca: Some("ca".into()), clients_ca: of_clients.map(|_| "clients".into()), ..options };
    let [client, peer] = hosts.map(|host| format!("{host}.example.org:7400"));
    Certificates::new(&options, &files, &Advertised { client, peer })
}

fn modes(clients: TlsMode, nodes: TlsMode) -> TlsOptions {
    TlsOptions { clients, nodes, ..TlsOptions::default() }
}

#[test]
fn an_authority_of_clients_makes_no_node_and_that_of_nodes_names_no_client() {
    let (nodes, clients) = (authority("nodes"), authority("clients"));
    let own = of_node(&nodes, LASTING);
    let [with, without] = [Some(&clients), None]
        .map(|of_clients| set(modes(Only, Only), &own, &[&nodes], of_clients, ["node"; 2]).unwrap());
    let (user, anonymous) = (|name: &str| Some(Proof::Client(name.into())), || Some(Proof::Anonymous));
    for (shown, proofs) in [
        (of_node(&nodes, LASTING), [Some(Proof::Node), Some(Proof::Node), Some(Proof::Node)]),
        (of_node(&clients, LASTING), [None, user("node.example.org"), anonymous()]),
        (issue(&clients, &Holder::Client("ann"), LASTING), [None, user("ann"), anonymous()]),
        (issue(&clients, &Holder::Client("*"), LASTING), [None, anonymous(), anonymous()]),
        (issue(&nodes, &Holder::Client("ann"), LASTING), [None, None, anonymous()]),
    ] {
        let doors = [&with.nodes_port, &with.clients_port, &without.clients_port];
        assert_eq!(doors.map(|door| door.callers.judge(&der(&shown), &[], now()).ok()), proofs);
    }
    assert_eq!(with.clients_port.callers.root_hint_subjects().len(), 2, "nodes and clients choose theirs by these");
}

#[test]
fn a_port_that_takes_names_from_certificates_demands_one_unless_it_is_optional_and_resumes_no_session() {
    let nodes = authority("nodes");
    let own = of_node(&nodes, LASTING);
    for (of_clients, is_optional, expected) in
        [(None, false, (false, true)), (Some(&nodes), false, (true, false)), (Some(&nodes), true, (false, false))]
    {
        let options = TlsOptions { is_clients_certificate_optional: is_optional, ..modes(Only, Only) };
        let set = set(options, &own, &[&nodes], of_clients, ["node"; 2]).unwrap();
        let doors = [set.clients_port, set.nodes_port].map(|door| {
            let config = door.acceptor.config();
            (door.callers.client_auth_mandatory(), config.ticketer.enabled() || config.session_storage.can_cache())
        });
        assert_eq!(doors, [expected, (true, false)]);
    }
}

#[test]
fn a_set_names_its_authorities_and_its_end() {
    let [old, new, clients] = ["old", "new", "clients"].map(authority);
    let own = of_node(&new, Span { until: 8_000_000_000, ..LASTING });
    let options = TlsOptions {
        is_clients_certificate_optional: true,
        clients_names: vec!["CN=svc-*.org".parse().unwrap()],
        ..modes(Only, Only)
    };
    let set = set(options, &own, &[&old, &new], Some(&clients), ["node"; 2]).unwrap();
    let [old, new, clients] = [old, new, clients].map(|authority| fingerprint(&der(&authority)));
    let authorities = wire::Authorities {
        issuer: new.clone(),
        of_nodes: vec![old, new],
        of_clients: vec![clients],
        is_clients_certificate_optional: true,
        clients_names: vec!["CN=svc-*.org".into()],
    };
    assert_eq!((set.authorities, set.end, set.caution), (authorities, TimestampMs(8_000_000_000_000), None));
}

#[test]
fn a_node_holds_its_certificate_against_each_port_that_speaks_tls() {
    let (nodes, clients) = (authority("nodes"), authority("clients"));
    let own = of_node(&nodes, LASTING);
    for (options, hosts, fits) in [
        (modes(Also, Also), ["node", "other"], false),
        (modes(Also, Also), ["other", "node"], false),
        (modes(Also, Off), ["node", "other"], true),
        (modes(Off, Also), ["other", "node"], true),
    ] {
        assert_eq!(set(options, &own, &[&nodes], Some(&clients), hosts).is_ok(), fits, "{hosts:?}");
    }
    for span in [Span { until: 1_100_000_000, ..LASTING }, Span { from: 8_000_000_000, ..LASTING }] {
        let untimely = set(modes(Only, Only), &of_node(&nodes, span), &[&nodes], None, ["node"; 2]);
        assert!(untimely.expect("time is no reason not to start").caution.is_some());
    }
}
