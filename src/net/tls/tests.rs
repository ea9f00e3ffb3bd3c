//! Whom a connector trusts, what an authority issues, and when a connection may go without TLS.

use super::*;
use crate::dial::{self, Stream};
use balsa_common::clock::Clock;
use balsa_common::watch;
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyPair};
use rustls::pki_types::{CertificateDer, UnixTime};
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const DAY: u64 = 86_400;
const HOST: &str = "127.0.0.1";

/// From so many days ago until in so many days.
fn span(ago: u64, ahead: u64) -> Span {
    let now = Clock::default().now().0 / 1_000;
    Span { from: now - ago * DAY, until: now + ahead * DAY }
}

fn ders(issued: &Issued) -> Vec<CertificateDer<'static>> {
    certificates(issued.certificate.as_bytes()).unwrap()
}

fn identity(issued: &Issued) -> Identity {
    Identity::new(issued.certificate.as_bytes(), issued.key.as_bytes()).unwrap()
}

fn issue(by: &Issued, holder: &Holder<'_>, span: Span) -> Issued {
    certificate((by.certificate.as_bytes(), by.key.as_bytes()), holder, span).unwrap()
}

fn node(by: &Issued, span: Span) -> Issued {
    issue(by, &Holder::Node(&["db1", HOST, "::1"].map(String::from)), span)
}

fn trusting(issued: &Issued) -> Connector {
    Connector::new(&ders(issued), None).unwrap()
}

/// As `openssl req -x509` makes it: it is its own authority, and counts from 2020 to 2400.
fn self_signed(subject: &[(DnType, &str)]) -> Issued {
    let (mut params, key) = (CertificateParams::new([HOST.to_owned()]).unwrap(), KeyPair::generate().unwrap());
    (params.not_before, params.not_after) = (rcgen::date_time_ymd(2020, 1, 1), rcgen::date_time_ymd(2400, 1, 1));
    (params.is_ca, params.distinguished_name) = (IsCa::Ca(BasicConstraints::Unconstrained), DistinguishedName::new());
    subject.iter().for_each(|(kind, value)| params.distinguished_name.push(kind.clone(), *value));
    let certificate = written("CERTIFICATE", params.self_signed(&key).unwrap().der());
    Issued { certificate, key: written("PRIVATE KEY", key.serialized_der()) }
}

/// Why a server is refused; nothing if it is taken.
fn refusal(connector: &Connector, server: &Issued, host: &str, second: u64) -> String {
    let judged = connector.judge(&identity(server), host, UnixTime::since_unix_epoch(Duration::from_secs(second)));
    judged.err().as_ref().map(why).unwrap_or_default()
}

#[test]
fn a_server_is_taken_by_its_authority_its_names_its_time_and_its_purpose() {
    let (ours, valid) = (authority("ours", span(9, 9)).unwrap(), span(1, 1));
    let (connector, good, now) = (trusting(&ours), node(&ours, valid), span(0, 0).from);
    let of = |name| node(&authority(name, span(9, 9)).unwrap(), valid);
    for (server, host, second, expected) in [
        (&good, "db1", valid.from, ""),
        (&good, HOST, valid.until, ""),
        (&good, "[::1]", now, ""),
        (&good, "db2", now, "its certificate is for db1, 127.0.0.1, "),
        (&good, "db1", valid.from - 1, "its certificate is not valid before"),
        (&good, "db1", valid.until + 1, "its certificate expired on"),
        (&of("another"), "db1", now, "its certificate was not issued by a trusted CA"),
        (&of("ours"), "db1", now, "its certificate names a trusted CA, but the signature does not match"),
        (
            &issue(&ours, &Holder::Client("db1"), valid),
            "db1",
            now,
            "its certificate's extended key usage does not allow server",
        ),
    ] {
        let found = refusal(&connector, server, host, second);
        assert!(found.starts_with(expected) && found.is_empty() == expected.is_empty(), "{expected:?}: {found:?}");
    }
}

#[test]
fn a_certificate_that_is_its_own_authority_counts_only_if_that_very_one_is_trusted_and_name_and_time_fit() {
    let [ours, alike] = [(); 2].map(|()| self_signed(&[(DnType::CommonName, "db")]));
    let (connector, now) = (trusting(&ours), span(0, 0).from);
    assert_eq!(refusal(&connector, &ours, HOST, now), "");
    assert_ne!(refusal(&connector, &alike, HOST, now), "");
    assert!(refusal(&connector, &ours, "db2", now).ends_with("not for db2"));
    assert_eq!(refusal(&connector, &ours, HOST, 20_000_000_000), "its certificate expired on 2400-01-01 00:00 UTC");
}

#[test]
fn every_trusted_authority_counts_and_all_clones_take_up_a_change_of_them() {
    let [old, new] = ["old", "new"].map(|name| authority(name, span(1, 1)).unwrap());
    let connector = Connector::new(&[ders(&old), ders(&new)].concat(), None).unwrap();
    let clone = connector.clone().for_nodes();
    let taken = || [&old, &new].map(|by| refusal(&clone, &node(by, span(1, 1)), HOST, span(0, 0).from).is_empty());
    assert_eq!(taken(), [true, true]);
    connector.become_like(&trusting(&new));
    assert_eq!(taken(), [false, true]);
}

#[test]
fn only_a_nodes_certificate_says_that_it_is_one_and_none_outlives_its_authority() {
    let (long, short) = (span(1, 9), span(1, 1));
    let ours = authority("ours", span(1, 5)).unwrap();
    let [of_node, of_client] =
        [node(&ours, long), issue(&ours, &Holder::Client(NODES_UNIT), short)].map(|it| ders(&it));
    assert_eq!([end_of(&of_node[0]), end_of(&of_client[0])], [end_of(&ders(&ours)[0]), Ok(short.until)]);
    let subjects = [&of_node[0], &of_client[0], &ders(&ours)[0]].map(Subject::of);
    assert_eq!(subjects.each_ref().map(Subject::to_string), ["CN=db1,OU=balsa-node", "CN=balsa-node", "CN=ours"]);
    assert_eq!(subjects.each_ref().map(Subject::is_of_node), [true, false, false]);

    let foreign = self_signed(&[(DnType::CommonName, "theirs"), (DnType::OrganizationName, "them")]);
    let refused = certificate((foreign.certificate.as_bytes(), foreign.key.as_bytes()), &Holder::Client("c"), short);
    assert!(refused.err().unwrap().0.contains("was not created by `balsa certificate`"));
}

#[test]
fn a_subject_has_each_attribute_under_its_own_name() {
    let long = "x".repeat(300);
    let subject = Subject::of(
        &ders(&self_signed(&[
            (DnType::CountryName, "DE"),
            (DnType::StateOrProvinceName, "BE"),
            (DnType::LocalityName, &long[..200]),
            (DnType::OrganizationName, NODES_UNIT),
            (DnType::OrganizationalUnitName, "balsa-nodes"),
            (DnType::CustomDnType(vec![2, 5, 4, 5]), "not known"),
            (DnType::CustomDnType(vec![0, 9, 2342, 19_200_300, 100, 1, 1]), "ann"),
            (DnType::CustomDnType(vec![0, 9, 2342, 19_200_300, 100, 1, 25]), "org"),
            (DnType::CommonName, &long),
        ]))[0],
    );
    let expected = format!("C=DE,ST=BE,L={},O=balsa-node,OU=balsa-nodes,UID=ann,DC=org,CN={long}", &long[..200]);
    assert_eq!(subject.to_string(), expected);
    assert_eq!((Vec::from_iter(subject.values("uid")), subject.is_of_node()), (vec!["ann"], false));
    assert_eq!(Subject::of(&CertificateDer::from(&b"none"[..])), Subject::default());
    let of_abc = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"; // FIPS 180-2, B.1
    assert_eq!(fingerprint(&CertificateDer::from(&b"abc"[..])), of_abc);
}

#[test]
fn an_identity_begins_with_the_certificate_of_its_key_wherever_that_stands() {
    let ours = authority("ours", span(1, 1)).unwrap();
    let (own, other) = (node(&ours, span(1, 1)), node(&ours, span(1, 1)));
    for file in [[&own, &ours], [&ours, &own]].map(|both| both.map(|one| one.certificate.as_str()).concat()) {
        let found = Identity::new(file.as_bytes(), own.key.as_bytes()).unwrap();
        assert_eq!((found.certificate(), found.issuers()), (&ders(&own)[0], &ders(&ours)[..]));
        let refused = Identity::new(file.as_bytes(), other.key.as_bytes()).unwrap_err();
        assert_eq!(refused.0, "the key belongs to another certificate");
    }
}

#[test]
fn the_modes_have_the_numbers_of_the_catalog() {
    let modes = [Some(TlsMode::Off), Some(TlsMode::Also), Some(TlsMode::Only), None];
    assert_eq!([0, 1, 2, 3].map(TlsMode::from_code), modes);
}

/// The address of a server that shakes hands if it has a certificate, and else greets without TLS.
async fn greeter(issued: Option<&Issued>) -> String {
    let acceptor = issued.map(|issued| {
        let config = rustls::ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let config = config.unwrap().with_no_client_auth().with_cert_resolver(identity(issued).resolver());
        tokio_rustls::TlsAcceptor::from(Arc::new(config))
    });
    let listener = TcpListener::bind((HOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let mut open = Vec::new();
        while let Ok((mut tcp, _)) = listener.accept().await {
            let _ = match &acceptor {
                Some(acceptor) => acceptor.accept(&mut tcp).await.map(drop),
                None => tcp.write_all(b"hello, whoever you are").await,
            };
            open.push(tcp);
        }
    });
    address
}

async fn connect(address: &str, connector: &Connector) -> io::Result<Stream> {
    dial::stream(address, Duration::from_secs(600), Some(connector)).await
}

#[tokio::test]
async fn a_connector_for_nodes_takes_no_other_server_of_the_same_authority() {
    for (unit, is_node) in [(NODES_UNIT, true), ("web", false)] {
        let server = self_signed(&[(DnType::OrganizationalUnitName, unit)]);
        let (address, connector) = (greeter(Some(&server)).await, trusting(&server));
        assert!(matches!(connect(&address, &connector).await, Ok(Stream::Right(_))));
        assert_eq!(connect(&address, &connector.for_nodes()).await.is_ok(), is_node);
    }
}

#[tokio::test]
async fn a_connection_goes_without_tls_only_while_that_is_allowed_and_the_server_speaks_none() {
    let [ours, stranger] = [(); 2].map(|()| self_signed(&[(DnType::CommonName, "db")]));
    let (plain, secure, untrusted) = (greeter(None).await, greeter(Some(&ours)).await, greeter(Some(&stranger)).await);
    assert!(connect(&plain, &trusting(&ours)).await.is_err());

    let (require, is_required) = watch::channel(false);
    let connector = trusting(&ours).optional_unless(is_required);
    assert!(matches!(connect(&secure, &connector).await, Ok(Stream::Right(_))));
    assert!(connect(&untrusted, &connector).await.is_err());
    let Ok(Stream::Left(mut stream)) = connect(&plain, &connector).await else { panic!("it goes without TLS") };
    assert_eq!((stream.read_u8().await.unwrap(), stream.write(b"x").await.unwrap()), (b'h', 1));

    require.send_replace(true);
    let ended = [
        stream.read_u8().await.unwrap_err(),
        stream.write(b"x").await.unwrap_err(),
        stream.write_vectored(&[io::IoSlice::new(b"x")]).await.unwrap_err(),
    ];
    assert_eq!(ended.map(|error| error.kind()), [ErrorKind::ConnectionAborted; 3]);
    assert!(connect(&plain, &connector).await.is_err());
}

#[tokio::test]
async fn a_server_that_says_nothing_is_given_up_and_not_taken_for_one_without_tls() {
    let silent = TcpListener::bind((HOST, 0)).await.unwrap();
    let server = format!("http://{}", silent.local_addr().unwrap()).parse().unwrap();
    let (_require, is_required) = watch::channel(false);
    let connector = trusting(&self_signed(&[(DnType::CommonName, "db")])).optional_unless(is_required);
    let dialing = dial::dial(server, Some(Duration::from_millis(50)), Some(&connector), None);
    assert!(tokio::time::timeout(Duration::from_secs(60), dialing).await.expect("it gives up").is_err());
}

#[tokio::test]
async fn a_plain_connection_goes_on_when_nobody_is_left_to_require_tls_and_sends_without_delay() {
    let connector = trusting(&self_signed(&[(DnType::CommonName, "db")])).optional_unless(watch::channel(false).1);
    let Ok(Stream::Left(mut stream)) = connect(&greeter(None).await, &connector).await else { panic!("it is plain") };
    assert_eq!((stream.read_u8().await.unwrap(), stream.socket.tcp.nodelay().unwrap()), (b'h', true));
}

#[test]
fn only_nonsense_or_a_closed_connection_says_that_a_server_speaks_no_tls() {
    use rustls::{AlertDescription as Alert, Error, InvalidMessage};
    let said = |error: Error| io::Error::new(ErrorKind::InvalidData, error);
    let alert = |alert| said(Error::AlertReceived(alert));
    for (error, speaks_none, words) in [
        (said(InvalidMessage::InvalidContentType.into()), true, "it does not use TLS"),
        (ErrorKind::UnexpectedEof.into(), true, "it closed the connection during the TLS handshake"),
        (ErrorKind::ConnectionReset.into(), true, "connection reset"),
        (ErrorKind::TimedOut.into(), false, "timed out"),
        (said(Error::NoCertificatesPresented), false, "it presented no certificate"),
        (said(Error::NoApplicationProtocol), false, "a protocol other than HTTP/2"),
        (said(rustls::PeerIncompatible::Tls12NotOffered.into()), false, "no supported TLS version or cipher"),
        (said(rustls::CertificateError::BadEncoding.into()), false, "its certificate cannot be parsed"),
        (said(rustls::CertificateError::ApplicationVerificationFailure.into()), false, "lacks OU=balsa-node"),
        (alert(Alert::UnknownCA), false, "does not trust the CA"),
        (alert(Alert::CertificateRequired), false, "requires a client certificate"),
        (alert(Alert::CertificateExpired), false, "has expired"),
        (alert(Alert::BadCertificate), false, "rejected our certificate"),
        (alert(Alert::AccessDenied), false, "rejected our certificate"),
        (alert(Alert::DecryptError), false, "rejected our certificate"),
        (alert(Alert::CertificateUnknown), false, "rejected our certificate"),
        (alert(Alert::UnsupportedCertificate), false, "rejected our certificate"),
        (alert(Alert::ProtocolVersion), false, "offers no supported TLS version"),
        (alert(Alert::InternalError), false, "it closed the connection: InternalError"),
    ] {
        assert_eq!(messages::speaks_none(&error), speaks_none, "{error}");
        assert!(why_broken(&error).contains(words), "{}", why_broken(&error));
    }
}

/// Authorities write a country and many names as printable strings, and an address in ASCII.
#[test]
fn a_subject_is_read_in_each_kind_of_string_that_is_text() {
    use rcgen::DnValue::{BmpString, Ia5String, PrintableString, TeletexString};
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    for (kind, value) in [
        (DnType::CommonName, PrintableString("ann".try_into().unwrap())),
        (DnType::OrganizationName, TeletexString("shop".try_into().unwrap())),
        (DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]), Ia5String("a@b".try_into().unwrap())),
        (DnType::LocalityName, BmpString("K\u{f6}ln".try_into().unwrap())),
    ] {
        params.distinguished_name.push(kind, value);
    }
    let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
    assert_eq!(Subject::of(certificate.der()).to_string(), "CN=ann,O=shop,emailAddress=a@b,L=K\u{f6}ln");
}

#[test]
fn a_value_that_is_no_text_hides_the_values_before_it() {
    let issued = self_signed(&[(DnType::CustomDnType(vec![2, 5, 4, 3]), "Users"), (DnType::CommonName, "J?rgen")]);
    let with = |tag: u8| {
        let mut der = ders(&issued)[0].to_vec();
        let at = der.windows(6).rposition(|bytes| bytes == b"J?rgen").unwrap();
        (der[at - 2], der[at + 1]) = (tag, 0xfc);
        Subject::of(&der.into()).values("CN").last().map(str::to_owned)
    };
    let [teletex, utf8, octets, universal] = [20, 12, 4, 28].map(with);
    assert_eq!([teletex, utf8, octets], ["J\u{fc}rgen", "", ""].map(|name| Some(name.to_owned())));
    assert_eq!(universal, None);
}

#[test]
fn an_identity_says_which_of_its_files_is_wrong() {
    let Issued { certificate, key } = authority("ours", span(1, 1)).unwrap();
    let [no_certificate, no_key] = ["CERTIFICATE", "PRIVATE KEY"].map(|kind| written(kind, b"nonsense"));
    for (certificate, key, why) in [
        (&key, &key, "the certificate file contains no certificate"),
        (&certificate, &certificate, "the key file contains no private key"),
        (&certificate, &no_key, "the key is not supported"),
        (&no_certificate, &key, "its certificate cannot be parsed"),
    ] {
        let refused = Identity::new(certificate.as_bytes(), key.as_bytes()).unwrap_err();
        assert!(refused.0.starts_with(why), "{refused}");
    }
}

#[test]
fn a_certificate_that_was_issued_here_issues_none_that_count() {
    let ours = authority("ours", span(1, 1)).unwrap();
    let ann = issue(&ours, &Holder::Client("ann"), span(1, 1));
    let by_ann = node(&ann, span(1, 1));
    let with_chain = Issued { certificate: by_ann.certificate + &ann.certificate, key: by_ann.key };
    assert_ne!(refusal(&trusting(&ours), &with_chain, HOST, span(0, 0).from), "");
}

#[test]
fn a_certificate_without_names_is_said_to_have_none() {
    let ours = authority("ours", span(1, 1)).unwrap();
    let nameless = issue(&ours, &Holder::Node(&[]), span(1, 1));
    assert_eq!(
        refusal(&trusting(&ours), &nameless, "db1", span(0, 0).from),
        "its certificate is for no name at all, not for db1"
    );
}

/// Strict clients, such as Python's from 3.13 on, ask for these extensions of RFC 5280.
#[test]
fn what_is_issued_says_what_its_key_is_for_and_which_key_signed_it() {
    const KEY_USAGE: &[u8] = &[6, 3, 0x55, 29, 15];
    const AUTHORITY_KEY: &[u8] = &[6, 3, 0x55, 29, 35];
    const IS_AUTHORITY_OF_NO_OTHERS: &[u8] = &[0x30, 6, 1, 1, 0xff, 2, 1, 0];
    const FOR_CLIENTS: &[u8] = &[6, 8, 0x2b, 6, 1, 5, 5, 7, 3, 2];
    let has = |issued: &Issued| {
        let der = ders(issued).remove(0);
        let parts = [KEY_USAGE, AUTHORITY_KEY, IS_AUTHORITY_OF_NO_OTHERS, FOR_CLIENTS];
        parts.map(|part| der.windows(part.len()).any(|bytes| bytes == part))
    };
    let ours = authority("ours", span(1, 1)).unwrap();
    assert_eq!(has(&ours), [true, false, true, false]);
    for issued in [node(&ours, span(1, 1)), issue(&ours, &Holder::Client("ann"), span(1, 1))] {
        assert_eq!(has(&issued), [true, true, false, true]);
    }
}
