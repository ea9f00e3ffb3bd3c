//! Each client speaks TLS, logs in by SCRAM, and works with the least rights that Kafka's documentation names. Kafka's own
//! tools make users and rights.

use super::clients::{work_of, Running, TURNS};
use crate::support::secure::{Secure, ADMINISTRATOR, PASSWORD};
use crate::support::{in_repository, printed, said, tools, wait_for};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

const COUNT: usize = 100;

fn program(path: &str) -> PathBuf {
    in_repository("tests/kafka").join(path)
}

/// Starts a client's program as a user.
fn run(secure: &Secure, name: &str, user: &str, words: &[&str]) -> Running {
    let output = secure.cluster.scratch.0.join(format!("{name}-{user}"));
    let child = Command::new(program(&format!("clients/{name}/run")))
        .arg(secure.cluster.servers().join(","))
        .arg(work_of(name))
        .args(words)
        .envs([("CA", secure.ca().as_str()), ("LOGIN", user), ("PASSWORD", PASSWORD)])
        .stdin(Stdio::null())
        .stdout(File::create(&output).expect("a file"))
        .stderr(File::create(output.with_extension("errors")).expect("a file"))
        .spawn();
    Running { child: child.expect("it starts"), output }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kcat, Go, Maven, Node and Python; run: cargo test --test outside -- --ignored"]
async fn all_eight_clients_log_in_by_scram_within_tls_and_work_with_the_least_rights() {
    let _turn = TURNS.acquire().await.expect("it stays open");
    let secure = Secure::start("kafka-logins", 3, "");
    secure.add_user("shop", &["write topic numbers.*"]);
    secure.add_user("billing", &["read topic numbers.* group readers.*"]);
    for name in ["kcat", "java", "python-confluent", "python-kafka", "python-aiokafka", "node", "go-franz", "go-sarama"]
    {
        let (topic, group) = (format!("numbers.{name}"), format!("readers.{name}"));
        secure.administer(&format!("topic create {topic} --partitions 3"));
        let lock = tools::lock(&work_of(name));
        let mut producer = run(&secure, name, "shop", &["produce", &topic, "none", &COUNT.to_string()]);
        let is_done = producer.child.wait().expect("it ends").success();
        drop(lock);
        assert!(is_done && producer.numbers().len() == COUNT, "{name} can't produce");
        let consumer = run(&secure, name, "billing", &["consume", &topic, &group]);
        wait_for(&format!("{name} to consume"), || (consumer.numbers() == producer.numbers()).then_some(()));
        println!("{name}: ok");
    }
    let refusals = secure.administer("rights on --dry-run");
    assert!(!refusals.contains("shop") && !refusals.contains("billing"), "{refusals}");
    secure.cluster.nobody_panicked();
}

/// Runs `kafka-acls` or `kafka-configs` as a user.
fn tool(secure: &Secure, work: &Path, user: &str, mechanism: &str, line: &str) -> Output {
    let module = if mechanism == "PLAIN" { "plain.PlainLoginModule" } else { "scram.ScramLoginModule" };
    let settings = format!(
        "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={}\nsasl.mechanism={mechanism}\n\
         sasl.jaas.config=org.apache.kafka.common.security.{module} required username=\"{user}\" password=\"{PASSWORD}\";\n",
        secure.ca()
    );
    fs::write(secure.certificates.path("client.properties"), settings).expect("a file");
    let mut command = Command::new(program("original/run"));
    command.arg(work).args(line.split(' ')).args(["--bootstrap-server", &secure.cluster.servers()[0]]);
    command
        .args(["--command-config", &secure.certificates.path("client.properties")])
        .stdin(Stdio::null())
        .output()
        .expect("it runs")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Maven; run: cargo test --test outside -- --ignored"]
async fn kafka_acls_and_kafka_configs_make_and_show_users_and_rights() {
    let work = work_of("original");
    let _turn = TURNS.acquire().await.expect("it stays open");
    let lock = tools::lock(&work);
    assert!(Command::new(program("original/run")).arg(&work).arg("install").status().expect("it runs").success());
    drop(lock);
    let secure = Secure::start("kafka-tools", 1, "");
    let administer = |line: &str| {
        let output = tool(&secure, &work, ADMINISTRATOR, "PLAIN", line);
        assert!(output.status.success(), "{line}: {}{}", printed(&output), said(&output));
        printed(&output)
    };
    let ann = "--entity-type users --entity-name ann";
    administer(&format!("configs --alter {ann} --add-config SCRAM-SHA-256=[iterations=8192,password={PASSWORD}]"));
    administer(&format!("configs --alter {ann} --add-config producer_byte_rate=1024,consumer_byte_rate=1"));
    assert!(secure.administer("quota list").ends_with("1KiB/s     1B/s\n"));
    secure.administer("quota set ann --consume none");
    let described = administer("configs --describe --entity-type users");
    assert!(described.contains("'ann' are producer_byte_rate=1024.0\n"), "{described}");
    assert!(
        described.contains("'ann' are SCRAM-SHA-256=iterations=8192") && described.contains("'admin'"),
        "{described}"
    );
    administer("acls --add --allow-principal User:ann --consumer --topic orders. --group billing --resource-pattern-type prefixed");
    // The password that Kafka's tool salted counts for the command line, too.
    let own = printed(&secure.balsa_as("ann", "rights"));
    let granted = ["read topic 'orders.*'", "describe topic 'orders.*'", "read group 'billing*'"];
    assert_eq!(own.lines().skip(1).collect::<Vec<_>>(), granted.map(|right| format!("User:ann may {right}")));

    let refused = tool(&secure, &work, "ann", "SCRAM-SHA-256", "acls --list");
    assert!((printed(&refused) + &said(&refused)).contains("ClusterAuthorizationException"), "{refused:?}");
    secure.administer("grant ann --deny write topic orders.eu");
    let listed = administer("acls --list --topic orders.eu --resource-pattern-type match");
    for acl in ["operation=WRITE, permissionType=DENY", "operation=READ, permissionType=ALLOW"] {
        assert!(listed.contains(&format!("(principal=User:ann, host=*, {acl})")), "{listed}");
    }
    administer("acls --remove --force --topic orders.eu --resource-pattern-type match");
    administer(&format!("configs --alter {ann} --delete-config SCRAM-SHA-256"));
    assert!(secure.administer("rights").ends_with("admin\nUser:ann may read group 'billing*'\n"));
    assert!(!secure.balsa_as("ann", "rights").status.success());
}
