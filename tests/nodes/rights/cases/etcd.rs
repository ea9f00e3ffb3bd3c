//! The calls of etcd's API, each by gRPC and as JSON.

use super::balsa_v1::change_access;
use super::{grpc, outcome_of, Case, Request, KEY, LEASE, SECRET};
use crate::rights::caller::base64;
use crate::support::secure::{ADMINISTRATOR, PASSWORD};
use serde_json::{json, Value};
use tonic::{Code, Status};

const READ: &[&str] = &["read keys /app/key"];
const WRITE: &[&str] = &["write keys /app/key"];
const BOTH: &[&str] = &["read keys /app/key", "write keys /app/key"];
const QUEUE: &[&str] = &["read keys /queue/*", "write keys /queue/*"];
const DESCRIBE_CLUSTER: &[&str] = &["describe cluster"];
const ALTER_CLUSTER: &[&str] = &["alter cluster"];

pub fn grant_lease() -> Request {
    grpc("/etcdserverpb.Lease/LeaseGrant", json!({"ID": LEASE, "TTL": 3_600}))
}

pub fn put_key() -> Request {
    grpc("/etcdserverpb.KV/Put", json!({"key": base64(KEY), "value": base64(SECRET), "lease": LEASE}))
}

/// A case by gRPC, and the same at the gateway's path.
fn both(call: &'static str, path: &'static str, message: Value, case: impl Fn(Request) -> Case) -> Vec<Case> {
    let by_grpc = grpc(call, message.clone());
    let as_json = Request::new(call, format!("at /v3/{path} {message}"), move |caller| {
        let message = message.clone();
        async move {
            let (status, line) = caller.http(&format!("/v3/{path}"), Some(&message)).await;
            let answer: Value = serde_json::from_str(line.lines().next().unwrap_or_default()).expect("JSON");
            let failure = if status == 200 { answer.get("error") } else { Some(&answer) };
            outcome_of(match failure {
                Some(it) => {
                    Err(Status::new(Code::from(it["code"].as_i64().unwrap() as i32), it["message"].to_string()))
                }
                None => Ok(answer.get("result").unwrap_or(&answer).clone()),
            })
        }
    });
    vec![case(by_grpc), case(as_json)]
}

pub fn lanes() -> [Vec<Case>; 3] {
    [[keys(), leases(), queues(), maintenance()].concat().concat(), users().concat(), roles().concat()]
}

fn keys() -> Vec<Vec<Case>> {
    let (key, secret) = (json!({"key": base64(KEY)}), base64(SECRET));
    let previous = json!({"key": base64(KEY), "prev_kv": true});
    let restores = |case: Case| case.after(&put_key());
    let txn = |message, case: &dyn Fn(Request) -> Case| both("/etcdserverpb.KV/Txn", "kv/txn", message, case);
    vec![
        both("/etcdserverpb.KV/Range", "kv/range", key.clone(), |it| it.needs(READ).shows(&secret)),
        vec![grpc("/etcdserverpb.KV/RangeStream", key.clone()).needs(READ).shows(&secret)],
        both("/etcdserverpb.KV/Put", "kv/put", key.clone(), |it| restores(it.needs(WRITE))),
        both("/etcdserverpb.KV/Put", "kv/put", previous.clone(), |it| restores(it.needs(BOTH).shows(&secret))),
        both("/etcdserverpb.KV/DeleteRange", "kv/deleterange", key.clone(), |it| restores(it.needs(WRITE))),
        both("/etcdserverpb.KV/DeleteRange", "kv/deleterange", previous, |it| restores(it.needs(BOTH).shows(&secret))),
        txn(json!({"compare": [key]}), &|it| it.needs(READ)),
        txn(json!({"success": [{"request_txn": {"failure": [{"request_range": key}]}}]}), &|it| it.needs(READ)),
        both("/etcdserverpb.KV/Compact", "kv/compaction", json!({"revision": 1}), |it| {
            it.needs(&["write keys *"]).or_fails("has been compacted")
        }),
        both("/etcdserverpb.Watch/Watch", "watch", json!({"create_request": key}), |it| it.needs(READ)),
    ]
}

fn leases() -> Vec<Vec<Case>> {
    let (lease, other) = (json!({"ID": LEASE}), json!({"key": base64("/other"), "lease": LEASE}));
    let delete_other = grpc("/etcdserverpb.KV/DeleteRange", json!({"key": base64("/other")}));
    let with_keys = json!({"ID": LEASE, "keys": true});
    vec![
        both("/etcdserverpb.KV/Put", "kv/put", other, |it| {
            it.needs(&["write keys /other", "write keys /app/key"]).after(&delete_other)
        }),
        both("/etcdserverpb.Lease/LeaseGrant", "lease/grant", json!({"TTL": 5}), |it| it.needs(&["write keys *"])),
        both("/etcdserverpb.Lease/LeaseRevoke", "lease/revoke", lease.clone(), |it| {
            it.needs(WRITE).after(&grant_lease()).after(&put_key())
        }),
        both("/etcdserverpb.Lease/LeaseKeepAlive", "lease/keepalive", lease.clone(), |it| {
            it.needs(WRITE).shows("3600")
        }),
        both("/etcdserverpb.Lease/LeaseTimeToLive", "lease/timetolive", lease, |it| it.needs(&[])),
        both("/etcdserverpb.Lease/LeaseTimeToLive", "lease/timetolive", with_keys, |it| {
            it.needs(READ).shows(base64(KEY))
        }),
        both("/etcdserverpb.Lease/LeaseLeases", "lease/leases", json!({}), |it| {
            it.needs(READ).shows(format!("\"{LEASE}\""))
        }),
    ]
}

fn queues() -> Vec<Vec<Case>> {
    let (name, place) = (json!({"name": base64("/queue")}), base64("/queue/1"));
    let all = json!({"key": base64("/queue/"), "range_end": base64("/queue0")});
    let clear = grpc("/etcdserverpb.KV/DeleteRange", all);
    let lead = grpc("/etcdserverpb.KV/Put", json!({"key": place, "value": base64(SECRET)}));
    let looks = |it: Request| it.needs(&["read keys /queue/*"]).shows(base64(SECRET)).before(&lead).after(&clear);
    let leader = json!({"leader": {"name": base64("/queue"), "key": place, "rev": 1}});
    vec![
        both("/v3lockpb.Lock/Lock", "lock/lock", name.clone(), |it| it.needs(QUEUE).after(&clear)),
        both("/v3lockpb.Lock/Unlock", "lock/unlock", json!({"key": place}), |it| it.needs(&["write keys /queue/1"])),
        both("/v3electionpb.Election/Campaign", "election/campaign", name.clone(), |it| it.needs(QUEUE).after(&clear)),
        both("/v3electionpb.Election/Leader", "election/leader", name.clone(), looks),
        both("/v3electionpb.Election/Observe", "election/observe", name, looks),
        both("/v3electionpb.Election/Proclaim", "election/proclaim", leader.clone(), |it| {
            it.needs(QUEUE).or_fails("not leader")
        }),
        both("/v3electionpb.Election/Resign", "election/resign", leader, |it| it.needs(QUEUE)),
    ]
}

fn maintenance() -> Vec<Vec<Case>> {
    let needs = |call, path, needs| both(call, path, json!({}), |it| it.needs(needs));
    let not_served = |call, path| both(call, path, json!({}), |it| it.needs(&[]).or_fails("Unimplemented"));
    vec![
        needs("/etcdserverpb.Cluster/MemberList", "cluster/member/list", &[]),
        not_served("/etcdserverpb.Cluster/MemberAdd", "cluster/member/add"),
        not_served("/etcdserverpb.Cluster/MemberRemove", "cluster/member/remove"),
        not_served("/etcdserverpb.Cluster/MemberUpdate", "cluster/member/update"),
        not_served("/etcdserverpb.Cluster/MemberPromote", "cluster/member/promote"),
        not_served("/etcdserverpb.Maintenance/Downgrade", "maintenance/downgrade"),
        needs("/etcdserverpb.Maintenance/Status", "maintenance/status", &[]),
        needs("/etcdserverpb.Maintenance/Alarm", "maintenance/alarm", &[]),
        needs("/etcdserverpb.Maintenance/Hash", "maintenance/hash", &["read keys *"]),
        needs("/etcdserverpb.Maintenance/HashKV", "maintenance/hashkv", &["read keys *"]),
        needs("/etcdserverpb.Maintenance/Snapshot", "maintenance/snapshot", &["read keys *"]),
        needs("/etcdserverpb.Maintenance/Defragment", "maintenance/defragment", &["write keys *"]),
        both("/etcdserverpb.Maintenance/MoveLeader", "maintenance/transfer-leadership", json!({"targetID": 9}), |it| {
            it.needs(ALTER_CLUSTER).or_fails("leader")
        }),
    ]
}

fn users() -> Vec<Vec<Case>> {
    let (add, remove) = (change_access(json!([{"add_user": "ann"}])), change_access(json!([{"remove_user": "ann"}])));
    let assign = change_access(json!([{"assign": {"user": "ann", "role": "root"}}]));
    let (ann, login) = (json!({"name": "ann"}), json!({"name": ADMINISTRATOR, "password": PASSWORD}));
    let of_ann = |it: Request| it.needs(ALTER_CLUSTER).before(&add);
    vec![
        both("/etcdserverpb.Auth/AuthStatus", "auth/status", json!({}), |it| it.needs(&[]).shows("enabled")),
        both("/etcdserverpb.Auth/Authenticate", "auth/authenticate", login, |it| it.needs(&[]).shows("token")),
        both("/etcdserverpb.Auth/AuthEnable", "auth/enable", json!({}), |it| it.needs(ALTER_CLUSTER)),
        both("/etcdserverpb.Auth/AuthDisable", "auth/disable", json!({}), |it| {
            it.needs(ALTER_CLUSTER).after(&change_access(json!([{"switch_keys": true}])))
        }),
        both("/etcdserverpb.Auth/UserAdd", "auth/user/add", ann.clone(), |it| it.needs(ALTER_CLUSTER).after(&remove)),
        both("/etcdserverpb.Auth/UserDelete", "auth/user/delete", ann, of_ann),
        both(
            "/etcdserverpb.Auth/UserChangePassword",
            "auth/user/changepw",
            json!({"name": "ann", "password": "x"}),
            of_ann,
        ),
        both("/etcdserverpb.Auth/UserGrantRole", "auth/user/grant", json!({"user": "ann", "role": "root"}), of_ann),
        both("/etcdserverpb.Auth/UserRevokeRole", "auth/user/revoke", json!({"name": "ann", "role": "root"}), |it| {
            it.needs(ALTER_CLUSTER).before(&assign)
        }),
        both("/etcdserverpb.Auth/UserGet", "auth/user/get", json!({"name": ADMINISTRATOR}), |it| {
            it.needs(DESCRIBE_CLUSTER).shows("root")
        }),
        both("/etcdserverpb.Auth/UserList", "auth/user/list", json!({}), |it| it.needs(DESCRIBE_CLUSTER).shows("ann")),
    ]
}

fn roles() -> Vec<Vec<Case>> {
    let (add, remove) = (change_access(json!([{"add_role": "apps"}])), change_access(json!([{"remove_role": "apps"}])));
    let (apps, key) = (json!({"role": "apps"}), base64(KEY));
    let permission = json!({"name": "apps", "perm": {"key": key}});
    let grant = grpc("/etcdserverpb.Auth/RoleGrantPermission", permission.clone());
    let of_apps = |it: Request| it.needs(ALTER_CLUSTER).before(&add);
    vec![
        both("/etcdserverpb.Auth/RoleAdd", "auth/role/add", json!({"name": "apps"}), |it| {
            it.needs(ALTER_CLUSTER).after(&remove)
        }),
        both("/etcdserverpb.Auth/RoleDelete", "auth/role/delete", apps.clone(), of_apps),
        both("/etcdserverpb.Auth/RoleGrantPermission", "auth/role/grant", permission, of_apps),
        both("/etcdserverpb.Auth/RoleGet", "auth/role/get", apps, |it| it.needs(DESCRIBE_CLUSTER).shows(&key)),
        both("/etcdserverpb.Auth/RoleList", "auth/role/list", json!({}), |it| it.needs(DESCRIBE_CLUSTER).shows("apps")),
        both(
            "/etcdserverpb.Auth/RoleRevokePermission",
            "auth/role/revoke",
            json!({"role": "apps", "key": key}),
            |it| it.needs(ALTER_CLUSTER).before(&grant),
        ),
    ]
}
