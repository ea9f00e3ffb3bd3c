//! Certificates of `balsa certificate`, and clusters that take TLS alone and have rights on.

use super::{balsa_with, expect, wait_for, Cluster, Node, Scratch};
use balsa::client::{Client, ClientOptions, Tls};
use balsa::net::tls::{self, Connector, Identity};
use std::fs;
use std::path::PathBuf;
use std::process::Output;

pub const ADMINISTRATOR: &str = "admin";
pub const PASSWORD: &str = "correct-horse";

/// A folder with an authority, and a node's certificate of it for this machine.
pub struct Certificates(Scratch);

impl Certificates {
    pub fn new(name: &str) -> Certificates {
        let certificates = Certificates(Scratch::new(&format!("{name}-certificates")));
        certificates.make(&["authority"]);
        certificates.make(&["node", "127.0.0.1", "localhost"]);
        certificates
    }

    /// Runs `balsa certificate` in the folder.
    pub fn make(&self, arguments: &[&str]) {
        expect(&balsa_with("", &[&["certificate", "--dir", &self.path("")], arguments].concat(), b""), 0, &[]);
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.0 .0.join(name)
    }

    /// The same for a command line.
    pub fn path(&self, name: &str) -> String {
        self.file(name).display().to_string()
    }

    pub fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.file(name)).expect("it was made")
    }

    /// Lines for the configuration of a node that speaks TLS with clients.
    pub fn settings(&self, mode: &str) -> String {
        let [ca, certificate, key] = ["ca.pem", "127.0.0.1.pem", "127.0.0.1.key"].map(|name| self.file(name));
        format!("tls = {mode:?}\ntls_certificate = {certificate:?}\ntls_key = {key:?}\ntls_ca = {ca:?}")
    }

    /// The same with a mode for each port. Clients may show a certificate.
    pub fn settings_of_both(&self, clients: &str, nodes: &str) -> String {
        let (settings, ca) = (self.settings(clients), self.file("ca.pem"));
        format!("{settings}\ntls_nodes = {nodes:?}\ntls_clients_ca = {ca:?}\ntls_clients_certificate = \"optional\"")
    }

    /// Trusts the authority, and shows the certificate of this name.
    pub fn client(&self, name: Option<&str>) -> Connector {
        self.client_with(name.map(|name| self.identity(name)))
    }

    pub fn client_with(&self, identity: Option<Identity>) -> Connector {
        let trusted = tls::certificates(&self.read("ca.pem")).expect("the authority");
        Connector::new(&trusted, identity.as_ref()).expect("a client")
    }

    pub fn identity(&self, name: &str) -> Identity {
        let [certificate, key] = ["pem", "key"].map(|extension| self.read(&format!("{name}.{extension}")));
        Identity::new(&certificate, &key).expect("they belong together")
    }
}

impl Node {
    /// Puts these lines in the place of all that its configuration says of TLS.
    pub fn set_tls(&mut self, settings: &str) -> &mut Node {
        let text = fs::read_to_string(&self.config).expect("its configuration");
        let others: Vec<&str> = text.lines().filter(|line| !line.starts_with("tls")).collect();
        fs::write(&self.config, format!("{settings}\n{}\n", others.join("\n"))).expect("its configuration");
        self
    }

    /// Waits until its log has this text.
    pub fn wait_to_log(&self, text: &str) {
        wait_for(&format!("node {} to log {text:?}", self.id), || self.logged().contains(text).then_some(()));
    }
}

/// A cluster with certificates, and a file with the credentials of [`ADMINISTRATOR`].
pub struct Secure {
    pub cluster: Cluster,
    pub certificates: Certificates,
}

impl Secure {
    /// Starts nodes that take TLS alone at both ports, with more lines in each configuration, and switches rights on.
    pub fn start(name: &str, count: u32, settings: &str) -> Secure {
        let mut secure = Secure::around(name, Cluster::laid_out_with(name, count, settings));
        let settings = secure.certificates.settings_of_both("only", "only");
        secure.cluster.nodes.iter_mut().for_each(|node| node.set_tls(&settings).start());
        secure.wait_until_up();
        secure.add_administrator();
        secure.switch_rights_on();
        secure
    }

    /// Makes certificates and credentials, and changes nothing about the cluster.
    pub fn around(name: &str, cluster: Cluster) -> Secure {
        let certificates = Certificates::new(name);
        let text = format!("tls_ca = 'ca.pem'\nuser = {ADMINISTRATOR:?}\npassword = {PASSWORD:?}\n");
        fs::write(certificates.file("credentials.toml"), text).expect("a file");
        Secure { cluster, certificates }
    }

    /// Waits until the cluster has the level for it.
    pub fn add_administrator(&self) {
        let add = ["user", "add", ADMINISTRATOR, "--role", "root", "--password-file", "-"];
        wait_for("the administrator", || self.balsa_fed(&add, PASSWORD.as_bytes()).status.success().then_some(()));
    }

    /// Waits until all nodes have registered their TLS.
    pub fn switch_rights_on(&self) {
        wait_for("rights to be on", || self.balsa(&["rights", "on"]).status.success().then_some(()));
    }

    /// Waits until each node says by TLS that all is well.
    pub fn wait_until_up(&self) {
        for server in self.cluster.servers() {
            let is_well = || self.balsa(&["status", "--check", "--servers", &server]).status.success();
            wait_for("all nodes to be up", || is_well().then_some(()));
        }
    }

    /// Runs the command line as the administrator.
    pub fn balsa(&self, arguments: &[&str]) -> Output {
        self.balsa_fed(arguments, b"")
    }

    pub fn balsa_fed(&self, arguments: &[&str], input: &[u8]) -> Output {
        let credentials = self.certificates.path("credentials.toml");
        self.cluster.balsa_fed(&[arguments, &["--credentials", &credentials]].concat(), input)
    }

    /// A client that comes as the administrator, and trusts what `ca.pem` holds now.
    pub fn client(&self, options: ClientOptions) -> Client {
        let tls = Tls::trusting(&self.certificates.read("ca.pem")).expect("the authority");
        let tls = tls.with_password(ADMINISTRATOR, PASSWORD).expect("a user");
        Client::connect_by_tls(self.cluster.servers(), options, &tls).expect("a client")
    }
}
