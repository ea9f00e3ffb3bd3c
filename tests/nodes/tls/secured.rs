//! A cluster that takes TLS alone and has rights on: `balsa up --secure`, who gets in, and nodes that come and go.

use crate::support::numbers::Numbers;
use crate::support::secure::{Certificates, Secure};
use crate::support::{
    admit, balsa_with, expect, free_ports, journal_files, json_lines, printed, said, send_signal, wait_for,
};
use crate::support::{Scratch, Signal, BALSA};
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};

/// A `balsa up` that runs. Its nodes end when they miss it.
struct Up(Child);

impl Up {
    /// With what it has printed once its nodes serve.
    fn start(scratch: &Scratch, arguments: &[&str]) -> (Up, String) {
        let out = scratch.0.join("up.out");
        let mut command = Command::new(BALSA);
        command.arg("up").args(arguments).stdin(Stdio::null()).stdout(File::create(&out).expect("a file"));
        let up = Up(command.spawn().expect("it runs"));
        let told =
            wait_for("the cluster", || fs::read_to_string(&out).ok().filter(|told| told.contains("Ctrl-C stops")));
        (up, told)
    }

    fn stop(mut self) {
        send_signal(self.0.id(), Signal::Interrupt);
        assert!(wait_for("its end", || self.0.try_wait().expect("its state")).success());
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn up_makes_a_secure_cluster_and_a_second_up_goes_on_securely() {
    let _admission = admit(3);
    let (scratch, port) = (Scratch::new("tls-up"), free_ports(30).to_string());
    let (dir, server) = (scratch.0.join("data").display().to_string(), format!("127.0.0.1:{port}"));
    let (credentials, ca) = (format!("{dir}/credentials.toml"), format!("{dir}/ca.pem"));
    let balsa = |arguments: &[&str]| {
        let mut command = Command::new(BALSA);
        command.args(arguments).env_remove("BALSA_SERVERS").env("BALSA_CREDENTIALS", &credentials);
        command.output().expect("it runs")
    };
    let strangers_are_refused = || {
        expect(&balsa_with(&server, &["topic", "list"], b""), 1, &["requires TLS"]);
        expect(&balsa_with(&server, &["topic", "list", "--tls-ca", &ca], b""), 9, &[]);
    };

    let (up, told) = Up::start(&scratch, &["--secure", "--dir", &dir, "--port", &port]);
    assert!(told.contains(&format!("export BALSA_CREDENTIALS={credentials}")), "{told}");
    for secret in [credentials.clone(), format!("{dir}/ca.key"), format!("{dir}/127.0.0.1.key")] {
        assert_eq!(fs::metadata(&secret).expect("it is there").permissions().mode() & 0o077, 0, "{secret}");
    }
    strangers_are_refused();
    expect(&balsa(&["topic", "create", "orders"]), 0, &[]);
    expect(&balsa(&["append", "orders", "first"]), 0, &[]);
    expect(&balsa(&["certificate", "client", "billing"]), 0, &[]);
    let (certificate, key) = (format!("{dir}/billing.pem"), format!("{dir}/billing.key"));
    let read_as_billing = ["read", "orders", "--tls-certificate", &certificate, "--tls-key", &key];
    expect(&balsa(&read_as_billing), 9, &["billing"]);
    expect(&balsa(&["grant", "billing", "read", "topic", "orders"]), 0, &[]);
    expect(&balsa(&["bench", "append", "--duration", "200ms", "--warmup", "50ms"]), 0, &[]);
    expect(&balsa(&["bench", "read"]), 0, &[]);
    up.stop();

    let (up, told) = Up::start(&scratch, &["--dir", &dir]);
    assert!(told.contains("export BALSA_CREDENTIALS="), "{told}");
    strangers_are_refused();
    let read = balsa(&read_as_billing);
    assert_eq!(printed(&read), "first\n", "{}", said(&read));
    up.stop();

    let plain = scratch.0.join("plain").display().to_string();
    Up::start(&scratch, &["--dir", &plain, "--port", &port, "--nodes", "1"]).0.stop();
    expect(&balsa(&["up", "--secure", "--dir", &plain]), 2, &["was created without --secure"]);
}

#[test]
fn a_nodes_key_makes_an_administrator_and_no_other_key_does() {
    let (mut secure, of_clients) = (Secure::start("tls-key", 1, ""), Certificates::new("tls-key-clients"));
    // The clients' authority issues a certificate that says that it is a node's.
    let settings = secure.certificates.settings_of_both("only", "only");
    let [ours, theirs] =
        [&secure.certificates, &of_clients].map(|of| format!("tls_clients_ca = {:?}", of.file("ca.pem")));
    secure.cluster.nodes[0].stop();
    secure.cluster.nodes[0].set_tls(&settings.replace(&ours, &theirs)).start();
    secure.wait_until_up();

    let ca = secure.certificates.path("ca.pem");
    let with_key_of = |of: &Certificates, arguments: &[&str]| {
        let (certificate, key) = (of.path("127.0.0.1.pem"), of.path("127.0.0.1.key"));
        let files = ["--tls-ca", &ca, "--tls-certificate", &certificate, "--tls-key", &key];
        secure.cluster.balsa_fed(&[arguments, &files].concat(), b"new-secret\n")
    };
    let add = ["user", "add", "rescuer", "--role", "root", "--password-file", "-"];
    expect(&with_key_of(&of_clients, &add), 9, &[]);
    expect(&with_key_of(&secure.certificates, &["topic", "create", "orders"]), 9, &[]);
    expect(&with_key_of(&secure.certificates, &add), 0, &[]);
    let create = ["topic", "create", "orders", "--tls-ca", &ca, "--user", "rescuer", "--user-password-file", "-"];
    expect(&secure.cluster.balsa_fed(&create, b"new-secret\n"), 0, &[]);
    secure.cluster.nodes[0].wait_to_log("(a node's key)");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_join_are_replaced_and_begin_anew_while_rights_are_on() {
    let mut secure = Secure::start("tls-members", 3, "");
    expect(&secure.balsa(&["topic", "create", "numbers", "--partitions", "2"]), 0, &[]);
    let numbers = Numbers::start_by(|options| secure.client(options), "numbers", 2);
    numbers.go_on().await;

    secure.cluster.nodes[1].kill();
    fs::remove_dir_all(&secure.cluster.nodes[1].dir).expect("removed");
    wait_for("it to be given up", || secure.balsa(&["node", "replace", "2"]).status.success().then_some(()));
    secure.cluster.nodes[1].start();
    secure.wait_until_up();
    numbers.go_on().await;

    secure.cluster.nodes[2].stop();
    fs::remove_file(journal_files(&secure.cluster.nodes[2].dir).pop().expect("a file").0).expect("removed");
    secure.cluster.nodes[2].start();
    secure.cluster.nodes[2].wait_to_log("it rejoins as an empty node");
    secure.wait_until_up();

    let joining = secure.cluster.lay_out_joining(4);
    let (_, said) = joining.refuses_to_start();
    assert!(said.contains("requires TLS"), "{said}");
    for mode in ["off", "also"] {
        let (_, said) = joining.set_tls(&secure.certificates.settings_of_both("only", mode)).refuses_to_start();
        assert!(said.contains("permissions are enabled: the node needs tls_nodes = \"only\""), "{said}");
    }
    let [client, peer, dir] = [joining.client.to_string(), joining.peer.to_string(), joining.dir.display().to_string()];
    let config = printed(&secure.balsa(&["node", "add", "--client", &client, "--peer", &peer, "--data-dir", &dir]));
    let joining = &mut secure.cluster.nodes[3];
    joining.config = secure.certificates.file("node4.toml");
    fs::write(&joining.config, config).expect("written");
    joining.start();
    secure.wait_until_up();
    assert_eq!(json_lines(&secure.balsa(&["node", "list", "-o", "json"])).len(), 4);
    // All have registered in their new incarnations, or this would be refused.
    secure.switch_rights_on();
    numbers.go_on().await;
    numbers.end_by(|arguments| secure.balsa(arguments)).await;
    secure.cluster.nobody_panicked();
}
