//! Plain HTTP of a stub node: probes, tokens, pages from other origins, and the names of its numbers.

mod following;
mod records;

use super::table::{self, Format};
use super::*;
use axum::response::Response;
use balsa_access::{AccessChange, Kind, Operation};
use balsa_common::ids::{GroupId, NodeId};
use balsa_common::level::Level;
use balsa_common::metrics::{Cause, Failure, KeyOperation};
use balsa_group::driver::{DiskSpace, DriverStatus};
use balsa_group::host::Volume;
use balsa_monitoring::figures::{ConsumerLag, NamedFigures, TopicHere};
use balsa_peers::PeerStatus;
use balsa_server::arrival::Proof;
use balsa_server::service::archives::ArchiveFigures;
use balsa_server::service::mirrors::MirrorFigures;
use balsa_server::service::{Figures, KeysSize, PartitionFigures, PeerTiming};
use balsa_server::stub::callers::{client, grant};
use balsa_server::stub::serving::ServingNode;
use balsa_state::catalog::CatalogCommand;
use http_body_util::BodyExt;
use serde_json::{json, Value};
use std::time::Duration;
use tonic::body::Body;
use tonic::codegen::Service as _;

const PAGE: &str = "https://console.example.org";

/// A node on loopback that is advertised as `node.example.org`, and lets one page in.
fn on_loopback(entrance: Entrance) -> Http {
    let origins = Origins::new(vec![PAGE.into()], &["node.example.org:7400".into()]);
    Http::new(entrance, Arc::default(), origins, None)
}

fn serving(stub: &ServingNode) -> Http {
    let entrance = Entrance::default();
    entrance.open(stub.service.of_nobody());
    on_loopback(entrance)
}

impl Http {
    /// `line` has the method and the path.
    async fn ask(&self, proof: Proof, line: &str, headers: &[(&str, &str)]) -> Response<Body> {
        let (method, path) = line.split_once(' ').unwrap();
        let request = http::Request::builder().method(method).uri(path).extension(client(proof));
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        self.routes(axum::Router::new(), Default::default()).call(request.body(Body::empty()).unwrap()).await.unwrap()
    }

    async fn get(&self, path: &str) -> (u16, String) {
        whole(self.ask(Proof::Plain, &format!("GET {path}"), &[]).await).await
    }
}

async fn whole(answer: Response<Body>) -> (u16, String) {
    (
        answer.status().as_u16(),
        String::from_utf8(answer.into_body().collect().await.unwrap().to_bytes().into()).unwrap(),
    )
}

#[tokio::test]
async fn probes_fail_while_a_node_starts_or_stops_and_without_a_leader_only_those_that_need_one() {
    let stub = ServingNode::among(1).await;
    let linearizable = ["/readyz", "/readyz?exclude=non_learner", "/readyz/linearizable_read", "/health"];
    let serializable = [
        "/readyz?verbose&exclude=linearizable_read",
        "/readyz/serializable_read",
        "/readyz/data_corruption",
        "/readyz/non_learner",
        "/health?serializable=true",
    ];
    let expect = async |http: &Http, statuses: [u16; 2]| {
        for (paths, status) in
            [(&linearizable[..], statuses[0]), (&serializable, statuses[1]), (&["/healthz", "/livez"], 200)]
        {
            for path in paths {
                assert_eq!(http.get(path).await.0, status, "{path}");
            }
        }
    };
    let (starting, stopping, http) = (on_loopback(Entrance::default()), serving(&stub), serving(&stub));
    stopping.announce_stop();
    expect(&starting, [503, 503]).await;
    expect(&stopping, [503, 503]).await;
    expect(&http, [200, 200]).await;
    assert_eq!(http.get("/readyz").await.1, "the node is ready\n");
    assert_eq!(http.get("/health").await.1, r#"{"health":"true","reason":""}"#);
    assert_eq!(stopping.get("/health").await.1, r#"{"health":"false","reason":"the node is stopping"}"#);
    assert_eq!(stopping.get("/overview").await.0, 503);

    stub.node.driver().group(GroupId::CATALOG).elect(None);
    expect(&http, [503, 200]).await;
    let why = "the cluster metadata has no leader; an election may be under way; try again shortly";
    let listed = format!("[+]data_corruption ok\n[-]linearizable_read failed: {why}\n[+]serializable_read ok\n{why}\n");
    assert_eq!(http.get("/readyz?exclude=non_learner&verbose=").await.1, listed);
    assert!(http.get("/metrics").await.1.contains("\nbalsa_ready 0\n"));
}

#[tokio::test]
async fn a_password_gets_a_token_that_is_not_stored_and_no_browser_is_made_to_ask_for_one() {
    let stub = ServingNode::among(1).await;
    stub.node.create_topic("t", 1);
    stub.administer([AccessChange::SwitchRest(true), grant("ann", Operation::Describe, Kind::Topic, "t")]).await;
    stub.change_rights(AccessChange::set_password("admin", b"secret", [1; 16])).await;
    let http = serving(&stub);
    let issued = http.ask(Proof::Anonymous, "POST /token", &[("authorization", "Basic YWRtaW46c2VjcmV0")]).await;
    assert_eq!(issued.headers()["cache-control"], "no-store");
    let issued: Value = serde_json::from_str(&whole(issued).await.1).unwrap();
    assert_eq!(stub.enter(Proof::Anonymous, issued["token"].as_str()).await.access().user().as_deref(), Some("admin"));
    assert_eq!((issued["ends_ms"].as_u64().unwrap() - stub.clock.now().0).div_ceil(3_600_000), 24);

    for line in ["POST /token", "GET /overview", "GET /topics/t/records"] {
        for (header, schemes) in [
            (("sec-fetch-site", "same-origin"), &["Bearer"][..]),
            (("authorization", "Bearer old"), &["Bearer error=\"invalid_token\""]),
            (("user-agent", "wget"), &["Basic realm=\"balsa\", charset=\"UTF-8\"", "Bearer"]),
        ] {
            let refused = http.ask(Proof::Anonymous, line, &[header]).await;
            assert_eq!(Vec::from_iter(refused.headers().get_all("www-authenticate")), schemes, "{line}");
        }
        let refused = http.ask(Proof::Anonymous, line, &[("accept", "text/event-stream")]).await;
        let error = json!({"error": "authentication is required, but the request has no credentials", "status": 401});
        assert_eq!(whole(refused).await, (401, format!("{error}\n")), "{line}");
    }
    assert_eq!(http.ask(Proof::Client("ann".into()), "GET /topics/t/records", &[]).await.status(), 403);
    let with_wrong_token = http.ask(Proof::Anonymous, "GET /metrics", &[("authorization", "wrong")]).await;
    assert_eq!(with_wrong_token.status(), 401);
    let of_nobody = http.ask(Proof::Anonymous, "GET /metrics", &[]).await;
    assert!(whole(of_nobody).await.1.contains("\nbalsa_partitions 1\n"), "everybody gets the sums");
}

#[tokio::test]
async fn a_page_is_the_nodes_own_by_scheme_and_name_and_tls_vouches_for_any_name() {
    let http = on_loopback(Entrance::default());
    for (proof, host, origin, status) in [
        (Proof::Plain, "node.example.org:7400", "http://NODE.example.org:7400", 200),
        (Proof::Plain, "[::ffff:127.0.0.1]:7400", "https://CONSOLE.example.org", 200),
        (Proof::Plain, "other.example.org", PAGE, 403),
        (Proof::Anonymous, "other.example.org", "https://other.example.org", 200),
        (Proof::Anonymous, "other.example.org", "http://other.example.org", 403),
        (Proof::Anonymous, "other.example.org", "https://other.example.org:8443", 403),
    ] {
        let answer = http.ask(proof, "GET /healthz", &[("host", host), ("origin", origin)]).await;
        assert_eq!(answer.status(), status, "{host} {origin}");
    }
    let navigation = [("sec-fetch-site", "cross-site"), ("sec-fetch-dest", "document")];
    assert_eq!(http.ask(Proof::Plain, "POST /token", &navigation).await.status(), 403, "a form is no link");
}

#[tokio::test]
async fn a_read_only_page_opens_no_websocket() {
    let origins = Origins::new(Vec::new(), &[]).with_read_only_page(true);
    let http = Http::new(Entrance::default(), Arc::default(), origins, None);
    let headers = [("host", "127.0.0.1"), ("origin", "http://127.0.0.1"), ("upgrade", "websocket")];
    assert_eq!(http.ask(Proof::Plain, "GET /v3/kv/put", &headers).await.status(), 403);
    assert_eq!(http.ask(Proof::Plain, "GET /healthz", &headers[..2]).await.status(), 200);
}

#[tokio::test]
async fn answers_have_the_headers_that_browsers_go_by() {
    let http = on_loopback(Entrance::default());
    for (line, name, value) in [
        ("GET /page/page.css", "content-type", "text/css; charset=utf-8"),
        ("GET /page/icon.svg", "content-type", "image/svg+xml"),
        ("GET /page/main.js", "content-type", "text/javascript; charset=utf-8"),
        ("GET /page/main.js", "cache-control", "no-cache"),
        ("GET /metrics", "x-content-type-options", "nosniff"),
        ("GET /metrics", "cross-origin-resource-policy", "same-origin"),
        ("GET /metrics", "vary", "origin"),
        ("GET /metrics", "connection", "close"),
        ("GET /", "vary", "accept"),
        ("OPTIONS /token", "access-control-allow-origin", PAGE),
        ("OPTIONS /token", "access-control-allow-credentials", "true"),
        ("OPTIONS /token", "access-control-allow-methods", "POST, GET, PUT, DELETE, OPTIONS"),
        (
            "OPTIONS /token",
            "access-control-allow-headers",
            "accept, content-type, authorization, last-event-id, idempotency-key, balsa-session, balsa-sequence, \
             if-match, if-none-match",
        ),
    ] {
        let answer = http.ask(Proof::Plain, line, &[("origin", PAGE)]).await;
        assert_eq!((answer.status().as_u16(), answer.headers()[name].to_str().unwrap()), (200, value), "{line}");
    }
    let scraped = http.ask(Proof::Plain, "GET /metrics", &[("accept", "application/openmetrics-text;q=0.5")]).await;
    assert_eq!(scraped.headers()["content-type"], "application/openmetrics-text; version=1.0.0; charset=utf-8");
    assert!(whole(scraped).await.1.ends_with("# EOF\n"));
    let plain = http.ask(Proof::Plain, "GET /metrics", &[]).await;
    assert!(plain.headers()["content-type"].to_str().unwrap().starts_with("text/plain"));
    assert!(!whole(plain).await.1.contains("# EOF"));
}

/// All of its numbers differ.
fn figures() -> Figures {
    let disk = DiskSpace { free_bytes: 31, reserve_bytes: 32, reserve_reached: true };
    let mut status =
        DriverStatus { disk, agreed: 33, doubts: vec![(GroupId(1), NodeId(2)); 2], ..DriverStatus::default() };
    (status.healing.damaged, status.healing.repaired, status.healing.scrubbed_bytes) = (34, 35, 36);
    let topic = |name: Option<&str>, disk_bytes| TopicHere {
        name: name.map(Into::into),
        disk_bytes,
        appended: Volume { records: disk_bytes + 1, bytes: disk_bytes + 2 },
    };
    let counts = |locked, failed| balsa_state::partition::QueueCounts { waiting: 0, locked, failed };
    let queue = Some(counts(82, 83));
    let unaccepted = balsa_state::partition::Unaccepted::from_counts([91, 92, 93, 94, 95]);
    let lag = ConsumerLag {
        group: "g".into(),
        topic: "t".into(),
        members: 1,
        records: 46,
        trimmed: 0,
        silent_partitions: 0,
        queue,
        unaccepted,
    };
    Figures {
        health: Default::default(),
        resources: Vec::new(),
        node: NodeId(1),
        cluster: None,
        level: Level(2),
        catalog_led: true,
        partitions: PartitionFigures {
            compaction_stuck: 77,
            archive: ArchiveFigures {
                bytes: 111,
                objects: 112,
                pending_bytes: 113,
                lag_ms_max: 114_000,
                failing: 115,
                damaged_objects: 116,
            },
            mirrors: MirrorFigures {
                missing_items: 106,
                partitions: 101,
                stopped: 102,
                lag_offsets: 103,
                lag_ms_max: 104_000,
                missed_offsets: 105,
            },
            zone_dependents: vec![("a".into(), 86)],
            tolerated_failures: 5,
            oldest_transaction_ms: 78_500,
            all: 21,
            without_leader: 22,
            without_majority: 23,
            unwritable: 24,
            short: 25,
            moving: 26,
            hosted: 27,
            led: 28,
            sessions: 29,
        },
        named: NamedFigures {
            topics: vec![topic(Some("t"), 40), topic(None, 43)],
            lags: vec![lag.clone()],
            unaccepted: vec![lag],
            other_lags: Some(47),
            other_queues: counts(84, 85),
        },
        consumers_bytes: 30,
        keys: KeysSize { bytes: 60, live_bytes: 61, limit_bytes: 99 },
        backup_age: Some(62.5),
        timings: vec![PeerTiming { node: NodeId(2), round_trip: Duration::from_millis(63), skew_ms: Some(-64) }],
        peers: vec![PeerStatus {
            node: NodeId(2),
            connected: true,
            queued_bytes: 50,
            dropped_messages: 51,
            dropped_bytes: 52,
        }],
        behind: [(NodeId(2), 53)].into(),
        status: Some(status),
    }
}

#[test]
fn each_number_stands_under_its_own_name() {
    let metrics = Metrics::default();
    let (appends, reads) = (&metrics.appends, &metrics.reads);
    let counters = [&appends.requests, &appends.bytes, &appends.records, &reads.requests, &reads.bytes, &reads.records];
    (2..).zip(counters).for_each(|(amount, counter)| counter.add(amount));
    metrics.connections.set(8);
    metrics.leader_changes.add(65);
    metrics.compaction.passes.add(74);
    metrics.compaction.read_bytes.add(75);
    metrics.compaction.written_bytes.add(76);
    metrics.transactions.committed.add(79);
    metrics.transactions.aborted.add(80);
    metrics.transactions.timed_out.add(81);
    metrics.keys.requests[KeyOperation::Write as usize].add(66);
    metrics.keys.failures[Failure::NoQuorum as usize].add(67);
    metrics.keys.durations.add(Duration::ZERO, 68);
    appends.failed(Failure::DiskFull, 9);
    reads.failed(Failure::Corruption, 10);
    metrics.stood_still_ms[Cause::Machine as usize].add(1_500);
    for (times, durations) in (11..).zip([&appends.durations, &reads.durations, &metrics.journal_syncs]) {
        durations.add(Duration::from_millis(500), times);
    }
    let text = table::text(Format::Prometheus, &metrics, TimestampMs(14_500), true, Some(&figures()));
    let expected = r#"ready 1, append_requests_total 2, append_bytes_total 3, append_records_total 4, read_requests_total 5,
        read_bytes_total 6, read_records_total 7, client_connections 8, append_failures_total{reason="disk_full"} 9,
        read_failures_total{reason="corruption"} 10, standstill_seconds_total{cause="machine"} 1.5,
        append_duration_seconds_count 11, append_duration_seconds_sum 5.5, append_duration_seconds_bucket{le="0.25"} 0,
        append_duration_seconds_bucket{le="0.5"} 11, append_duration_seconds_bucket{le="+Inf"} 11,
        read_duration_seconds_count 12, journal_sync_duration_seconds_count 13, catalog_has_leader 1, partitions 21,
        partitions_without_leader 22, partitions_without_majority 23, partitions_unwritable 24,
        partitions_under_replicated 25, partitions_moving 26, partitions_hosted 27, partitions_led 28,
        producer_sessions 29, consumers_bytes 30, disk_free_bytes 31, disk_reserve_bytes 32, disk_full 1,
        equal_states_total 33, differing_replicas 2, damaged_segments 34, mended_segments_total 35,
        scrubbed_bytes_total 36, topic_disk_bytes{topic="t"} 40, topic_appended_records_total{topic="t"} 41,
        topic_appended_bytes_total{topic="t"} 42, topic_disk_bytes{topic="(others)"} 43,
        consumer_lag_records{group="g",topic="t"} 46, consumer_lag_records{group="(others)",topic="(others)"} 47,
        queue_locked_records{group="g",topic="t"} 82, queue_failed_records{group="(others)",topic="(others)"} 85,
        queue_unaccepted_records_total{group="g",topic="t",cause="trimmed"} 93,
        peer_connected{peer="2"} 1, peer_queued_bytes{peer="2"} 50, peer_dropped_messages_total{peer="2"} 51,
        follower_lag_entries{peer="2"} 53, keys_bytes 60, keys_live_bytes 61, keys_limit_bytes 99,
        last_backup_age_seconds 62.5, peer_round_trip_seconds{peer="2"} 0.063, peer_clock_skew_seconds{peer="2"} -0.064,
        leader_changes_total 65, key_requests_total{operation="write"} 66, key_failures_total{reason="no_quorum"} 67,
        key_duration_seconds_count 68, compaction_passes_total 74, compaction_read_bytes_total 75,
        mirror_partitions 101, mirror_stopped_partitions 102, mirror_lag_offsets 103, mirror_lag_seconds 104.0, mirror_missed_offsets 105,
        mirror_missing_items 106,
        archive_bytes 111, archive_objects 112, archive_pending_bytes 113, archive_lag_seconds 114.0, archive_failing_partitions 115,
        archive_damaged_objects 116,
        compaction_written_bytes_total 76, compaction_stuck_partitions 77, oldest_transaction_age_seconds 78.5,
        zone_dependent_partitions{zone="a"} 86, tolerated_node_failures 5,
        transactions_committed_total 79, transactions_aborted_total 80, transactions_timed_out_total 81"#;
    for series in expected.replace('\n', " ").split(", ") {
        assert!(text.contains(&format!("\nbalsa_{}\n", series.trim())), "{series} is not in {text}");
    }
    assert!(text.contains("\nprocess_start_time_seconds 14.5\n") && text.contains(r#"level="2",node="1""#), "{text}");
}

/// Nobody hosts these partitions: a request that is not refused for their number finds no leader.
#[tokio::test]
async fn events_cover_4096_partitions_at_most_and_lines_any_number() {
    let stub = ServingNode::among(1).await;
    stub.node.create_topic("t", 1);
    stub.node.change(CatalogCommand::AlterTopic { name: "t".into(), partitions: Some(4_097), batch_bytes_max: None });
    let http = serving(&stub);
    for (accepted, query, status, says) in [
        ("text/event-stream", "", 400, "4097 of t were requested; add partition=0-4095"),
        ("text/event-stream", "partition=1-4096", 200, "has no leader"),
        ("*/*", "", 503, "has no leader"),
    ] {
        let answer = http.ask(Proof::Plain, &format!("GET /topics/t/records?{query}"), &[("accept", accepted)]).await;
        let answer = whole(answer).await;
        assert!(answer.0 == status && answer.1.contains(says), "{answer:?}");
    }
}

#[tokio::test]
async fn what_is_not_there_is_said_in_the_callers_own_words() {
    let http = on_loopback(Entrance::default());
    let paths = ["/nothing", "/readyz/nothing", "/page/nothing.js", "/livez/serializable_read"];
    assert_eq!(futures::future::join_all(paths.map(async |path| http.get(path).await.0)).await, [404, 404, 404, 200]);
    let of_a_form = http.ask(Proof::Plain, "POST /form", &[("content-type", "text/plain")]).await;
    assert_eq!(whole(of_a_form).await, (404, "/form not found; GET / lists the endpoints\n".into()));
    let of_grpc = http.ask(Proof::Plain, "POST /no.Service/Call", &[("content-type", "application/grpc+proto")]).await;
    assert_eq!((of_grpc.status().as_u16(), of_grpc.headers()["grpc-status"].to_str().unwrap()), (200, "12"));
}

#[tokio::test]
async fn over_http_2_a_connection_goes_on_and_only_grpc_may_use_a_foreign_name() {
    let http = on_loopback(Entrance::default());
    for (host, kind, status) in [
        ("localhost", "text/plain", 200),
        ("other.invalid", "text/plain", 403),
        ("other.invalid", "application/grpc", 200),
    ] {
        let request = http::Request::get(format!("http://{host}/healthz")).version(http::Version::HTTP_2);
        let request = request.header("content-type", kind).body(Body::empty()).unwrap();
        let answer = http.routes(axum::Router::new(), Default::default()).call(request).await.unwrap();
        assert_eq!((answer.status().as_u16(), answer.headers().get("connection")), (status, None), "{host} {kind}");
    }
    let in_the_address = http.ask(Proof::Plain, "GET http://other.invalid/healthz", &[("host", "localhost")]).await;
    assert_eq!(in_the_address.status(), 403);
    let refused = http.ask(Proof::Plain, "GET /healthz", &[("host", "other.invalid")]).await;
    assert_eq!((refused.status().as_u16(), refused.headers()["connection"].to_str().unwrap()), (403, "close"));
}

#[tokio::test]
async fn the_page_and_its_files_load_nothing_from_elsewhere_and_are_shown_in_no_frame() {
    let http = on_loopback(Entrance::default());
    for line in ["GET /", "GET /page/icon.svg"] {
        let answer = http.ask(Proof::Plain, line, &[("accept", "text/html")]).await;
        let policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'; connect-src 'self'";
        assert_eq!(answer.headers()["content-security-policy"], policy);
        assert_eq!(answer.headers()["referrer-policy"], "same-origin");
    }
}

#[tokio::test]
async fn metrics_name_a_topic_only_for_a_caller_who_may_describe_the_cluster() {
    let stub = ServingNode::among(1).await;
    stub.set_figures(vec![(stub.topic("t", 1, 1)[0], 1)]);
    stub.allow_ann(&[(Operation::Describe, Kind::Topic, "t"), (Operation::Describe, Kind::Cluster, "")]);
    for (proof, token, is_named) in [
        (Proof::Client("ann".into()), None, true),
        (Proof::Anonymous, None, false),
        (Proof::Anonymous, Some(("authorization", "wrong")), false),
    ] {
        let (_, text) = whole(serving(&stub).ask(proof, "GET /metrics", token.as_slice()).await).await;
        assert_eq!(text.contains(r#"topic="t""#), is_named, "{token:?}");
    }
}

#[test]
fn the_numbers_of_process_and_certificate_are_in_seconds_and_bytes_and_disputes_add_up() {
    use balsa_common::usage::Usage;
    use balsa_group::quarantine::{DivergenceKind, DivergenceMarker};
    let (metrics, mut figures) = (Metrics::default(), figures());
    let verdict =
        DivergenceMarker { kind: DivergenceKind::Disputed, index: Default::default(), digests: String::new() };
    let (group, replica) = (GroupId(1), Default::default());
    let differing = balsa_group::host::Differing { group, replica, verdict, is_hosted: true, is_to_go: false };
    figures.status.as_mut().unwrap().differing.push(differing);
    figures.cluster = Some(balsa_common::ids::ClusterId([7; 16]));
    let text = || table::text(Format::OpenMetrics, &metrics, TimestampMs(0), true, Some(&figures));
    let number = |name: &str| -> f64 {
        text().lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok()).expect(name)
    };
    assert!(text().contains(&format!("cluster=\"{}\"", "07".repeat(16))) && text().ends_with("# EOF\n"));
    assert_eq!(
        [number("balsa_differing_replicas"), number("balsa_certificate_remaining_seconds")],
        [3.0, f64::INFINITY]
    );
    for days in [-3, 3] {
        metrics.certificate_end_ms.set(Clock::default().now().0.saturating_add_signed(days * 86_400_000));
        assert_eq!((number("balsa_certificate_remaining_seconds") / 86_400.0).round(), days as f64);
    }
    let Some(before) = Usage::of_this_process() else { return };
    let (cpu_us, written) =
        ((number("process_cpu_seconds_total") * 1e6).round(), number("balsa_disk_written_bytes_total"));
    let after = Usage::of_this_process().unwrap();
    assert!((before.cpu_us..=after.cpu_us).contains(&(cpu_us as u64)));
    assert!((before.written_bytes..=after.written_bytes).contains(&(written as u64)));
    assert_eq!(number("process_resident_memory_bytes") % 4_096.0, 0.0, "whole pages");
}

#[tokio::test]
async fn a_browser_gets_the_page_with_all_its_files_and_everybody_else_some_lines() {
    let http = on_loopback(Entrance::default());
    let page = http.ask(Proof::Plain, "GET /", &[("accept", "text/html,*/*")]).await;
    assert_eq!(page.headers()["content-type"], "text/html; charset=utf-8");
    assert_eq!(whole(page).await.1, include_str!("page/index.html"));
    let (_, lines) = whole(http.ask(Proof::Plain, "GET /", &[("accept", "*/*")]).await).await;
    assert!(lines.starts_with(concat!("This is a node of Balsa ", env!("CARGO_PKG_VERSION"))), "{lines}");
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/page")).unwrap() {
        let file = file.unwrap();
        if file.file_name() != "index.html" {
            let served = http.get(&format!("/page/{}", file.file_name().display())).await;
            assert_eq!(served, (200, std::fs::read_to_string(file.path()).unwrap()));
        }
    }
}

#[tokio::test]
async fn another_site_may_link_to_a_node_and_ask_nothing_else_and_only_a_named_page_may_read() {
    let http = on_loopback(Entrance::default());
    let from = |site, kind| [("sec-fetch-site", site), ("sec-fetch-dest", kind)];
    let of = |origin| [("host", "localhost:7400"), ("origin", origin)];
    for (line, headers, status) in [
        ("GET /healthz", from("cross-site", "document"), 200),
        ("GET /healthz", from("cross-site", "image"), 403),
        ("GET /healthz", from("same-site", "iframe"), 403),
        ("GET /healthz", from("same-origin", "empty"), 200),
        ("GET /healthz", from("none", "empty"), 200),
        ("GET /healthz", of("http://localhost:7400"), 200),
        ("GET /healthz", of("http://localhost:7401"), 403),
        ("GET /healthz", of("null"), 403),
        ("GET /healthz", of("http://é"), 403),
        ("OPTIONS /token", of("http://localhost:7401"), 403),
        ("GET /healthz", [("host", "console.example.org:1"), ("accept", "*/*")], 200),
        ("GET /healthz", [("host", "LOCALHOST"), ("accept", "*/*")], 200),
        ("GET /healthz", [("host", "192.0.2.7:7400"), ("accept", "*/*")], 200),
        ("GET /healthz", [("host", "other.invalid"), ("content-type", "application/grpc")], 403),
    ] {
        let answer = http.ask(Proof::Plain, line, &headers).await;
        let allowed = answer.headers().get("access-control-allow-origin");
        assert_eq!((answer.status().as_u16(), allowed), (status, None), "{line} {headers:?}");
    }
    for (header, why) in
        [(("origin", "null"), "requests from another origin"), (("host", "x.invalid"), "without TLS, this node")]
    {
        assert!(whole(http.ask(Proof::Plain, "GET /healthz", &[header]).await).await.1.starts_with(why));
    }
    assert_eq!(http.ask(Proof::Plain, "OPTIONS /token", &[]).await.headers()["connection"], "close");
}

#[tokio::test]
async fn a_probe_that_fails_has_all_reasons() {
    let stub = ServingNode::among(1).await;
    let (http, starting) = (serving(&stub), on_loopback(Entrance::default()));
    assert_eq!(http.get("/readyz/linearizable_read").await, (200, "ok\n".into()));
    assert!(http.get("/metrics").await.1.contains("\nbalsa_ready 1\n"));
    assert!(starting.get("/readyz").await.1.starts_with("the node is starting: "));
    assert!(starting.get("/metrics").await.1.contains("\nbalsa_ready 0\n"));
    stub.driver().group(GroupId::CATALOG).elect(None);
    stub.driver().status.retired = true;
    let reasons = stub.service.monitoring().complaints().await;
    assert_eq!(reasons.len(), 2);
    for path in ["/readyz", "/readyz/linearizable_read"] {
        assert_eq!(http.get(path).await, (503, reasons.join("\n") + "\n"));
    }
    assert_eq!(http.get("/health").await, (503, json!({"health": "false", "reason": reasons.join("; ")}).to_string()));
}

#[tokio::test]
async fn a_node_sends_256_streams_and_their_connections_last() {
    let stub = ServingNode::among(1).await;
    stub.topic("t", 1, 1);
    let http = serving(&stub);
    let _others = stub.service.budgets().http_streams.charge(stub.service.account(), 255);
    let open = async |path| {
        let arrival = client(Proof::Plain);
        let request = http::Request::get(path).extension(arrival.clone()).body(Body::empty()).unwrap();
        let answer = http.routes(axum::Router::new(), Default::default()).call(request).await.unwrap();
        ((answer.status().as_u16(), arrival.stays()), answer)
    };
    let paths = ["/topics/t/records?follow", "/overview"];
    for path in paths {
        let (outcome, _last_stream) = open(path).await;
        assert_eq!(outcome, (200, true));
        for path in paths {
            assert_eq!(open(path).await.0, (429, false));
        }
    }
}

#[test]
fn each_yes_or_no_stands_under_its_own_name() {
    let names = ["ready", "catalog_has_leader", "disk_full", r#"peer_connected{peer="2"}"#];
    for name in names {
        let ([ready, is_led, is_full, is_connected], mut figures) = (names.map(|it| it == name), figures());
        (figures.catalog_led, figures.peers[0].connected) = (is_led, is_connected);
        figures.status.as_mut().unwrap().disk.reserve_reached = is_full;
        let text = table::text(Format::Prometheus, &Metrics::default(), TimestampMs(0), ready, Some(&figures));
        for shown in names {
            assert!(text.contains(&format!("\nbalsa_{shown} {}\n", u8::from(shown == name))), "{shown} with {name}");
        }
    }
}

#[test]
fn each_failure_and_each_cause_of_a_standstill_has_its_own_label() {
    let metrics = Metrics::default();
    (1..).zip(Failure::ALL).for_each(|(times, (failure, _))| metrics.appends.failed(failure, times));
    (1..)
        .zip(Cause::ALL)
        .for_each(|(seconds, (cause, _))| metrics.stood_still_ms[cause as usize].add(seconds * 1_000 + 500));
    let text = table::text(Format::Prometheus, &metrics, TimestampMs(0), true, Some(&figures()));
    for (times, (_, reason)) in (1..).zip(Failure::ALL) {
        assert!(text.contains(&format!("\nbalsa_append_failures_total{{reason=\"{reason}\"}} {times}\n")), "{reason}");
    }
    for (seconds, (_, cause)) in (1..).zip(Cause::ALL) {
        assert!(
            text.contains(&format!("\nbalsa_standstill_seconds_total{{cause=\"{cause}\"}} {seconds}.5\n")),
            "{cause}"
        );
    }
    assert!(text.contains(concat!("{version=\"", env!("CARGO_PKG_VERSION"), "\",level=")), "{text}");
}
