//! Whom each port takes by which authority, and what a node finds wrong with its own certificate.

use super::*;
use balsa_net::tls::{Holder, Issued, Span};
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
    Certificates::new(&options, &files, &Advertised { client, peer, listeners: Vec::new() })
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
    use crate::service::Unproven::{IgnoredCertificate, UnmatchedCertificate};
    let (user, anonymous) =
        (|name: &str| Some(Proof::Client(name.into())), || Some(Proof::Unnamed(IgnoredCertificate)));
    for (shown, proofs) in [
        (of_node(&nodes, LASTING), [Some(Proof::Node), Some(Proof::Node), Some(Proof::Node)]),
        (of_node(&clients, LASTING), [None, user("node.example.org"), anonymous()]),
        (issue(&clients, &Holder::Client("ann"), LASTING), [None, user("ann"), anonymous()]),
        (
            issue(&clients, &Holder::Client("*"), LASTING),
            [None, Some(Proof::Unnamed(UnmatchedCertificate)), anonymous()],
        ),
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

/// A certificate with these purposes, whose issuer is signed by the authority. Returns that, and the chain with its key.
fn behind_an_issuer(subject: &[(rcgen::DnType, &str)], purposes: &[rcgen::ExtendedKeyUsagePurpose]) -> [Issued; 2] {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
    let [root_key, issuer_key, key] = [(); 3].map(|()| KeyPair::generate().unwrap());
    let [root, issuer] = ["root", "issuer"].map(|name| {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        params
    });
    let mut own = CertificateParams::new(["node.example.org".to_owned()]).unwrap();
    own.extended_key_usages = purposes.into();
    subject.iter().for_each(|(kind, value)| own.distinguished_name.push(kind.clone(), *value));
    let pem = |made: Result<rcgen::Certificate, _>| {
        tls::written("CERTIFICATE", made.map_err(|_: rcgen::Error| ()).unwrap().der())
    };
    let authority = Issued { certificate: pem(root.self_signed(&root_key)), key: String::new() };
    let of_issuer = pem(issuer.signed_by(&issuer_key, &Issuer::new(root, root_key)));
    let certificate = pem(own.signed_by(&key, &Issuer::new(issuer, issuer_key))) + &of_issuer;
    [authority, Issued { certificate, key: tls::written("PRIVATE KEY", key.serialized_der()) }]
}

#[test]
fn nodes_and_clients_count_through_the_issuers_that_they_bring() {
    let [nodes, own] = behind_an_issuer(&[(rcgen::DnType::OrganizationalUnitName, tls::NODES_UNIT)], &[]);
    let [clients, ann] = behind_an_issuer(&[(rcgen::DnType::CommonName, "ann")], &[]);
    let set = set(modes(Only, Only), &own, &[&nodes], Some(&clients), ["node"; 2]).unwrap();
    assert_eq!(set.authorities.issuer, fingerprint(&der(&nodes)));
    for (shown, proof) in [(own, Proof::Node), (ann, Proof::Client("ann".into()))] {
        let (chain, callers) = (tls::certificates(shown.certificate.as_bytes()).unwrap(), &set.clients_port.callers);
        assert_eq!(callers.judge(&chain[0], &chain[1..], now()), Ok(proof));
        assert_eq!(
            [&chain[1..], &[]].map(|issuers| callers.verify_client_cert(&chain[0], issuers, now()).is_ok()),
            [true, false]
        );
    }
}

#[test]
fn a_certificate_for_servers_alone_does_only_where_the_node_never_has_to_show_it_as_a_caller() {
    let [ours, own] = behind_an_issuer(&[], &[rcgen::ExtendedKeyUsagePurpose::ServerAuth]);
    for (nodes, of_clients, refusal) in [
        (Off, None, ""),
        (Off, Some(&ours), "tls_clients_ca would reject this node"),
        (Also, None, "other nodes will refuse it"),
    ] {
        let found = set(modes(Only, nodes), &own, &[&ours], of_clients, ["node"; 2]).err();
        let found = found.map(|error| error.problem).unwrap_or_default();
        assert!(found.starts_with(refusal) && found.is_empty() == refusal.is_empty(), "{found}");
    }
    let [ours, own] = behind_an_issuer(&[], &[]);
    assert!(set(modes(Only, Off), &own, &[&ours], Some(&ours), ["node"; 2]).is_ok(), "it is one of the clients");
    assert!(set(modes(Only, Also), &own, &[&ours], Some(&ours), ["node"; 2]).is_err(), "it is not a node's");
}

#[test]
fn a_file_that_is_missing_too_large_or_no_use_is_blamed_on_its_own_setting() {
    use crate::tls::stub::CertificateFile;
    let [good, missing, large, empty] = [(); 4].map(|()| CertificateFile::new(LASTING));
    std::fs::remove_file(&missing.path).unwrap();
    std::fs::File::create(&large.path).unwrap().set_len(FILE_BYTES_MAX + 1).unwrap();
    std::fs::File::create(&empty.path).unwrap();
    let at = Advertised { client: "127.0.0.1:1".into(), peer: "127.0.0.1:2".into(), listeners: Vec::new() };
    for (place, setting) in ["tls_certificate", "tls_key", "tls_ca", "tls_clients_ca"].into_iter().enumerate() {
        for (bad, problem) in [(&missing, "cannot be read"), (&large, "is too large"), (&empty, "is empty")] {
            let [certificate, key, ca, of_clients] =
                std::array::from_fn(|at| if at == place { bad } else { &good }.path.clone());
            let options =
                TlsOptions { certificate, key, ca: Some(ca), clients_ca: Some(of_clients), ..modes(Only, Only) };
            let refused =
                Files::read(&options).and_then(|files| Certificates::new(&options, &files, &at)).err().unwrap();
            assert!(refused.problem.contains(problem), "{refused}");
            // What a key holds is judged together with its certificate.
            let is_judged_together = setting == "tls_key" && problem == "is empty";
            assert!(is_judged_together || (refused.setting, &refused.file) == (setting, &bad.path), "{refused}");
        }
    }
}

#[test]
fn an_address_of_ipv6_is_held_against_the_certificate_without_its_port() {
    let nodes = authority("nodes");
    let own = issue(&nodes, &Holder::Node(&["::1".into()]), LASTING);
    let certificate = (own.certificate + &nodes.certificate).into();
    let files = Files { certificate, key: own.key.into(), ca: None, clients_ca: None };
    let fits = |at: &str| {
        Certificates::new(
            &modes(Only, Only),
            &files,
            &Advertised { client: at.into(), peer: at.into(), listeners: Vec::new() },
        )
        .is_ok()
    };
    assert_eq!(["[::1]:7400", "[::2]:7400"].map(fits), [true, false]);
}

#[test]
fn a_certificate_without_its_authority_is_told_to_name_that_unless_another_was_named() {
    let (nodes, other) = (authority("nodes"), authority("other"));
    let own = of_node(&nodes, LASTING);
    let files =
        Files { certificate: own.certificate.clone().into(), key: own.key.clone().into(), ca: None, clients_ca: None };
    let at =
        Advertised { client: "node.example.org:1".into(), peer: "node.example.org:2".into(), listeners: Vec::new() };
    let refusals = [
        Certificates::new(&modes(Only, Only), &files, &at),
        set(modes(Only, Only), &own, &[&other], None, ["node"; 2]),
    ];
    assert_eq!(refusals.map(|it| it.err().unwrap().problem.contains("set tls_ca to the file")), [true, false]);
}

#[test]
fn a_file_may_have_four_mebibytes_and_a_folder_is_none() {
    let file = crate::tls::stub::CertificateFile::new(LASTING);
    std::fs::File::create(&file.path).unwrap().set_len(4 << 20).unwrap();
    assert_eq!(read("tls_ca", &file.path).map(|bytes| bytes.len()), Ok(4 << 20));
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    assert!(read("tls_ca", folder)
        .unwrap_err()
        .to_string()
        .starts_with(&format!("tls_ca = {folder:?}: cannot be read: ")));
}

#[tokio::test]
async fn a_certificate_counts_only_with_its_own_key_in_both_versions_of_tls() {
    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    let (nodes, mut roots) = (authority("nodes"), rustls::RootCertStore::empty());
    roots.add(der(&nodes)).unwrap();
    let [own, other] = [(); 2].map(|()| of_node(&nodes, LASTING));
    let set = set(modes(Only, Only), &own, &[&nodes], None, ["node"; 2]).unwrap();
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        for (holder, is_taken) in [(&own, true), (&other, false)] {
            let key = tls::private_key(holder.key.as_bytes()).unwrap();
            let key = tls::provider().key_provider.load_private_key(key).unwrap();
            let shown = Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![der(&own)], key)));
            let config =
                rustls::ClientConfig::builder_with_provider(tls::provider()).with_protocol_versions(&[version]);
            let config = config.unwrap().with_root_certificates(roots.clone()).with_client_cert_resolver(shown);
            let (caller, (near, far)) =
                (tokio_rustls::TlsConnector::from(Arc::new(config)), tokio::io::duplex(1 << 16));
            let calling = caller.connect("node.example.org".try_into().unwrap(), near);
            let (accepted, _) = tokio::join!(set.nodes_port.acceptor.accept(far), calling);
            assert_eq!(accepted.is_ok(), is_taken, "{version:?}");
        }
    }
}
