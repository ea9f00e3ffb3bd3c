//! TLS on the clients' port, with the programs that people use: `openssl`, `curl`, `kcat`, `etcdctl`.

use crate::support::secure::Certificates;
use crate::support::{expect, printed, run, said, Cluster};
use std::io::Write;
use std::process::{Command, Output, Stdio};

fn tool(name: &str, arguments: &[&str], input: &str) -> Output {
    let mut tool = Command::new(name);
    tool.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = tool.spawn().unwrap_or_else(|error| panic!("cannot start {name}: {error}"));
    child.stdin.take().expect("its input").write_all(input.as_bytes()).expect("it reads");
    child.wait_with_output().expect("it ends")
}

#[tokio::test]
#[ignore = "needs openssl, curl, kcat and etcdctl; run: cargo test --test outside -- --ignored"]
async fn openssl_curl_kcat_and_etcdctl_connect_as_their_documentation_shows() {
    let certificates = Certificates::new("tls-tools");
    let cluster = Cluster::start_with("tls-tools", 3, &certificates.settings("also")).await;
    let server = cluster.nodes[0].client.to_string();
    let ca = certificates.path("ca.pem");

    for (protocol, chosen) in [("h2", "ALPN protocol: h2"), ("http/1.1", "ALPN protocol: http/1.1")] {
        let arguments = ["s_client", "-connect", &server, "-CAfile", &ca, "-verify_return_error", "-x509_strict"];
        let seen = tool("openssl", &[&arguments[..], &["-verify_ip", "127.0.0.1", "-alpn", protocol]].concat(), "");
        let seen = printed(&seen) + &said(&seen);
        assert!(seen.contains("Verify return code: 0 (ok)") && seen.contains(chosen), "{seen}");
    }
    for version in ["--http1.0", "--http1.1", "--http2", "--tls-max=1.2"] {
        let version: Vec<&str> = version.split('=').collect();
        let url = format!("https://{server}/healthz");
        let answer = tool("curl", &[&["-sS", "--cacert", &ca, &url], &version[..]].concat(), "");
        assert_eq!(printed(&answer), "the process is running\n", "{}", said(&answer));
    }
    let ssl = ["-b", &server, "-X", "security.protocol=SSL", "-X", &format!("ssl.ca.location={ca}")];
    run(&cluster, "topic create numbers", "");
    let numbers: String = (0..1_000).map(|number| format!("{number}\n")).collect();
    expect(&tool("kcat", &[&ssl[..], &["-P", "-t", "numbers"]].concat(), &numbers), 0, &[]);
    let consumed = tool("kcat", &[&ssl[..], &["-C", "-t", "numbers", "-e", "-q"]].concat(), "");
    assert_eq!(printed(&consumed), numbers, "{}", said(&consumed));
    assert_eq!(printed(&cluster.balsa(&["read", "numbers"])), numbers, "others come without TLS");

    let endpoints = format!("https://{server}");
    let etcdctl =
        |arguments: &[&str]| tool("etcdctl", &[&["--endpoints", &endpoints, "--cacert", &ca], arguments].concat(), "");
    let put = etcdctl(&["put", "leader", "node-7"]);
    assert_eq!(printed(&put), "OK\n", "{}", said(&put));
    assert_eq!(printed(&etcdctl(&["get", "leader", "--print-value-only"])), "node-7\n");
    cluster.nobody_panicked();
}

#[tokio::test]
#[ignore = "needs kcat; run: cargo test --test outside -- --ignored"]
async fn kcat_with_a_certificate_reads_through_one_node_what_others_lead() {
    let certificates = Certificates::new("tls-kcat");
    certificates.make(&["client", "billing"]);
    let settings = format!("one_address = true\n{}", certificates.settings_of_both("also", "only"));
    let cluster = Cluster::start_with("tls-kcat", 3, &settings).await;
    run(&cluster, "topic create spread --partitions 3 --replication 1", "");
    (0..3).for_each(|partition| run(&cluster, &format!("append spread --partition {partition} hello"), ""));
    let files = [("ca", "ca.pem"), ("certificate", "billing.pem"), ("key", "billing.key")];
    let ssl = files.map(|(what, file)| format!("-Xssl.{what}.location={}", certificates.path(file)));
    let arguments = ["-b", &cluster.servers()[0], "-Xsecurity.protocol=SSL", "-C", "-t", "spread", "-e", "-q"];
    let read = tool("kcat", &[&arguments[..], &ssl.each_ref().map(String::as_str)].concat(), "");
    assert_eq!(printed(&read), "hello\n".repeat(3), "{}", said(&read));
    cluster.nobody_panicked();
}

/// Certificates as `openssl` and `keytool` make them. `new NAME OPTIONS..` makes a key and a request, and `sign` a certificate.
const RECIPES: &str = r#"
    set -e; cd "$1"
    new() { openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $1.key -out $1.csr "${@:2}"; }
    sign() { openssl x509 -req -in $1.csr -CA $2.pem -CAkey $2.key -out $1.pem -days $3 -extfile <(printf "$4") "${@:5}"; }
    node='basicConstraints=CA:FALSE\nsubjectAltName=IP:127.0.0.1\n'
    for curve in P-256 P-521; do
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:$curve -nodes -keyout $curve.key -out $curve.pem -subj /CN=$curve -days 900
    done
    new middle -subj /CN=middle && sign middle P-256 2 basicConstraints=CA:TRUE
    for name in good v1 ca dns p521 sha512 bare; do new $name -subj /CN=$name; done
    sign good middle 365 $node && cat middle.pem >> good.pem
    openssl x509 -req -in v1.csr -CA P-256.pem -CAkey P-256.key -out v1.pem
    sign ca P-256 365 ${node/FALSE/TRUE}
    sign dns P-256 365 ${node/IP/DNS}
    sign p521 P-521 365 $node
    sign sha512 P-256 365 $node -sha512
    sign bare P-256 365 $node && openssl ec -in bare.key -no_public | openssl pkey -out key && mv key bare.key
    openssl req -new -newkey rsa-pss -nodes -keyout pss.key -out pss.csr -subj /CN=pss && sign pss P-256 365 $node
    for mask in pkix nombstr; do
        new $mask -utf8 -subj '/DC=org/CN=Users/CN=Jürgen Müller' -config <(printf "[req]\ndistinguished_name=req\nstring_mask=$mask\n")
        sign $mask P-256 365 basicConstraints=CA:FALSE
    done
    cat P-256.pem P-521.pem > all.pem
"#;

#[tokio::test]
#[ignore = "needs openssl and curl; run: cargo test --test outside -- --ignored"]
async fn certificates_of_openssl_work_or_are_refused_with_what_to_change() {
    let folder = crate::support::Scratch::new("tls-recipes");
    let path = |name: &str| folder.0.join(name).display().to_string();
    expect(&tool("bash", &["-c", RECIPES, "recipes", &path("")], ""), 0, &[]);
    let settings = |name: &str| {
        let [certificate, key, ca] =
            [format!("{name}.pem"), format!("{name}.key"), "all.pem".into()].map(|file| path(&file));
        format!("tls = \"also\"\ntls_certificate = {certificate:?}\ntls_key = {key:?}\ntls_ca = {ca:?}")
    };
    let is_version_1 = printed(&tool("openssl", &["x509", "-text", "-in", &path("v1.pem")], "")).contains("Version: 1");
    let v1 = is_version_1.then_some(("v1", "version 3")); // OpenSSL 3.2 makes none
    let unsupported = "signed with an unsupported algorithm";
    let refused = [
        ("ca", "CA:FALSE"),
        ("dns", "IP:127.0.0.1"),
        ("p521", unsupported),
        ("sha512", unsupported),
        ("pss", "not RSA-PSS"),
    ];
    for (name, why) in refused.into_iter().chain(v1) {
        let (_, said) = Cluster::laid_out_with("tls-refused", 1, &settings(name)).nodes[0].refuses_to_start();
        assert!(said.contains(why), "{name}: {said}");
    }
    let get = |cluster: &Cluster, name: &str| {
        let (url, [certificate, key]) = (
            format!("https://{}/metrics", cluster.servers()[0]),
            ["pem", "key"].map(|kind| path(&format!("{name}.{kind}"))),
        );
        printed(&tool("curl", &["-sS", "--cacert", &path("all.pem"), "--cert", &certificate, "--key", &key, &url], ""))
    };

    // A key without its public part serves, and a port that needs no certificate ignores one of version 1.
    assert!(get(&Cluster::start_with("tls-bare", 1, &settings("bare")).await, "v1").contains("balsa_ready"));

    let with_clients = format!("{}\ntls_clients_ca = {:?}", settings("good"), path("all.pem"));
    let cluster = Cluster::start_with("tls-good", 1, &with_clients).await;
    let metrics = get(&cluster, "pkix");
    let left =
        metrics.lines().find_map(|line| line.strip_prefix("balsa_certificate_remaining_seconds ")?.parse::<f64>().ok());
    assert!(left.is_some_and(|seconds| seconds <= 2.0 * 86_400.0), "the intermediate expires first: {left:?}");
    for name in ["pkix", "nombstr"] {
        let [certificate, key] = ["pem", "key"].map(|kind| path(&format!("{name}.{kind}")));
        let rights = cluster.balsa(&[
            "rights",
            "--tls-ca",
            &path("all.pem"),
            "--tls-certificate",
            &certificate,
            "--tls-key",
            &key,
        ]);
        assert!(printed(&rights).contains("you are Jürgen Müller;"), "{rights:?}");
    }
}
