//! Every request of every protocol, held against the table of rights.
//!
//! Each is sent as nobody, as a user without any right, as one with all rights but a needed one, as one with the needed ones
//! alone, and as an administrator: to the node that answers it, and to one that has to pass it on.

use super::caller::Caller;
use super::cases::{self, Case, Outcome, GROUP, TOPIC};
use super::rows::{right, user};
use crate::support::admit_heavy;
use crate::support::secure::{Secure, ADMINISTRATOR};
use balsa::access::AccessChange;
use balsa::server::service::table::{row_of, TABLE};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

const WITHOUT_RIGHTS: &str = "no-rights";
/// All rights but the two on the cluster that stand in for one on a topic.
const ALL_RIGHTS: &[&str] = &[
    "all topic *",
    "all group *",
    "all subject *",
    "all transactional-id *",
    "read keys *",
    "write keys *",
    "alter cluster",
    "describe cluster",
    "alter-configs cluster",
];

fn holder(needs: &[&str]) -> String {
    format!("has {}", needs.join(", "))
}

fn lacker(need: &str) -> String {
    format!("lacks {need}")
}

/// The users that these cases are sent as.
fn users(cases: &[Case]) -> Vec<AccessChange> {
    let mut rights: BTreeMap<String, Vec<(&str, bool)>> = [(WITHOUT_RIGHTS.to_owned(), Vec::new())].into();
    for Case { needs, .. } in cases {
        rights.insert(holder(needs), needs.iter().map(|need| (*need, false)).collect());
        for need in *needs {
            rights.insert(lacker(need), ALL_RIGHTS.iter().map(|one| (*one, false)).chain([(*need, true)]).collect());
        }
    }
    let changes = rights.iter().flat_map(|(name, rights)| {
        let grants = rights.iter().map(|(words, denies)| AccessChange::Grant(right(name, words, *denies)));
        user(name).into_iter().chain(grants)
    });
    changes.collect()
}

/// The node that leads what a case is about, and the one that has no replica of it.
async fn near_and_far(administrator: &Caller, case: &Case) -> [usize; 2] {
    let home = match case.needs.iter().any(|need| need.contains("group")) {
        _ if case.request.name.starts_with("/etcd") || case.request.name.starts_with("/v3") => ":keys",
        true => ":consumers",
        false => TOPIC,
    };
    let status = administrator.call("/balsa.v1.Cluster/Status", &json!({})).await.expect("a status");
    let partition = status["partitions"].as_array().unwrap().iter().find(|one| one["topic"] == home).expect(home);
    let replicas = partition["replicas"].as_array().expect("replicas");
    let far = (1..=4).find(|node| !replicas.contains(&json!(node))).expect("three of four nodes have it");
    let near = partition["leader"]["node"].as_u64().or(replicas[0].as_u64()).expect("a node");
    [near as usize - 1, far - 1]
}

/// Sends a case as each of its callers, and returns what went otherwise than the table says.
async fn try_out(case: &Case, at: &Caller, administrator: &Caller) -> Vec<String> {
    let is_open = row_of(case.request.name).expect("it has a row").gate.is_none() && !case.needs_a_name;
    let refused = || if case.shows.is_some() && case.is_list { Outcome::Hidden } else { Outcome::Denied };
    let mut callers = vec![(String::new(), if is_open { Outcome::Served } else { Outcome::Unauthenticated })];
    callers.extend((!case.needs.is_empty()).then(|| (WITHOUT_RIGHTS.to_owned(), refused())));
    callers.extend(case.needs.iter().map(|need| (lacker(need), refused())));
    callers.extend([holder(case.needs), ADMINISTRATOR.to_owned()].map(|name| (name, Outcome::Served)));
    let (mut faults, mut is_prepared) = (Vec::new(), false);
    for (name, expected) in callers {
        // Those who are refused come first: the next one succeeds only if they have changed nothing.
        for request in case.before.iter().filter(|_| !is_prepared) {
            request.send(administrator).await;
        }
        let (outcome, text) = case.request.send(&at.as_user(&name)).await;
        let outcome = match outcome {
            Outcome::Served if case.shows.as_ref().is_some_and(|shown| !text.contains(shown)) => Outcome::Hidden,
            Outcome::Failed if case.or_fails.is_some_and(|failure| text.contains(failure)) => Outcome::Served,
            other => other,
        };
        let tells = expected != Outcome::Served && case.shows.as_ref().is_some_and(|shown| text.contains(shown));
        if outcome != expected || tells {
            faults.push(format!("{} as {name:?}: {outcome:?}, not {expected:?}: {text:.400}", case.request));
        }
        is_prepared = expected != Outcome::Served;
        for request in case.after.iter().filter(|_| !is_prepared) {
            request.send(administrator).await;
        }
    }
    faults
}

/// The same for each of some cases, near and far. `nodes` has the administrator at each node.
async fn try_all(cases: Vec<&Case>, nodes: &[Caller]) -> Vec<String> {
    let mut faults = Vec::new();
    for case in cases {
        for (node, which) in near_and_far(&nodes[0], case).await.into_iter().zip(["near", "far"]) {
            let found = try_out(case, &nodes[node], &nodes[0]).await;
            faults.extend(found.into_iter().map(|fault| format!("{which}: {fault}")));
        }
    }
    faults
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is slow; run: cargo test --test nodes -- --ignored rights::table::"]
async fn every_request_needs_what_the_table_says_also_where_it_is_passed_on() {
    let _heavy = admit_heavy();
    let secure = Secure::start("rights-table", 4, "one_address = true");
    let (cases, administrator) = (cases::all(), Caller::administrator(&secure).await);
    administrator.change(&users(&cases)).await;
    cases::make_things(&administrator).await;
    let mut nodes = Vec::new();
    for node in 0..4 {
        let caller = Caller::at(&secure, node, ADMINISTRATOR).await;
        // A connection lasts once it has had a name.
        caller.call("/balsa.v1.Topics/Defaults", &json!({})).await.expect("it serves");
        nodes.push(caller);
    }
    let (lanes, opens_keys) = (cases::lanes(), |case: &&Case| case.request.name.ends_with("AuthDisable"));
    let side_by_side = lanes.iter().map(|lane| try_all(lane.iter().filter(|case| !opens_keys(case)).collect(), &nodes));
    let mut faults = futures::future::join_all(side_by_side).await.concat();
    faults.extend(try_all(cases.iter().filter(opens_keys).collect(), &nodes).await);
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    for path in ["/metrics", "/readyz?verbose", "/health"] {
        let (_, text) = administrator.as_user("").http(path, None).await;
        assert!(![TOPIC, GROUP, WITHOUT_RIGHTS].iter().any(|name| text.contains(name)), "{path}: {text}");
    }
    for (user, sees) in
        [(WITHOUT_RIGHTS, [false; 2]), ("has describe cluster", [true, false]), (ADMINISTRATOR, [true; 2])]
    {
        let mut text = String::new();
        for node in &nodes {
            text += &node.as_user(user).http("/metrics", None).await.1;
        }
        assert_eq!([TOPIC, GROUP].map(|name| text.contains(name)), sees, "the metrics of all nodes, as {user}");
        assert!(text.contains("balsa_consumer_lag_records{group=\"(others)\""), "sums are for everybody");
    }
    secure.cluster.nobody_panicked();
}

#[test]
fn every_request_of_the_table_has_a_case_that_needs_what_its_row_says() {
    let cases = cases::all();
    let sent: BTreeSet<&str> = cases.iter().map(|case| case.request.name).collect();
    let listed: Vec<&str> = TABLE.iter().flat_map(|row| row.requests).copied().collect();
    assert_eq!(listed.iter().copied().collect::<BTreeSet<_>>(), sent);
    assert_eq!(listed.len(), sent.len(), "a request stands in two rows");
    for case in &cases {
        let row = row_of(case.request.name).expect("it has a row");
        for word in case.needs.iter().flat_map(|need| need.split(' ').take(2)) {
            let said = row.needs.contains(word.trim_end_matches('s'));
            assert!(said, "{} needs {:?}, and its row says {:?}", case.request, case.needs, row.needs);
        }
    }
}
