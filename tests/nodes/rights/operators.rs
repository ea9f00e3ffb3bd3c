//! What an operator is told about rights and secrets is what holds.

use super::caller::{base64, Caller};
use crate::support::secure::{Secure, ADMINISTRATOR, PASSWORD};
use crate::support::{expect, printed, run, Cluster};
use serde_json::json;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// What other accounts may use, at or below `path`.
fn open_to_others(path: &Path) -> Vec<PathBuf> {
    let is_open = fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 0o077 != 0);
    let below = fs::read_dir(path).into_iter().flatten().flat_map(|file| open_to_others(&file.unwrap().path()));
    below.chain(is_open.then(|| path.to_owned())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_data_directory_is_private_and_one_that_is_not_gets_a_warning() {
    let mut cluster = Cluster::start("private-data", 1).await;
    run(&cluster, "topic create t", "");
    run(&cluster, "append t", "secret");
    let node = &mut cluster.nodes[0];
    node.stop();
    assert_eq!(open_to_others(&node.dir), [] as [PathBuf; 0]);
    assert!(!node.logged().contains("chmod 700"));
    fs::set_permissions(&node.dir, Permissions::from_mode(0o755)).unwrap();
    node.start();
    node.wait_to_log("chmod 700");
    assert_eq!(open_to_others(&node.dir), [&*node.dir], "its mode is the operator's to change");
}

#[test]
fn a_password_on_standard_input_leaves_the_following_lines_to_the_command() {
    let secure = Secure::start("rights-standard-input", 1, "");
    let fed = |line: &str, rest: &str| {
        let line = format!("{line} --user {ADMINISTRATOR} --user-password-file -");
        let (servers, input) = (secure.cluster.servers().join(","), format!("{PASSWORD}\r\n{rest}"));
        expect(&secure.balsa_at(&servers, "", &line, input.as_bytes()), 0, &[]);
    };
    fed("user add bob --password-file -", &format!("{PASSWORD}\n"));
    expect(&secure.balsa_as("bob", "rights"), 0, &[]);
    secure.administer("topic create t");
    fed("append t", "a\nb\n");
    assert_eq!(printed(&secure.balsa(&["read", "t"])), "a\nb\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_right_and_a_wrong_password_are_told_as_such() {
    let secure = Secure::start("rights-told", 1, "");
    secure.add_user("ann", &[]);
    expect(&secure.balsa_as("ann", "verify"), 9, &[]);
    let administrator = Caller::administrator(&secure).await;
    let mistaken = administrator.with_authorization(&format!("Basic {}", base64(format!("{ADMINISTRATOR}:wrong"))));
    assert_eq!(mistaken.http("/metrics", None).await.0, 401);
    assert_eq!(administrator.http("/metrics", None).await.0, 200);
    administrator.call("/etcdserverpb.Auth/RoleGet", &json!({"role": "root"})).await.expect("it exists from the start");
}

#[test]
fn a_literal_name_is_not_printed_like_a_prefix_and_the_printed_words_revoke_it() {
    let secure = Secure::start("rights-literal", 1, "");
    secure.add_user("ann", &["read keys /app/*"]);
    secure.administer("kv put /app/a v");
    let denials = || {
        let rights = printed(&secure.balsa_as("ann", "rights"));
        Vec::from_iter(rights.lines().filter_map(|line| Some(line.split_once("may not ")?.1.replace('\'', ""))))
    };
    secure.administer("grant --deny --literal ann read keys /app/*");
    expect(&secure.balsa_as("ann", "kv get /app/a"), 0, &[]);
    let literal = denials().remove(0);
    secure.administer("grant --deny ann read keys /app/*");
    secure.administer(&format!("revoke --deny ann {literal}"));
    assert!(denials().len() == 1 && denials()[0] != literal);
    expect(&secure.balsa_as("ann", "kv get /app/a"), 9, &[]);

    expect(&secure.balsa(&["grant", "--deny", "ann", "read", "keys", "/app/*/secret"]), 0, &["only at the end"]);
    expect(&secure.balsa(&["grant", "--deny", "--literal", "ann", "read", "group", "*"]), 2, &["all groups"]);
    for impossible in [&["*.eu"][..], &["pay.*", "--literal"]] {
        expect(
            &secure.balsa(&[&["grant", "ann", "read", "topic"], impossible].concat()),
            2,
            &["no topic can be named"],
        );
    }
}

#[test]
fn removing_a_user_does_not_let_its_certificate_back_in() {
    let secure = Secure::start("rights-removed", 1, "");
    secure.certificates.make(&["client", "gone"]);
    secure.add_user("gone", &[]);
    for line in ["topic create t", "grant * read topic t", "role add r", "grant --deny role:r read topic t"] {
        secure.administer(line);
    }
    let [certificate, key] = ["gone.pem", "gone.key"].map(|name| secure.certificates.path(name));
    let read = || secure.balsa_as("", &format!("read t --tls-certificate {certificate} --tls-key {key}"));
    expect(&read(), 0, &[]);
    for denial in ["role assign r gone", "grant --deny gone all topic *"] {
        secure.administer(denial);
        secure.administer("user remove gone");
        expect(&read(), 9, &["removed"]);
        // Its deny rules outlast the removal.
        secure.administer("user forget gone");
        expect(&read(), 9, &["may not"]);
        secure.add_user("gone", &[]);
        secure.balsa(&["revoke", "--deny", "gone", "read", "topic", "t"]);
    }
    expect(&secure.balsa(&["role", "remove", "r"]), 0, &["may not read topic 't'"]);
}
