//! Whom the two ports of a stub node serve, by protocol and by TLS.

mod hops;
mod lifetimes;
mod surveys;
mod upgrades;

use super::*;
use balsa_budget::Port::{self, Clients, Nodes};
use balsa_net::dial::{self, Stream};
use balsa_net::tls::Connector;
use balsa_server::stub::serving::{once_answered, ServingNode};
use balsa_server::stub::ME;
use balsa_server::tls::stub::{CertificateFile, LASTING};
use balsa_server::tls::TlsMode::{self, Also, Off, Only};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic_health::pb::{health_check_response::ServingStatus, health_client::HealthClient, HealthCheckRequest};

const HEALTH: &[u8] =
    b"GET /healthz HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n";
/// Kafka's ApiVersions, with the number 7.
const VERSIONS: &[u8] = b"\0\0\0\x0a\0\x12\0\0\0\0\0\x07\xff\xff";
/// What a node says before it passes on requests of Kafka.
const MARK: &[u8] = b"\0\0\0\x13balsa, for a client";

const PLAIN: bool = false;
const BY_TLS: bool = true;

struct Listening {
    node: ServingNode,
    tls: Tls,
    file: CertificateFile,
    connector: Connector,
    clients: Listener,
    nodes: PeerServer,
}

async fn listening(clients: TlsMode, nodes: TlsMode) -> Listening {
    let (node, file, address) =
        (ServingNode::among(1).await, CertificateFile::new(LASTING), ([127, 0, 0, 1], 0).into());
    let (tls, (others, origins, names, kafka)) = (file.tls(clients, nodes, &node.log), Default::default());
    let options = ListenerOptions {
        address,
        tls: tls.clone(),
        others,
        origins,
        read_only_page: false,
        manual: None,
        names,
        kafka,
    };
    let clients = Listener::start(options, node.metrics.clone(), &node.log).await.unwrap();
    let nodes = clients.for_nodes(address).await.unwrap();
    clients.open(node.service.of_nobody()).await;
    Listening { node, tls, connector: file.connector(), file, clients, nodes }
}

impl Listening {
    async fn connect(&self, port: Port, by_tls: bool) -> Option<Stream> {
        let address = if port == Nodes { self.nodes.local_address() } else { self.clients.address() };
        dial::stream(&address.to_string(), Duration::from_secs(600), by_tls.then_some(&self.connector)).await.ok()
    }

    /// A connection on which a request of Kafka's was answered.
    async fn kafka(&self, port: Port, by_tls: bool) -> Option<Stream> {
        let mut stream = self.connect(port, by_tls).await?;
        stream.write_all(if port == Nodes { MARK } else { b"" }).await.ok()?;
        answers(&mut stream).await.then_some(stream)
    }

    /// All that comes back; nothing without a connection.
    async fn health(&self, port: Port, by_tls: bool) -> String {
        let (Some(mut stream), mut answer) = (self.connect(port, by_tls).await, Vec::new()) else {
            return String::new();
        };
        stream.write_all(HEALTH).await.unwrap();
        let _ = stream.read_to_end(&mut answer).await;
        String::from_utf8_lossy(&answer).into_owned()
    }
}

async fn answers(stream: &mut Stream) -> bool {
    let answer = async {
        stream.write_all(VERSIONS).await?;
        let mut answer = vec![0; stream.read_u32().await? as usize];
        stream.read_exact(&mut answer).await.map(|_| answer)
    };
    answer.await.is_ok_and(|answer| answer.starts_with(&[0, 0, 0, 7]))
}

#[tokio::test]
async fn each_port_goes_by_its_own_setting_and_http_is_for_clients() {
    for (clients, nodes) in [(Off, Off), (Off, Only), (Also, Off), (Only, Also)] {
        let it = listening(clients, nodes).await;
        it.tls.enforce(nodes == Only);
        for (port, mode) in [(Clients, clients), (Nodes, nodes)] {
            for (by_tls, is_taken) in [(PLAIN, mode != Only), (BY_TLS, mode != Off)] {
                let (kafka, http) = (it.kafka(port, by_tls).await, it.health(port, by_tls).await);
                let served = (kafka.is_some(), http.starts_with("HTTP/1.1 200"));
                assert_eq!(served, (is_taken, is_taken && port == Clients), "{port:?} {mode:?} {by_tls}");
            }
        }
    }
}

#[tokio::test]
async fn a_caller_without_tls_is_told_what_its_port_takes() {
    let it = listening(Only, Only).await;
    it.tls.enforce(true);
    for (port, words) in [(Clients, "requires TLS for clients"), (Nodes, "peer port requires TLS")] {
        let answer = it.health(port, PLAIN).await;
        assert!(answer.starts_with("HTTP/1.1 400") && answer.contains(words), "{answer}");
    }
}

#[tokio::test]
async fn enforcing_tls_ends_the_plain_connections_of_nodes_and_no_others() {
    let (it, mut streams) = (listening(Also, Only).await, Vec::new());
    for (port, by_tls, stays) in [(Nodes, PLAIN, false), (Nodes, BY_TLS, true), (Clients, PLAIN, true)] {
        streams.push((it.kafka(port, by_tls).await.unwrap(), stays));
    }
    it.tls.enforce(true);
    for (mut stream, stays) in streams {
        assert_eq!(answers(&mut stream).await, stays);
    }
}

#[tokio::test]
async fn only_clients_are_counted_and_only_those_that_speak_without_tls_are_named() {
    let (it, mut streams) = (listening(Also, Also).await, Vec::new());
    let mut silent = it.connect(Clients, PLAIN).await.unwrap();
    silent.shutdown().await.unwrap();
    assert_eq!(silent.read_to_end(&mut Vec::new()).await.unwrap(), 0);
    for (port, by_tls, counted, named) in
        [(Nodes, PLAIN, 0, &[][..]), (Clients, BY_TLS, 1, &[]), (Clients, PLAIN, 2, &["127.0.0.1"])]
    {
        streams.push(it.kafka(port, by_tls).await.unwrap());
        assert_eq!(it.node.metrics.connections.get(), counted);
        assert_eq!(it.tls.report(ME).plain_clients, named);
    }
}

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

impl Listening {
    fn channel(&self) -> tonic::transport::Channel {
        dial::channel(&format!("http://{}", self.clients.address()).parse().unwrap(), None)
    }
}

#[tokio::test]
async fn each_port_tells_its_bounds_in_the_settings_of_http_2() {
    let it = listening(Off, Off).await;
    for (port, window) in [(Clients, 4 << 20), (Nodes, 8 << 20)] {
        let (mut stream, mut head) = (it.connect(port, PLAIN).await.unwrap(), [0; 9]);
        stream.write_all(PREFACE).await.unwrap();
        stream.read_exact(&mut head).await.unwrap();
        let mut settings = std::collections::BTreeMap::new();
        for _ in 0..head[2] / 6 {
            settings.insert(stream.read_u16().await.unwrap(), stream.read_u32().await.unwrap());
        }
        // Streams, a stream's window, a frame, and the headers (RFC 9113, 6.5.2).
        assert_eq!([3, 4, 5, 6].map(|setting| settings[&setting]), [4_096, window, 256 << 10, 64 << 10]);
    }
}

#[tokio::test]
async fn a_stop_is_announced_to_the_probes_of_grpc_and_http_before_it_begins() {
    let it = listening(Off, Off).await;
    for (status, code) in [(ServingStatus::Serving, "200"), (ServingStatus::NotServing, "503")] {
        for service in ["", "balsa.v1.Log", "balsa.v1.Topics"] {
            let checked = HealthClient::new(it.channel()).check(HealthCheckRequest { service: service.into() }).await;
            assert_eq!(checked.unwrap().into_inner().status(), status, "{service}");
        }
        let (mut stream, mut answer) = (it.connect(Clients, PLAIN).await.unwrap(), String::new());
        stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").await.unwrap();
        stream.read_to_string(&mut answer).await.unwrap();
        assert_eq!(&answer[9..12], code);
        it.clients.announce_stop().await;
    }
    let (mut stopping, Listening { clients, .. }) = (it.clients.stop.subscribe(), it);
    clients.stop().await;
    assert!(*stopping.borrow_and_update());
}

#[tokio::test]
async fn a_client_of_grpc_without_tls_is_told_why_and_one_of_kafka_sees_a_clean_end() {
    use balsa_common::wire::{cluster_client::ClusterClient, StatusRequest};
    let it = listening(Only, Off).await;
    let refused = ClusterClient::new(it.channel()).status(StatusRequest::default()).await.unwrap_err();
    assert!(refused.code() == tonic::Code::FailedPrecondition && refused.message().contains("--tls-ca"), "{refused}");
    let mut stream = it.connect(Clients, PLAIN).await.unwrap();
    stream.write_all(VERSIONS).await.unwrap();
    assert_eq!(stream.read_to_end(&mut Vec::new()).await.unwrap(), 0);
}

#[tokio::test]
async fn the_log_names_the_setting_that_has_refused_a_caller() {
    for (mode, port, by_tls, why) in [
        (Off, Clients, BY_TLS, " tls is off"),
        (Off, Nodes, BY_TLS, " tls_nodes is off"),
        (Only, Clients, PLAIN, "requires TLS for clients"),
        (Only, Nodes, PLAIN, "requires TLS for other nodes"),
    ] {
        let it = listening(mode, mode).await;
        it.tls.enforce(mode == Only);
        it.health(port, by_tls).await;
        let lines = it.node.logged(why);
        assert!(matches!(&lines[..], [line] if line.contains("=127.0.0.1")), "{why}: {lines:?}");
    }
}

#[tokio::test]
async fn both_versions_of_http_are_offered_within_tls() {
    let it = listening(Only, Only).await;
    for protocol in [&b"h2"[..], b"http/1.1"] {
        let server = format!("http://{}", it.clients.address()).parse().unwrap();
        let Ok(Stream::Right(tls)) = dial::dial(server, None, Some(&it.connector), Some(protocol)).await else {
            panic!("it speaks TLS");
        };
        assert_eq!(tls.get_ref().1.alpn_protocol(), Some(protocol));
    }
}

#[tokio::test]
async fn what_other_nodes_pass_on_is_refused_once_the_listener_has_stopped() {
    use balsa_common::wire::{cluster_client::ClusterClient, StatusRequest};
    let it = listening(Off, Off).await;
    let hop = Hops::new(None, None).to(ME, it.nodes.local_address().to_string());
    let code = async || {
        let call = |channel, asked| async move { ClusterClient::new(channel).status(asked).await };
        let answer = hop.call(StatusRequest { local_only: true, ..StatusRequest::default() }, call).await;
        answer.ok().map(|answer| answer.err().map(|status| status.code()))
    };
    assert_eq!(once_answered(&code).await, None);
    it.clients.stop().await;
    assert_eq!(once_answered(&code).await, Some(tonic::Code::Unavailable));
}

fn plain_options() -> ListenerOptions {
    let (tls, others, origins, names, kafka) = Default::default();
    ListenerOptions {
        address: ([127, 0, 0, 1], 0).into(),
        tls,
        others,
        origins,
        read_only_page: false,
        manual: None,
        names,
        kafka,
    }
}

#[tokio::test]
async fn an_address_that_is_taken_is_named_with_its_port_and_so_is_a_server_that_has_ended() {
    let mut it = listening(Off, Off).await;
    let address = it.clients.address();
    let second = Listener::start(ListenerOptions { address, ..plain_options() }, Arc::default(), &it.node.log).await;
    assert!(second.err().unwrap().to_string().starts_with(&format!("cannot listen for clients on {address};")));
    assert_eq!(it.clients.for_nodes(address).await.err().unwrap().address, address);
    it.clients.stop.send_replace(true);
    assert_eq!(it.clients.failed().await.to_string(), format!("the client listener on {address} failed"));
}

#[tokio::test]
async fn a_reserved_port_cannot_be_taken_also_after_a_restart() {
    let mut address = SocketAddr::from(([127, 0, 0, 1], 0));
    let mut earlier_connections = Vec::new();
    for _run in 0..2 {
        let reserved = crate::serving::reserve(address).unwrap();
        address = reserved.local_addr().unwrap().as_socket().unwrap();
        assert!(std::net::TcpListener::bind(address).is_err());
        let listener = crate::serving::listen(reserved).unwrap();
        let client = tokio::net::TcpStream::connect(address).await.unwrap();
        earlier_connections.push((client, listener.accept().await.unwrap().0));
    }
}

#[tokio::test]
async fn a_node_that_starts_has_another_server_answer_etcds_clients_and_no_others() {
    use balsa_common::wire::etcd::etcdserverpb::{kv_client::KvClient, RangeRequest};
    use balsa_common::wire::{cluster_client::ClusterClient, StatusRequest};
    let (node, log) = (ServingNode::with_keys(1).await, balsa_common::telemetry::silent_logger());
    let other = Listener::start(plain_options(), Arc::default(), &log).await.unwrap();
    other.open(node.service.of_nobody()).await;
    let options = ListenerOptions { others: vec![other.address().to_string()], ..plain_options() };
    let starting = Listener::start(options, Arc::default(), &log).await.unwrap();
    let channel = dial::channel(&format!("http://{}", starting.address()).parse().unwrap(), None);
    let range = async || {
        KvClient::new(channel.clone()).range(RangeRequest { key: "a".into(), ..Default::default() }).await.ok()
    };
    assert_eq!(once_answered(range).await.into_inner().header.unwrap().revision, 1);
    let health = HealthClient::new(channel.clone()).check(HealthCheckRequest::default()).await;
    assert_eq!(health.unwrap().into_inner().status(), ServingStatus::NotServing);
    let refused = ClusterClient::new(channel).status(StatusRequest::default()).await.unwrap_err();
    assert!(refused.message().starts_with("the node is starting"), "{refused}");
}

#[tokio::test]
async fn the_configured_pages_and_names_count_and_etcds_json_is_at_the_same_port() {
    let (origins, names) = (vec!["https://page.invalid".into()], vec!["node.invalid:1".into()]);
    let (options, log) =
        (ListenerOptions { origins, names, ..plain_options() }, balsa_common::telemetry::silent_logger());
    let listener = Listener::start(options, Arc::default(), &log).await.unwrap();
    for (line, headers, code) in [
        ("GET /version", "Host: node.invalid\r\nOrigin: https://page.invalid", "200"),
        ("GET /version", "Host: node.invalid\r\nOrigin: node.invalid:1", "403"),
        ("GET /version", "Host: other.invalid", "403"),
        ("POST /v3/kv/range", "Host: localhost", "503"),
        ("POST /balsa.v1.Cluster/Status", "Host: localhost", "505"),
    ] {
        let mut stream = dial::stream(&listener.address().to_string(), Duration::from_secs(600), None).await.unwrap();
        stream.write_all(format!("{line} HTTP/1.0\r\n{headers}\r\n\r\n").as_bytes()).await.unwrap();
        let mut answer = [0; 12];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer[9..], code.as_bytes(), "{line} {headers}");
    }
}

#[tokio::test]
async fn a_connection_of_kafkas_may_bring_more_than_a_request_of_http() {
    let it = listening(Off, Off).await;
    let mut stream = it.kafka(Clients, PLAIN).await.unwrap();
    let padded = [&70_010_u32.to_be_bytes()[..], &VERSIONS[4..], &[0; 70_000][..]].concat();
    stream.write_all(&padded).await.unwrap();
    assert!(answers(&mut stream).await);
}

#[tokio::test]
async fn a_caller_without_a_certificate_is_taken_at_the_clients_port_alone_and_the_log_says_why() {
    let mut it = listening(Only, Only).await;
    let trusted = balsa_net::tls::certificates(&std::fs::read(&it.file.path).unwrap()).unwrap();
    it.connector = Connector::new(&trusted, None).unwrap();
    assert!(it.kafka(Clients, BY_TLS).await.is_some() && it.kafka(Nodes, BY_TLS).await.is_none());
    // The node logs once it sees that the client has closed the connection.
    let logging = async {
        loop {
            match it.node.logged("TLS handshake failed") {
                lines if lines.is_empty() => tokio::task::yield_now().await,
                lines => return lines,
            }
        }
    };
    let lines = tokio::time::timeout(Duration::from_secs(30), logging).await.expect("a line in the log");
    assert!(
        matches!(&lines[..], [line] if line.contains("the peer port") && line.contains("from=127.0.0.1")),
        "{lines:?}"
    );
}

#[tokio::test]
async fn a_probe_that_only_connects_is_not_logged_where_tls_is_required() {
    let it = listening(Only, Only).await;
    let mut silent = it.connect(Clients, PLAIN).await.unwrap();
    silent.shutdown().await.unwrap();
    assert_eq!((silent.read_to_end(&mut Vec::new()).await.unwrap(), it.node.logged("closed a ")), (0, vec![]));
}

#[tokio::test]
async fn a_refused_connection_of_http_2_is_cut_off_behind_the_bytes_of_a_short_request() {
    let it = listening(Only, Off).await;
    let mut stream = it.connect(Clients, PLAIN).await.unwrap();
    // Frames of an unknown kind, which a server passes over.
    let frame = [&b"\0\x40\0\xee\0\0\0\0\0"[..], &[0; 16 << 10][..]].concat();
    let _ = stream.write_all(&[PREFACE, &frame.repeat(5)].concat()).await;
    let _ = stream.read_to_end(&mut Vec::new()).await;
    assert_eq!(it.node.metrics.connections.get(), 0);
}

#[tokio::test]
async fn reflection_lists_all_services_and_takes_short_questions_alone() {
    macro_rules! check {
        ($version:ident) => {{
            use tonic_reflection::pb::$version::server_reflection_client::ServerReflectionClient;
            use tonic_reflection::pb::$version::server_reflection_request::MessageRequest::ListServices;
            use tonic_reflection::pb::$version::ServerReflectionRequest;
            let it = listening(Off, Off).await;
            for (bytes, is_answered) in [(1_019, true), (1_020, false)] {
                let message_request = Some(ListServices(String::new()));
                let asked =
                    futures::stream::iter([ServerReflectionRequest { host: "x".repeat(bytes), message_request }]);
                let answers = ServerReflectionClient::new(it.channel()).server_reflection_info(asked).await;
                let answer = async { answers?.into_inner().message().await }.await.ok().flatten();
                let listed = format!("{answer:?}");
                let names =
                    ["balsa.v1.Log", "grpc.health.v1.Health", "reflection.v1.Server", "reflection.v1alpha.Server"];
                assert_eq!(names.map(|name| listed.contains(name)), [is_answered; 4], "{listed}");
            }
        }};
    }
    check!(v1);
    check!(v1alpha);
}

#[tokio::test]
async fn the_protocols_know_whether_a_connection_came_by_tls() {
    let it = listening(Also, Off).await;
    // Kafka's SaslHandshake, and the code of its answer.
    for (by_tls, code) in [(BY_TLS, 0), (PLAIN, 33)] {
        let (mut stream, mut answer) = (it.connect(Clients, by_tls).await.unwrap(), [0; 10]);
        stream.write_all(b"\0\0\0\x11\0\x11\0\x01\0\0\0\x07\xff\xff\0\x05PLAIN").await.unwrap();
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(answer[8..], [0, code]);
    }
}

#[tokio::test]
async fn a_refused_client_of_kafka_is_not_cut_off_within_its_first_request() {
    let it = listening(Only, Off).await;
    let mut stream = it.connect(Clients, PLAIN).await.unwrap();
    stream.write_all(&VERSIONS[..6]).await.unwrap();
    let _later = it.kafka(Clients, BY_TLS).await.unwrap();
    assert_eq!(it.node.metrics.connections.get(), 2);
}

#[tokio::test]
async fn a_client_that_an_http_library_refuses_is_logged_with_the_reason() {
    let without_method = [frames::PREFACE, b"\0\0\0\x04\0\0\0\0\0", b"\0\0\x02\x01\x05\0\0\0\x01\x86\x84"].concat();
    let too_long = [b"GET / HTTP/1.1\r\nName: ", &[b'a'; 1 << 17][..]].concat();
    for (port, request, reason) in [
        (Clients, &without_method[..], "PROTOCOL_ERROR"),
        (Clients, b"*1\r\n$4\r\nPING\r\n", "not valid HTTP"),
        (Clients, &too_long, "too long"),
        (Nodes, HEALTH, "HTTP/1"),
    ] {
        let it = listening(Off, Off).await;
        assert!(it.health(Clients, PLAIN).await.starts_with("HTTP/1.1 200"));
        assert!(it.node.logged("closed a ").is_empty());
        let mut stream = it.connect(port, PLAIN).await.unwrap();
        let _ = stream.write_all(request).await;
        let logged = loop {
            let is_open = stream.read_u8().await.is_ok();
            match it.node.logged("closed a ").pop() {
                None if is_open => {}
                logged => break logged.expect(reason),
            }
        };
        assert!(logged.contains(reason), "{logged}");
    }
}

#[tokio::test]
async fn a_grpc_request_is_answered_whatever_its_authority() {
    let it = listening(Also, Off).await;
    let (path, authority) = (b"\x04\x1c/grpc.health.v1.Health/Check", b"\x41\x07a:1,b:2");
    let fields = [&b"\x83\x86"[..], path, authority, b"\x0f\x10\x10application/grpc"].concat();
    let headers = frames::FrameHeader { len: fields.len(), kind: frames::HEADERS, flags: 4, stream: 1 }.to_bytes();
    let request = [frames::PREFACE, b"\0\0\0\x04\0\0\0\0\0", &headers, &fields, b"\0\0\x05\0\x01\0\0\0\x01\0\0\0\0\0"];
    for by_tls in [PLAIN, BY_TLS] {
        let mut stream = it.connect(Clients, by_tls).await.unwrap();
        stream.write_all(&request.concat()).await.unwrap();
        let answer = loop {
            let mut header = [0; frames::FRAME_HEADER_BYTES];
            stream.read_exact(&mut header).await.unwrap();
            let header = frames::FrameHeader::read(&header).unwrap();
            let mut payload = vec![0; header.len];
            stream.read_exact(&mut payload).await.unwrap();
            if header.stream == 1 && header.kind != frames::HEADERS {
                break payload;
            }
        };
        assert_eq!(answer, [0, 0, 0, 0, 2, 8, ServingStatus::Serving as u8]);
    }
}
