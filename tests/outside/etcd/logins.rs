//! `etcdctl`, `curl`, Python's gRPC and Patroni come as users, as their documentation shows it.

use crate::support::secure::{Secure, PASSWORD};
use crate::support::{free_ports, in_repository, printed, said, tools};
use std::process::{Command, Output};

/// By default `etcdctl` has two seconds to log in, which a busy machine does not keep.
const PATIENCE: [(&str, &str); 2] = [("ETCDCTL_DIAL_TIMEOUT", "30s"), ("ETCDCTL_COMMAND_TIMEOUT", "30s")];

/// What a program printed, or else what it said.
fn outcome(output: &Output) -> Result<String, String> {
    output.status.success().then(|| printed(output)).ok_or_else(|| said(output))
}

/// The options with which `etcdctl` and `curl` show a new certificate of this name.
fn certificate_of(secure: &Secure, name: &str) -> String {
    secure.certificates.make(&["client", name]);
    let [certificate, key] = ["pem", "key"].map(|kind| secure.certificates.path(&format!("{name}.{kind}")));
    format!("--cert {certificate} --key {key}")
}

#[test]
#[ignore = "needs etcdctl, and Go to build a newer one; run: cargo test --test outside -- --ignored"]
fn etcdctl_makes_users_and_roles_and_switches_the_rights_on_keys() {
    for (number, program) in super::by_hand::each().into_iter().enumerate() {
        let secure = Secure::start(&format!("etcd-users-{number}"), 3, "");
        secure.administer("rights off");
        let endpoints: Vec<String> = secure.cluster.servers().iter().map(|one| format!("https://{one}")).collect();
        let etcdctl = |line: &str| {
            let mut command = Command::new(&program);
            command.args(["--endpoints", &endpoints.join(","), "--cacert", &secure.ca()]).args(line.split(' '));
            outcome(&command.envs(PATIENCE).output().expect("it runs"))
        };
        let prints = |line: &str| etcdctl(line).unwrap_or_else(|words| panic!("{line}: {words}"));
        let fails = |line: &str, why: &str| {
            assert!(etcdctl(line).expect_err(line).contains(why), "{line}: {:?}", etcdctl(line))
        };
        for line in [
            "user add root:secret",
            "role add root",
            "user grant-role root root",
            "user add ann:hers",
            "user add app --no-password",
            "role add apps",
            "role grant-permission apps --prefix readwrite /app/",
            "user grant-role ann apps",
            "user grant-role app apps",
            "auth enable",
        ] {
            prints(line);
        }
        assert!(secure.administer("rights").starts_with("access control is on for keys only"));
        fails("get /app/a", "user name is empty");
        fails("--user ann:wrong get /app/a", "invalid user ID or password");
        for who in ["--user ann:hers".to_owned(), certificate_of(&secure, "app")] {
            assert_eq!(prints(&format!("{who} put /app/a 1")), "OK\n");
            assert_eq!(prints(&format!("{who} get --prefix /app/")), "/app/a\n1\n");
            prints(&format!("{who} lock /app/lock true"));
            fails(&format!("{who} get --from-key /app/"), "permission denied");
            fails(&format!("{who} user list"), "permission denied");
        }
        assert_eq!(prints("--user root:secret user list"), "admin\nann\napp\nroot\n");
        assert!(prints("--user ann:hers role get apps").contains("[/app/, /app0) (prefix /app/)"));
        prints("--user root:secret user revoke-role ann apps");
        fails("--user ann:hers get /app/a", "permission denied");
        prints("--user root:secret auth disable");
        assert_eq!(prints("get /app/a"), "/app/a\n1\n");
        secure.cluster.nobody_panicked();
    }
}

#[test]
#[ignore = "needs curl; run: cargo test --test outside -- --ignored"]
fn curl_comes_with_a_password_a_token_or_a_certificate() {
    let secure = Secure::start("etcd-curl", 1, "");
    secure.add_user("ann", &["write keys foo"]);
    let curl = |path: &str, json: &str, options: &[&str]| {
        let url = format!("https://{}/v3/{path}", secure.cluster.servers()[0]);
        let output =
            Command::new("curl").args(["-sS", "--cacert", &secure.ca(), &url, "-d", json]).args(options).output();
        outcome(&output.expect("curl starts")).expect("an answer")
    };
    let login = curl("auth/authenticate", &format!(r#"{{"name":"ann","password":"{PASSWORD}"}}"#), &[]);
    let login: serde_json::Value = serde_json::from_str(&login).expect("JSON");
    let (token, certificate) =
        (format!("Authorization: {}", login["token"].as_str().unwrap()), certificate_of(&secure, "ann"));
    let password = format!("ann:{PASSWORD}");
    for who in [vec!["--user", &password], vec!["--http1.1", "-H", &token], certificate.split(' ').collect()] {
        assert!(curl("kv/put", r#"{"key":"Zm9v"}"#, &who).contains("revision"), "{who:?}");
        assert!(curl("kv/range", r#"{"key":"Zm9v"}"#, &who).contains("permission denied"), "{who:?}");
    }
    assert!(curl("kv/put", r#"{"key":"Zm9v"}"#, &[]).contains("user name is empty"));
}

#[test]
#[ignore = "needs Python and PostgreSQL; run: cargo test --test outside -- --ignored"]
fn pythons_grpc_and_patroni_come_with_certificates_and_with_passwords() {
    let secure = Secure::start("etcd-logins", 3, "");
    secure.administer("topic create orders");
    secure.add_user("ann", &[]);
    secure.certificates.make(&["client", "app"]);
    for user in ["ann", "app"] {
        secure.administer(&format!("grant {user} read,write keys /service/* topic orders"));
    }
    for client in ["clients/python-grpc", "patroni"] {
        let work = tools::folder(&format!("etcd-{client}"));
        let _lock = tools::lock(&work);
        let mut command = Command::new(in_repository(&format!("tests/etcd/{client}/run")));
        command.arg(secure.cluster.servers().join(",")).arg(work).env("PORTS", free_ports(10).to_string());
        command.envs(
            [("CA", "ca.pem"), ("CERTIFICATE", "app.pem"), ("KEY", "app.key")]
                .map(|(name, file)| (name, secure.certificates.path(file))),
        );
        let output = command.envs([("LOGIN", "ann"), ("PASSWORD", PASSWORD)]).output().expect("it starts");
        assert!(
            outcome(&output).is_ok_and(|printed| printed.ends_with("ok\n")),
            "{client}: {}{}",
            printed(&output),
            said(&output)
        );
    }
    secure.cluster.nobody_panicked();
}
