//! Real clients log in at a real identity provider, npm's `oidc-provider`, and outlive their tokens.

use crate::kafka::clients::{work_of, Running, TURNS};
use crate::page::browser::Browser;
use crate::support::secure::Secure;
use crate::support::{expect, free_ports, in_repository, printed, tools, wait_for, BALSA};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

const TOKEN_SECONDS: &str = "12";

/// A cluster and its provider, which exits when its input closes.
struct Company {
    secure: Secure,
    url: String,
    provider: Child,
    confirmations: BufReader<ChildStdout>,
}

impl Company {
    fn start(name: &str, nodes: u32) -> Company {
        let (work, port) = (tools::folder("oidc-provider"), free_ports(1).to_string());
        let lock = tools::lock(&work);
        if !work.join("package-lock.json").exists() {
            let install = ["install", "--ignore-scripts", "--no-audit", "--no-fund", "oidc-provider@8.8.1", "--prefix"];
            expect(&Command::new("npm").args(install).arg(&work).output().expect("npm starts"), 0, &[]);
        }
        drop(lock);
        let secure = Secure::start(name, nodes, "");
        let mut provider = Command::new("node")
            .args([in_repository("tests/outside/issuers/provider.mjs"), work])
            .args([&port, TOKEN_SECONDS, &format!("https://{}/", secure.cluster.nodes[0].client)])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(secure.cluster.scratch.0.join("provider.errors")).unwrap())
            .spawn()
            .expect("node starts");
        let confirmations = BufReader::new(provider.stdout.take().unwrap());
        let mut company = Company { secure, url: format!("http://localhost:{port}"), provider, confirmations };
        company.order("rotate");
        company.order("start");
        let Company { secure, url, .. } = &company;
        secure.administer("role add apps");
        secure.administer("grant role:apps read,write topic * group * keys /app/*");
        secure.administer(&format!(
            "issuer add corp --url {url} --audience balsa --role devs=apps --page-client-id page"
        ));
        company
    }

    fn order(&mut self, command: &str) {
        writeln!(self.provider.stdin.as_ref().unwrap(), "{command}").unwrap();
        assert!((&mut self.confirmations).lines().any(|line| line.unwrap() == "done"), "the provider has failed");
    }

    /// A shell in which `$BALSA` and the Kafka clients' programs use client credentials.
    fn shell(&self, script: &str) -> Command {
        let (mut shell, secure) = (Command::new("bash"), &self.secure);
        shell.args(["-c", script]).current_dir(&secure.cluster.scratch.0).stdin(Stdio::null());
        shell.envs([("BALSA", BALSA), ("BALSA_OAUTH_CLIENT_ID", "shop"), ("BALSA_OAUTH_CLIENT_SECRET", "secret")]);
        shell.envs([("LOGIN", "shop"), ("PASSWORD", "secret"), ("NODE", &secure.cluster.servers()[0])]);
        shell.envs(["TOKEN_URL", "BALSA_OAUTH_TOKEN_URL"].map(|name| (name, format!("{}/token", self.url))));
        shell.envs(["CA", "BALSA_TLS_CA"].map(|name| (name, secure.ca())));
        shell.env("BALSA_SERVERS", secure.cluster.servers().join(",")).env("SLOW", "1");
        shell
    }

    fn run(&self, name: &str, script: &str) -> Running {
        let output = self.secure.cluster.scratch.0.join(name);
        let [out, errors] = [output.clone(), output.with_extension("errors")].map(|it| File::create(it).unwrap());
        Running { child: self.shell(script).stdout(out).stderr(errors).spawn().expect("it starts"), output }
    }

    fn token(&self) -> String {
        let output = self.shell("$BALSA user token").output().unwrap();
        expect(&output, 0, &[]);
        printed(&output)
    }

    fn wait_for_expiry_of(&self, token: &str) {
        let follow = "BALSA_TOKEN=$0 timeout 90 $BALSA kv watch /app/none";
        expect(&self.shell(follow).arg(token.trim()).output().unwrap(), 9, &["token"]);
    }
}

fn wait_for_more(running: &Running) {
    let before = running.numbers().len();
    wait_for(&running.output.display().to_string(), || (running.numbers().len() > before).then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs curl, etcdctl, Go, Maven, Node and Python; run: cargo test --test outside -- --ignored"]
async fn clients_lose_no_record_while_tokens_expire_keys_rotate_nodes_die_and_the_provider_stops() {
    let _turn = TURNS.acquire().await.expect("it stays open");
    let mut company = Company::start("issuers-clients", 3);
    // Prints each number once `command` has succeeded for it.
    let each = |command: &str| {
        format!("for ((n = 0;; n++)); do until {command} >&2; do sleep 1; done; echo $n; sleep 1; done")
    };
    let read = |topic: &str| format!("exec $BALSA read {topic} --follow --from earliest");
    let curl = "curl -fsS --cacert $CA --oauth2-bearer $($BALSA user token --timeout 5s) -H \"Idempotency-Key: $n\" -d $n https://$NODE/topics/curl/records";
    let etcdctl =
        "etcdctl --cacert $CA --endpoints https://$NODE --user any:$($BALSA user token --timeout 5s) put /app/$n $n";
    let mut scripts = vec![
        ("curl", each(curl), read("curl")),
        ("balsa", format!("exec $BALSA append balsa --timeout 2m < <({} | tee -a balsa)", each("true")), read("balsa")),
        (
            "etcdctl",
            each(etcdctl),
            "exec $BALSA kv watch /app/ --prefix --revision 1 > >(grep --line-buffered -o '[0-9]*$')".into(),
        ),
    ];
    for name in ["java", "python-confluent", "go-franz"] {
        let (program, work) = (in_repository(&format!("tests/kafka/clients/{name}/run")), work_of(name));
        let (client, _lock) = (format!("exec {program:?} $BALSA_SERVERS {work:?}"), tools::lock(&work));
        expect(&company.shell(&format!("{client} produce {name} none 0")).output().unwrap(), 0, &[]);
        scripts.push((
            name,
            format!("{client} produce {name} none 100000000"),
            format!("{client} consume {name} {name}"),
        ));
    }
    let clients = Vec::from_iter(scripts.into_iter().map(|(name, produce, consume)| {
        company.secure.administer(&format!("topic create {name} --partitions 3"));
        (name, company.run(name, &produce), company.run(&format!("{name}-consumer"), &consume))
    }));
    let all_continue =
        || clients.iter().flat_map(|(_, producer, consumer)| [producer, consumer]).for_each(wait_for_more);

    all_continue();
    for (node, has_outage) in [(0, false), (1, true), (2, false)] {
        company.order("rotate");
        let token = company.token();
        if has_outage {
            company.order("stop");
        }
        company.secure.cluster.nodes[node].kill();
        company.secure.cluster.nodes[node].start();
        company.wait_for_expiry_of(&token);
        if has_outage {
            company.order("start");
        }
        all_continue();
    }
    for (name, producer, consumer) in clients {
        let acknowledged = producer.numbers();
        wait_for(&format!("{name} to consume all"), || consumer.numbers().is_superset(&acknowledged).then_some(()));
        let stored = company.secure.administer(&format!("read {name}"));
        assert_eq!(BTreeSet::from_iter(stored.lines()).len(), stored.lines().count(), "{name} has duplicates");
        println!("{name}: {} records", acknowledged.len());
    }
    company.secure.cluster.nobody_panicked();
    assert!(company.secure.cluster.nodes.iter().all(|node| !node.logged().contains("eyJ")), "a token is in a log");
}

#[test]
#[ignore = "needs chromium and Node; run: cargo test --test outside -- --ignored"]
fn the_page_signs_on_and_outlives_its_token_its_node_and_an_outage_of_the_provider() {
    let mut browser = Browser::start();
    let mut company = Company::start("issuers-page", 1);
    let page = format!("https://{}/", company.secure.cluster.nodes[0].client);
    company.secure.administer("topic create t");
    company.secure.administer("issuer alter corp --audience another");
    browser.go(&format!("{page}?code=planted&state=planted"));
    browser.shows(&["not started in this tab"]);
    browser.step("Log in with corp", &["audience is \"balsa\""]);
    for audience in ["page", "balsa"] {
        browser.value("sessionStorage.clear()");
        browser.go("about:blank");
        company.secure.administer(&format!("issuer alter corp --audience {audience}"));
        browser.go(&format!("{page}#/topics/t"));
        browser.step("Log in with corp", &["Log out corp:ann"]);
        assert_eq!(browser.value("location.href"), format!("{page}#/topics/t"));
    }
    company.secure.administer("append t first");
    browser.wait_until("!!(window.first = document.querySelector('summary'))");
    browser.activate("Append record");
    browser.fill(&[("value", "typed-early")]);
    for (command, record) in [("rotate", "after-rotation"), ("stop", "after-outage")] {
        company.order(command);
        company.wait_for_expiry_of(browser.value("sessionStorage.token").as_str().unwrap());
        if command == "stop" {
            company.secure.cluster.nodes[0].kill();
            company.secure.cluster.nodes[0].start();
            browser.shows(&["provider corp is not responding"]);
            company.order("start");
        }
        company.secure.administer(&format!("append t {record}"));
        assert_eq!(browser.shows(&[record]).matches("after-rotation").count(), 1);
        assert!(command == "stop" || browser.value("first.isConnected") == true, "the renewal has reloaded the list");
    }
    browser.step("Append", &["Appended at"]);
    browser.activate("Close");
    browser.step("Log out corp:ann", &["Log in with corp"]);
    assert_eq!(browser.value("sessionStorage.length"), 0);
    browser.had_no_fault();
}
