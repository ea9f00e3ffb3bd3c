//! `balsa kv import` and `balsa kv quota`. A second Balsa stands in for etcd; `tests/moving` imports from a real one.

use crate::support::{expect, json_lines, printed, Cluster};
use balsa::client::{Operation, Transaction};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_continues_after_a_full_quota_and_replaces_keys_only_when_asked() {
    let (from, to) = tokio::join!(Cluster::start("import-from", 1), Cluster::start("import-to", 1));
    let (source, target) = (from.client().keys(), to.client().keys());
    for first in (0..1_200).step_by(100) {
        let put =
            |number| Operation::Put { key: format!("a/{number}").into(), value: vec![b'x'; 900].into(), lease: 0 };
        source.transact(&(first..first + 100).map(put).fold(Transaction::new(), Transaction::then)).await.unwrap();
    }
    let lease = source.lease(Duration::from_secs(600)).await.unwrap();
    source.put("a/leased", "", lease.id()).await.unwrap();
    source.put("only-there", "", 0).await.unwrap();
    let endpoint = from.servers().join(",");
    let import = |more: &[&str]| {
        to.balsa(&[&["kv", "import", "--from", &endpoint, "--prefix", "a/", "-o", "json"], more].concat())
    };

    expect(&to.balsa(&["kv", "quota", "1MiB"]), 0, &[]);
    expect(&import(&[]), 1, &["raise the quota"]);
    expect(&to.balsa(&["kv", "quota", "2MiB"]), 0, &[]);
    target.put("only-here", "", 0).await.unwrap();
    expect(&import(&[]), 0, &[]);
    assert_eq!(target.get("a/leased").await.unwrap().unwrap().lease, lease.id());
    expect(&to.balsa(&["kv", "quota", "1MiB"]), 2, &["delete keys first"]);
    assert_eq!(json_lines(&to.balsa(&["status", "-o", "json"]))[0]["keys"]["quota_bytes"], 2 << 20);

    for key in ["a/", "a/7", "a/z"] {
        target.put(key, "newer", 0).await.unwrap();
    }
    expect(&import(&[]), 4, &["\"a/7\"", "--replace"]);
    let summary = &json_lines(&import(&["--replace"]))[0];
    assert_eq!(["written", "deleted", "unchanged"].map(|name| summary[name].as_u64().unwrap()), [1, 2, 1_200]);
    let [there, here] = [&from, &to].map(|cluster| printed(&cluster.balsa(&["kv", "get", "", "--prefix"])));
    assert!(here == there.replace("only-there", "only-here") && here.lines().count() == 1_202);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_never_lowers_fencing_tokens_unasked() {
    let (from, unused, used) = tokio::join!(
        Cluster::start("tokens-from", 1),
        Cluster::start("tokens-new", 1),
        Cluster::start("tokens-old", 1)
    );
    for _ in 0..20 {
        from.client().keys().put("a", "", 0).await.unwrap();
    }
    let token = async |cluster: &Cluster| cluster.client().keys().lock("l", &Default::default()).await.unwrap().token();
    let endpoint = from.servers().join(",");
    let import = ["kv", "import", "--from", &endpoint, "--prefix", "a"];
    let before = token(&from).await;
    expect(&unused.balsa(&import), 0, &[]);
    assert!(token(&unused).await > before);

    let keys = used.client().keys();
    keys.put("own", "", 0).await.unwrap();
    expect(&used.balsa(&import), 4, &["--allow-lower-revisions"]);
    assert_eq!(printed(&used.balsa(&["kv", "list"])), "own\n");
    expect(&used.balsa(&[&import[..], &["--allow-lower-revisions"]].concat()), 0, &[]);
    assert_eq!(printed(&used.balsa(&["kv", "list"])), "a\nown\n");
}
