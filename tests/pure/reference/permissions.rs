//! The page of permissions, from the table by which nodes admit requests. `tests/nodes/rights` checks that table itself.

use super::assert_current;
use super::markdown::table;
use super::services::BETWEEN_NODES;
use balsa::server::service::table::{Row, TABLE};

const PAGE: &str = "docs/reference/permissions.md";

fn is_internal(request: &str) -> bool {
    request.starts_with("/balsa.internal.") || BETWEEN_NODES.contains(&request)
}

/// A row's public requests by protocol, or `None` if it has none.
fn public_row(row: &Row) -> Option<[String; 5]> {
    let mut columns: [Vec<String>; 4] = Default::default();
    for request in row.requests.iter().filter(|request| !is_internal(request)) {
        let method = request.rsplit('/').next().expect("a name").to_owned();
        match request.split('.').next().expect("a name") {
            "/balsa" => columns[1].push(method),
            "/etcdserverpb" | "/v3lockpb" | "/v3electionpb" => columns[2].push(method),
            "/grpc" if request.contains("health") => columns[3].push("Health".to_owned()),
            "/grpc" => columns[3].push("ServerReflection".to_owned()),
            path if path.contains('/') => columns[3].push(format!("`{request}`")),
            _ => columns[0].push(method),
        }
    }
    columns[3].dedup();
    let has_requests = columns.iter().any(|column| !column.is_empty());
    let [kafka, grpc, etcd, http] = columns.map(|column| column.join(", "));
    has_requests.then(|| [row.needs.to_owned(), kafka, grpc, etcd, http])
}

fn internal_row(row: &Row) -> Option<[String; 2]> {
    let internal = row.requests.iter().filter(|request| is_internal(request));
    let calls = Vec::from_iter(internal.filter_map(|request| request.rsplit('.').next()));
    (!calls.is_empty()).then(|| [row.needs.to_owned(), calls.join(", ")])
}

#[test]
fn the_page_has_every_request() {
    let headings = ["needs", "Kafka", "`balsa.v1`", "etcd", "HTTP, and gRPC's own"];
    assert_current(PAGE, "requests", &table(headings, TABLE.iter().filter_map(public_row)));
    assert_current(PAGE, "internal", &table(["needs", "calls"], TABLE.iter().filter_map(internal_row)));
}
