"""Two brokers of Apache Kafka, each with a plain, a mutual TLS and a SASL listener. The first is also the controller."""

import os
import subprocess
from pathlib import Path

from scenario import QUICK_START, WORK, Program, output_of, step

PORT = int(os.environ["PORTS"])
PLAIN, MUTUAL, SASL = (f"127.0.0.1:{PORT + first},127.0.0.1:{PORT + first + 3}" for first in (1, 2, 3))
JAVA = ["java", *QUICK_START, "-Xmx400m", "-cp", f"{WORK.parent}/original/target/dependency/*"]
running = {}


def make_keystores():
    commands = ["openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -subj /CN=ca"]
    for name in ("broker", "client"):
        commands += [
            f"openssl req -x509 -newkey rsa:2048 -nodes -keyout {name}.key -out {name}.pem -subj /CN={name} -CA ca.pem "
            "-CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1",
            f"openssl pkcs12 -export -in {name}.pem -inkey {name}.key -out {name}.p12 -passout pass:secret",
        ]
    commands += [
        "keytool -importcert -noprompt -file ca.pem -keystore trust.p12 -storepass secret",
        "keytool -importcert -noprompt -file ca.pem -keystore trust.jks -storetype JKS -storepass secret",
        "keytool -importkeystore -srckeystore client.p12 -srcstorepass secret -destkeystore client.jks -deststoretype JKS "
        "-deststorepass secret",
    ]
    for command in commands:
        output_of(command.split(), stderr=subprocess.STDOUT)


def create():
    make_keystores()
    for node in (1, 2):
        names = enumerate(("PLAINTEXT", "SSL", "SASL_SSL"), PORT + 3 * node - 2)
        listeners = ",".join(f"{name}://127.0.0.1:{port}" for port, name in names)
        Path(f"kafka{node}.properties").write_text(f"""
process.roles={"broker,controller" if node == 1 else "broker"}
node.id={node}
controller.quorum.voters=1@127.0.0.1:{PORT}
controller.listener.names=CONTROLLER
listeners={listeners}{f",CONTROLLER://127.0.0.1:{PORT}" if node == 1 else ""}
advertised.listeners={listeners}
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL
log.dirs=kafka{node}
offsets.topic.replication.factor=2
offsets.topic.num.partitions=2
transaction.state.log.replication.factor=2
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
group.initial.rebalance.delay.ms=0
auto.create.topics.enable=false
log.cleaner.backoff.ms=200
log.cleaner.dedupe.buffer.size=4000000
log.index.size.max.bytes=100000
ssl.keystore.location=broker.p12
ssl.keystore.password=secret
ssl.truststore.location=trust.jks
ssl.client.auth=required
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512
listener.name.sasl_ssl.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_ann="secret";
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS;User:ann;User:CN=client
""")
        options = ["--cluster-id", "4L6g3nShT-eMCtK--X86sw", "--add-scram", "SCRAM-SHA-512=[name=ann,password=secret]"]
        output_of([*JAVA, "kafka.tools.StorageTool", "format", "--config", f"kafka{node}.properties", *options])
        start(node)


def start(node):
    running[node] = Program(f"kafka{node}", [*JAVA, "kafka.Kafka", f"kafka{node}.properties"])


def crash(node):
    step(f"killing broker {node}")
    running[node].kill()
    start(node)
