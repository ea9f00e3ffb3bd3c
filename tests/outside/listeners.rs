//! Named listeners, with clients in two network namespaces that cannot reach each other's addresses.

use crate::support::secure::Certificates;
use crate::support::{json_lines, printed, said, wait_for, Cluster, BALSA};
use std::fs;
use std::io::Write;
use std::process::{Command, Output, Stdio};

/// A network namespace, which is deleted when this is dropped.
struct Namespace(String);

impl Namespace {
    fn new(name: &str) -> Namespace {
        let namespace = Namespace(format!("balsa-{name}-{}", std::process::id()));
        let added = Command::new("ip").args(["netns", "add", &namespace.0]).output().expect("ip is installed");
        assert!(added.status.success(), "{}", said(&added));
        namespace.must("ip link set lo up", "");
        namespace
    }

    fn run(&self, line: &str, input: &str) -> Output {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.0, "timeout", "60"]).args(line.split_whitespace());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        child.wait_with_output().unwrap()
    }

    fn must(&self, line: &str, input: &str) -> Output {
        let output = self.run(line, input);
        assert!(output.status.success(), "in {}: {line}: {}", self.0, said(&output));
        output
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = Command::new("ip").args(["netns", "delete", &self.0]).output();
    }
}

/// The clients of one listener.
struct Side {
    namespace: Namespace,
    addresses: [String; 3],
    /// Of the CA, if the listener uses TLS.
    ca: Option<String>,
}

impl Side {
    /// Links a new namespace to the nodes. Its only route leads to `network`.
    fn new(name: &str, network: &str, port: u16, ca: Option<String>, nodes: &Namespace) -> Side {
        let namespace = Namespace::new(name);
        nodes.must(&format!("ip link add {name} up type veth peer name eth0 netns {}", namespace.0), "");
        namespace.must(&format!("ip address add {network}.9/24 dev eth0"), "");
        namespace.must("ip link set eth0 up", "");
        let addresses = [1, 2, 3].map(|node| {
            nodes.must(&format!("ip address add {network}.{node}/24 dev {name}"), "");
            format!("{network}.{node}:{port}")
        });
        Side { namespace, addresses, ca }
    }

    fn tls(&self, option: &str) -> String {
        self.ca.as_ref().map(|ca| format!("{option}{ca}")).unwrap_or_default()
    }

    fn balsa(&self, node: usize, arguments: &str) -> String {
        format!("{BALSA} --servers {} {} {arguments}", self.addresses[node], self.tls("--tls-ca "))
    }

    fn kcat(&self, node: usize, arguments: &str) -> String {
        format!(
            "kcat -b {} {} {arguments}",
            self.addresses[node],
            self.tls("-X security.protocol=SSL -X ssl.ca.location=")
        )
    }

    fn url(&self, node: usize) -> String {
        format!("{}://{}", if self.ca.is_some() { "https" } else { "http" }, self.addresses[node])
    }

    fn etcdctl(&self, node: usize, arguments: &str) -> String {
        format!("etcdctl --command-timeout 30s --endpoints {} {} {arguments}", self.url(node), self.tls("--cacert "))
    }

    fn wait_until_well(&self) {
        for node in 0..3 {
            wait_for("a status without notes on listeners", || {
                let status = self.namespace.run(&self.balsa(node, "status --check"), "");
                (status.status.success() && !printed(&status).contains("listener")).then_some(())
            });
        }
    }

    /// Each client knows only `node`, and must find the leaders and the coordinator by itself.
    fn write_and_read(&self, node: usize, records: &mut Vec<String>) {
        for partition in 0..3 {
            let produce = self.kcat(node, &format!("-P -X enable.idempotence=true -t orders -p {partition}"));
            for line in [produce, self.balsa(node, &format!("append orders --partition {partition}"))] {
                records.push(format!("{:03}", records.len()));
                self.namespace.must(&line, records.last().unwrap());
            }
        }
        let group = format!("-G group{} -X auto.offset.reset=earliest -e orders", records.len());
        for line in [self.kcat(node, &group), self.balsa(node, "read orders")] {
            let mut read = Vec::from_iter(printed(&self.namespace.must(&line, "")).lines().map(String::from));
            read.sort();
            assert_eq!(read, *records, "{line}");
        }
        self.namespace.must(&self.etcdctl(node, "put key value"), "");
        let members = &json_lines(&self.namespace.must(&self.etcdctl(node, "member list -w json"), ""))[0]["members"];
        assert_eq!(
            [0, 1, 2].map(|at| members[at]["clientURLs"][0].as_str().unwrap().to_owned()),
            [0, 1, 2].map(|at| self.url(at))
        );
    }

    /// The status is merged from all nodes, so it has what the others answer to a forwarded request.
    fn sees_only_its_own_addresses(&self, node: usize, other: &Side) {
        let own = self.addresses[node].as_str();
        let follow = format!("curl -sN --max-time 2 {} {}/overview", self.tls("--cacert "), self.url(node));
        let commands = ["status -o json", "node list", "leaders", "topic describe orders -o json"];
        let lines =
            commands.map(|arguments| self.balsa(node, arguments)).into_iter().chain([self.kcat(node, "-L"), follow]);
        let answers = Vec::from_iter(lines.map(|line| printed(&self.namespace.run(&line, ""))));
        for answer in &answers {
            assert!(!answer.is_empty() && other.addresses.iter().all(|address| !answer.contains(address)), "{answer}");
        }
        assert!([0, 1, 4, 5].iter().all(|at| answers[*at].contains(own)), "{answers:?}");
    }
}

#[test]
#[ignore = "needs root, iproute2, curl, etcdctl and kcat; run: cargo test --test outside -- --ignored listeners::"]
fn clients_inside_and_outside_are_served_through_a_failover() {
    let (nodes, certificates) = (Namespace::new("nodes"), Certificates::new("listeners"));
    certificates.make(&["node", "10.97.2.1", "10.97.2.2", "10.97.2.3"]);
    let inside = Side::new("inside", "10.97.1", 7400, None, &nodes);
    let outside = Side::new("outside", "10.97.2", 7402, Some(certificates.path("ca.pem")), &nodes);
    let mut cluster = Cluster::laid_out("listeners", 3);
    let members = String::from_iter(
        (1..=3).map(|id| format!("[[nodes]]\nid = {id}\nclient = '10.97.1.{id}:7400'\npeer = '10.97.1.{id}:7401'\n")),
    );
    let [ca, certificate, key] = ["ca.pem", "10.97.2.1.pem", "10.97.2.1.key"].map(|name| certificates.file(name));
    for node in &mut cluster.nodes {
        let (id, dir) = (node.id, &node.dir);
        let config = format!(
            "node_id = {id}\ndata_dir = {dir:?}\ninsecure_beyond_loopback = true\nelection_ticks = 30\n\
             tls_ca = {ca:?}\ntls_certificate = {certificate:?}\ntls_key = {key:?}\n\
             listen = {{client = '10.97.1.{id}:7400', peer = '10.97.1.{id}:7401'}}\n\
             listeners.outside = {{listen = '10.97.2.{id}:7402', tls = 'only'}}\n{members}"
        );
        fs::write(&node.config, config).unwrap();
        node.wrapped_in = ["ip", "netns", "exec", &nodes.0].map(String::from).into();
        node.start();
    }
    outside.wait_until_well();
    let status = printed(&inside.namespace.must(&inside.balsa(0, "status"), ""));
    assert_eq!(status.matches("permissions are off").count(), 1, "{status}");
    for (side, other) in [(&inside, &outside), (&outside, &inside)] {
        assert_eq!(side.namespace.run(&other.balsa(0, "status --timeout 1s"), "").status.code(), Some(5));
    }
    let plaintext = format!("{BALSA} status --timeout 1s --servers {}", outside.addresses[0]);
    assert!(said(&outside.namespace.run(&plaintext, "")).contains("requires TLS"));

    inside.namespace.must(&inside.balsa(0, "topic create orders --partitions 3"), "");
    let mut records = Vec::new();
    for (side, other) in [(&inside, &outside), (&outside, &inside)] {
        side.write_and_read(0, &mut records);
        side.sees_only_its_own_addresses(1, other);
    }
    // Each node in turn, so that the leaders and the coordinator fail too.
    for killed in 0..3 {
        cluster.nodes[killed].kill();
        outside.write_and_read((killed + 1) % 3, &mut records);
        inside.write_and_read((killed + 2) % 3, &mut records);
        cluster.nodes[killed].start();
        outside.wait_until_well();
    }

    let config = fs::read_to_string(&cluster.nodes[2].config).unwrap();
    let without = config.lines().filter(|line| !line.starts_with("tls") && !line.starts_with("listeners"));
    fs::write(&cluster.nodes[2].config, Vec::from_iter(without).join("\n")).unwrap();
    cluster.nodes[2].stop();
    cluster.nodes[2].start();
    wait_for("the status to name the node without the listener", || {
        printed(&outside.namespace.run(&outside.balsa(0, "status"), "")).contains("listener outside").then_some(())
    });
    let brokers = printed(&outside.namespace.must(&outside.kcat(0, "-L"), ""));
    assert!(brokers.contains(" 2 brokers") && !brokers.contains("10.97.1."), "{brokers}");
    cluster.nobody_panicked();
}
