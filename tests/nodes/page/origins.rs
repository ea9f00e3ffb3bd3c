//! What a foreign page can send changes nothing and shows nothing.

use crate::support::run;
use crate::support::{http, Cluster, TIMEOUT};
use balsa::common::wire::{topics_client::TopicsClient, ListTopicsRequest};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use tonic::transport::Endpoint;

const NAMED: &str = "https://console.example.org";
const PATHS: [&str; 5] = ["/", "/metrics", "/version", "/topics/t/records", "/v3/kv/range"];
const PUT: &str = r#"{"key": "YQ==", "value": "Yg=="}"#;

fn put(address: SocketAddr, headers: &str) -> (u16, String) {
    let headers = format!("{headers}connection: close\r\ncontent-length: {}\r\n", PUT.len());
    let (status, head, _) = http::whole_answer(address, "POST", "/v3/kv/put", &headers, PUT).expect("an answer");
    (status, head)
}

/// The status of the answer to a head that is sent as it is.
fn status_of(address: SocketAddr, head: &str) -> u16 {
    let (mut connection, mut answer) = (TcpStream::connect(address).expect("the node listens"), [0; 12]);
    connection.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    connection.write_all(format!("{head}\r\n").as_bytes()).expect("it is taken");
    connection.read_exact(&mut answer).expect("an answer");
    String::from_utf8_lossy(&answer[9..]).parse().expect("a status")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_of_a_foreign_page_is_refused() {
    let cluster = Cluster::start_with("page-origins", 1, &format!("origins = [{NAMED:?}]")).await;
    let address = cluster.nodes[0].client;
    run(&cluster, "topic create t", "");
    let others = [format!("https://{address}"), format!("http://{address}0"), format!("{NAMED}.example.net")];
    let origins = ["null", "", "http://é", "http://127.0.0.1"].map(String::from).into_iter().chain(others);
    let embedded = ["cross-site\r\nsec-fetch-dest: script", "same-site\r\nsec-fetch-dest: iframe"];
    let foreign = origins.map(|origin| format!("origin: {origin}\r\n"));
    for headers in foreign.chain(embedded.map(|site| format!("sec-fetch-site: {site}\r\n"))) {
        let (status, head) = put(address, &headers);
        assert!(status == 403 && !head.contains("access-control"), "{headers}: {head}");
        for (method, path) in PATHS.into_iter().flat_map(|path| [("GET", path), ("OPTIONS", path)]) {
            assert_eq!(http::ask(address, method, path, &headers).0, 403, "{method} {path} {headers}");
        }
    }
    let (status, found) = http::post(address, "/v3/kv/range", r#"{"key": "YQ=="}"#);
    assert!(status == 200 && !found.contains("kvs"), "nothing was put: {found}");

    assert_eq!(put(address, "").0, 200);
    assert_eq!(put(address, &format!("origin: http://{address}\r\n")).0, 200);
    let (status, head) = put(address, &format!("origin: {NAMED}\r\nsec-fetch-site: cross-site\r\n"));
    assert!(status == 200 && head.contains(&format!("access-control-allow-origin: {NAMED}")), "{head}");
    let link = "sec-fetch-site: cross-site\r\nsec-fetch-dest: document\r\n";
    assert_eq!(http::ask(address, "GET", "/", link).0, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_on_loopback_answers_plain_http_by_its_own_names_alone() {
    let cluster = Cluster::start_with("page-names", 1, &format!("origins = [{NAMED:?}]")).await;
    let address = cluster.nodes[0].client;
    for host in ["localhost", "LocalHost:1", "127.0.0.1", "127.9.9.9:7400", "[::1]:7400", "console.example.org:7400"] {
        assert_eq!(status_of(address, &format!("GET /metrics HTTP/1.1\r\nhost: {host}\r\n")), 200, "{host}");
    }
    assert_eq!(status_of(address, "GET /readyz HTTP/1.0\r\n"), 200, "probes may name no host");
    for host in ["rebound.example.org:7400", "localhost.example.org", "127.0.0.1.example.org"] {
        // Such a page has the node's own origin, and may send any type.
        let headers = format!("host: {host}\r\norigin: http://{host}\r\ncontent-type: application/grpc\r\n");
        for (method, path) in PATHS.into_iter().flat_map(|path| [("GET", path), ("POST", path)]) {
            assert_eq!(status_of(address, &format!("{method} {path} HTTP/1.1\r\n{headers}")), 403, "{host}{path}");
        }
    }
    let by_another_name = Endpoint::from_shared(format!("http://{address}")).expect("an address");
    let by_another_name = by_another_name.origin("http://tunnel.example.org".parse().expect("a name"));
    let mut topics = TopicsClient::new(by_another_name.connect().await.expect("the node listens"));
    topics.list_topics(ListTopicsRequest {}).await.expect("gRPC takes any name");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_listens_on_all_addresses_serves_only_addresses_and_configured_names() {
    let settings = format!("origins = [{NAMED:?}]\nhost_names = ['service']\ninsecure_beyond_loopback = true");
    let mut cluster = Cluster::laid_out_with("page-rebinding", 1, &settings);
    let (address, config) = (cluster.nodes[0].client, cluster.nodes[0].config.clone());
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(config, text.replacen(&address.to_string(), &format!("0.0.0.0:{}", address.port()), 1)).unwrap();
    cluster.nodes[0].start();
    cluster.wait_until_up().await;
    run(&cluster, "topic create t", "");
    for path in ["/healthz", "/topics/t/records", "/v3/kv/range", "/subjects"] {
        assert_eq!(status_of(address, &format!("GET {path} HTTP/1.1\r\nhost: rebound.example\r\n")), 403, "{path}");
    }
    for (host, origin, status) in [
        ("rebound.example", Some("http://rebound.example"), 403),
        ("127.0.0.1.example", Some("http://127.0.0.1.example"), 403),
        ("localhost", Some("http://foreign.example"), 403),
        ("localhost", Some("null"), 403),
        ("10.0.0.7:7400", Some("http://10.0.0.7:7400"), 200),
        ("console.example.org", Some(NAMED), 200),
        ("Service.:7400", None, 200),
        ("service.example", None, 403),
    ] {
        for path in ["/topics/t/records", "/console/AlterTopic"] {
            let origin = origin.map(|origin| format!("origin: {origin}\r\n")).unwrap_or_default();
            let body = r#"{"name": "t", "partitions": 1}"#;
            let head =
                format!("POST {path} HTTP/1.1\r\nhost: {host}\r\n{origin}content-length: {}\r\n", body.len() + 2);
            assert_eq!(status_of(address, &format!("{head}\r\n{body}")), status, "{head}");
        }
    }
    assert_eq!(http::post(address, "/console/DeleteTopic", r#"{"name": "t"}"#).0, 404);
}
