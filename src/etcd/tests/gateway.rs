//! The same as JSON over plain HTTP.

use super::*;
use crate::Gateway;
use axum::body::Body as HttpBody;
use balsa_access::AccessChange;
use tonic::service::Routes;

fn gateway(etcd: &Client) -> axum::Router {
    Gateway::new(etcd.entrance.clone(), etcd.routes.clone()).router()
}

async fn send(router: &axum::Router, method: &str, path: &str, text: &str) -> http::Response<HttpBody> {
    let request = http::Request::builder().method(method).uri(path).body(HttpBody::from(text.to_owned()));
    router.clone().call(request.unwrap()).await.unwrap()
}

async fn whole(router: &axum::Router, method: &str, path: &str, text: &str) -> (u16, Value) {
    let (head, body) = send(router, method, path, text).await.into_parts();
    assert_eq!(head.headers["content-type"], "application/json");
    (head.status.as_u16(), serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap())
}

#[tokio::test]
async fn answers_have_etcds_names_numbers_as_text_and_the_status_of_their_code() {
    let (_stub, etcd) = start().await;
    let router = gateway(&etcd);
    let header = json!({"cluster_id": CLUSTER.to_string(), "member_id": "1", "revision": "2", "raft_term": "1"});
    let found = json!([{"key": "YQ==", "create_revision": "2", "mod_revision": "2", "version": "1"}]);
    let error = |code: i32, text: &str| json!({"code": code, "message": text});
    for (method, path, text, status, answer) in [
        ("POST", "/v3/kv/put", r#"{"key": "YQ=="}"#, 200, json!({"header": header})),
        ("POST", "/v3beta/kv/range", r#"{"key": "YQ=="}"#, 200, json!({"header": header, "kvs": found, "count": "1"})),
        ("POST", "/v3/lease/leases", "", 200, json!({"header": header})),
        ("POST", "/v3/kv/put", "", 400, error(3, "etcdserver: key is not provided")),
        ("POST", "/v3/lease/revoke", r#"{"ID": "7"}"#, 404, error(5, "etcdserver: requested lease not found")),
        ("POST", "/v3/kv/nothing", "", 404, error(5, "Not Found")),
        ("GET", "/v3/kv/range", "", 501, error(12, "Method Not Allowed")),
        ("GET", "/version", "", 200, json!({"etcdserver": "3.7.0", "etcdcluster": "3.7.0", "storage": "3.7.0"})),
    ] {
        assert_eq!(whole(&router, method, path, text).await, (status, answer), "{method} {path}");
    }
    for malformed in ["{", r#"{"key": 7}"#, r#"{"key": "YQ=="} x"#] {
        let (status, answer) = whole(&router, "POST", "/v3/kv/put", malformed).await;
        assert_eq!((status, &answer["code"]), (400, &json!(3)), "{malformed}");
    }
}

#[tokio::test]
async fn a_stream_has_a_line_for_each_answer_and_one_for_its_error() {
    let (stub, etcd) = start().await;
    let router = gateway(&etcd);
    let watches = r#"{"create_request": {"key": "YQ=="}} {"create_request": {"key": "Yg=="}}"#;
    let body = send(&router, "POST", "/v3/watch", watches).await.into_body();
    settle().await;
    etcd.put("b", "").await;
    settle().await;
    stub.stop();
    let text = String::from_utf8(body.collect().await.unwrap().to_bytes().into()).unwrap();
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let [first, second, event, end] = &lines[..] else { panic!("{text}") };
    assert_eq!([&first["result"]["created"], &second["result"]["created"]], [&json!(true); 2]);
    assert_eq!(
        (&event["result"]["watch_id"], &event["result"]["events"][0]["kv"]["key"]),
        (&json!("1"), &json!("Yg=="))
    );
    assert_eq!(*end, json!({"error": {"code": 14, "message": "etcdserver: server stopped"}}));
}

/// As in etcd's `rpc.proto`, `v3lock.proto` and `v3election.proto`.
#[tokio::test]
async fn each_path_stands_for_its_call() {
    const PATHS: &str = "kv/range=Range kv/put=Put kv/deleterange=DeleteRange kv/txn=Txn kv/compaction=Compact watch=Watch
        lease/grant=LeaseGrant lease/revoke=LeaseRevoke lease/keepalive=LeaseKeepAlive lease/timetolive=LeaseTimeToLive
        lease/leases=LeaseLeases kv/lease/revoke=LeaseRevoke kv/lease/timetolive=LeaseTimeToLive kv/lease/leases=LeaseLeases
        cluster/member/add=MemberAdd cluster/member/remove=MemberRemove cluster/member/update=MemberUpdate
        cluster/member/list=MemberList cluster/member/promote=MemberPromote maintenance/alarm=Alarm maintenance/status=Status
        maintenance/defragment=Defragment maintenance/hash=Hash maintenance/hashkv=HashKV maintenance/snapshot=Snapshot
        maintenance/transfer-leadership=MoveLeader maintenance/downgrade=Downgrade auth/enable=AuthEnable
        auth/disable=AuthDisable auth/status=AuthStatus auth/authenticate=Authenticate auth/user/add=UserAdd
        auth/user/get=UserGet auth/user/list=UserList auth/user/delete=UserDelete auth/user/changepw=UserChangePassword
        auth/user/grant=UserGrantRole auth/user/revoke=UserRevokeRole auth/role/add=RoleAdd auth/role/get=RoleGet
        auth/role/list=RoleList auth/role/delete=RoleDelete auth/role/grant=RoleGrantPermission
        auth/role/revoke=RoleRevokePermission lock/lock=Lock lock/unlock=Unlock election/campaign=Campaign
        election/proclaim=Proclaim election/leader=Leader election/observe=Observe election/resign=Resign";
    let name_the_call =
        async |uri: http::Uri| Status::unknown(uri.path().rsplit('/').next().unwrap()).into_http::<Body>();
    let router =
        Gateway::new(Entrance::default(), Routes::from(axum::Router::new().fallback(name_the_call)).into()).router();
    for (path, call) in PATHS.split_whitespace().map(|pair| pair.split_once('=').unwrap()) {
        assert_eq!(whole(&router, "POST", &format!("/v3/{path}"), "").await.1["message"], call, "{path}");
    }
}

#[tokio::test]
async fn a_call_has_the_certificate_and_the_credentials_of_its_request_whose_connection_stays() {
    let (stub, etcd) = start().await;
    stub.administer([AccessChange::SwitchKeys(true)]).await;
    let mut router = gateway(&etcd);
    for (user, authorization, status) in [("admin", "", 200), ("ann", "", 403), ("admin", "no-token", 401)] {
        let arrival = client(Proof::Client(user.into()));
        let request =
            http::Request::post("/v3/kv/put").extension(arrival.clone()).header("authorization", authorization);
        let answer = router.call(request.body(HttpBody::from(r#"{"key": "YQ=="}"#)).unwrap()).await.unwrap();
        assert_eq!((answer.status().as_u16(), arrival.stays()), (status, true), "{user}");
    }
}

#[tokio::test]
async fn a_large_text_is_parsed_only_after_the_login_and_if_it_has_few_enough_values() {
    let (stub, etcd) = start().await;
    stub.administer([AccessChange::SwitchKeys(true)]).await;
    let mut router = gateway(&etcd);
    let with_values = |count: usize| json!({"key": "YQ==", "later": vec![0; count]}).to_string();
    for (authorization, text, status) in
        [("", with_values(99_000), 200), ("", with_values(100_000), 400), ("no-token", "x".repeat(100_000), 401)]
    {
        let arrival = client(Proof::Client("admin".into()));
        let request = http::Request::post("/v3/kv/put").extension(arrival).header("authorization", authorization);
        let answer = router.call(request.body(HttpBody::from(text)).unwrap()).await.unwrap();
        assert_eq!(answer.status().as_u16(), status);
    }
}

#[tokio::test]
async fn a_request_has_four_mebibytes_of_text_at_most_and_a_large_answer_comes_whole() {
    let (_stub, etcd) = start().await;
    etcd.put("a", &"x".repeat(900_000)).await;
    let router = gateway(&etcd);
    let padded = |len: usize| format!(r#"{{"key": "YQ=="}}{}"#, " ".repeat(len - 15));
    let (status, answer) = whole(&router, "POST", "/v3/kv/range", &padded(4 << 20)).await;
    assert_eq!((status, answer["kvs"][0]["value"].as_str().map(str::len)), (200, Some(1_200_000)));
    assert_eq!(whole(&router, "POST", "/v3/kv/range", &padded((4 << 20) + 1)).await.0, 400);
}

#[tokio::test]
async fn what_a_newer_client_adds_is_passed_over_and_a_stream_that_ends_has_no_error() {
    let (_stub, etcd) = start().await;
    etcd.grant(&[7]).await;
    let router = gateway(&etcd);
    let answer = send(&router, "POST", "/v3/lease/keepalive", r#"{"ID": "7", "later": true} {"ID": 7}"#).await;
    assert_eq!(answer.headers()["content-type"], "application/json");
    let text = answer.into_body().collect().await.unwrap().to_bytes();
    let lines = std::str::from_utf8(&text).unwrap().lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    assert_eq!(lines.map(|line| line["result"]["TTL"].clone()).collect::<Vec<_>>(), ["600", "600"]);
}

#[tokio::test]
async fn a_message_that_comes_in_pieces_is_put_together() {
    let in_pieces = async || {
        // An answer of `Unlock` with the revision 7.
        let bytes = b"\0\0\0\0\x04\x0a\x02\x18\x07".chunks(2);
        HttpBody::from_stream(stream::iter(bytes).map(Ok::<_, Infallible>))
    };
    let router =
        Gateway::new(Entrance::default(), Routes::from(axum::Router::new().fallback(in_pieces)).into()).router();
    assert_eq!(whole(&router, "POST", "/v3/lock/unlock", "").await, (200, json!({"header": {"revision": "7"}})));
}
