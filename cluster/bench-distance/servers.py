"""Starts three nodes of Balsa, Kafka or etcd, which their peers and clients reach at near or far addresses."""

import contextlib
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from link import NEAR, NODES

PORTS = {"balsa": 7400, "kafka": 9092, "etcd": 2379}


@dataclass
class Cluster:
    system: str
    # The binary, or the folder of Kafka's jars.
    program: Path
    peers: str = NEAR
    clients: str = NEAR

    def client(self, node: int, network: str | None = None) -> str:
        return f"{network or self.clients}{node}:{PORTS[self.system]}"

    def peer(self, node: int, network: str | None = None) -> str:
        return f"{network or self.peers}{node}:{PORTS[self.system] + 1}"

    def run(self, line: str) -> None:
        """Runs one of Balsa's commands."""
        subprocess.run([self.program, "--servers", self.client(1), *line.split()], check=True, capture_output=True)


def balsa(cluster: Cluster, node: int, file: Path) -> list[str]:
    text = f'node_id = {node}\ndata_dir = "{node}"\ninsecure_beyond_loopback = true\n'
    text += f'[listen]\nclient = "{cluster.client(node, NEAR)}"\npeer = "{cluster.peer(node, NEAR)}"\n'
    text += "".join(f'[[nodes]]\nid = {n}\nclient = "{cluster.client(n)}"\npeer = "{cluster.peer(n)}"\n' for n in NODES)
    file.write_text(text)
    return [str(cluster.program), "start", "--config", str(file)]


def etcd(cluster: Cluster, node: int, _file: Path) -> list[str]:
    members = ",".join(f"{n}=http://{cluster.peer(n)}" for n in NODES)
    options = f"""--name {node} --initial-cluster {members}
        --listen-client-urls http://{cluster.client(node, NEAR)} --advertise-client-urls http://{cluster.client(node)}
        --listen-peer-urls http://{cluster.peer(node, NEAR)} --initial-advertise-peer-urls http://{cluster.peer(node)}"""
    return [str(cluster.program), *options.split()]


def kafka(cluster: Cluster, node: int, file: Path) -> list[str]:
    settings = {
        "process.roles": "broker,controller",
        "node.id": node,
        "log.dirs": file.parent / str(node),
        "controller.quorum.voters": ",".join(f"{n}@{NEAR}{n}:9094" for n in NODES),
        "controller.listener.names": "RAFT",
        "inter.broker.listener.name": "PEER",
        "listener.security.protocol.map": "CLIENT:PLAINTEXT,PEER:PLAINTEXT,RAFT:PLAINTEXT",
        "listeners": f"CLIENT://{cluster.client(node, NEAR)},PEER://{cluster.peer(node, NEAR)},RAFT://{NEAR}{node}:9094",
        "advertised.listeners": f"CLIENT://{cluster.client(node)},PEER://{cluster.peer(node)}",
        "min.insync.replicas": 2,
        "transaction.state.log.num.partitions": 3,
        "offsets.topic.num.partitions": 3,
        # The default buffers carry 64 KiB in a round trip.
        "socket.send.buffer.bytes": -1,
        "socket.receive.buffer.bytes": -1,
        "replica.socket.receive.buffer.bytes": -1,
        "replica.fetch.max.bytes": 8 << 20,
    }
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    java = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp", f"{cluster.program}/*"]
    formatting = ["kafka.tools.StorageTool", "format", "--cluster-id", "4L6g3nShT-eMCtK--X86sw", "--config", str(file)]
    subprocess.run([*java, *formatting], check=True, capture_output=True)
    return [*java, "kafka.Kafka", str(file)]


COMMANDS: dict[str, Callable[[Cluster, int, Path], list[str]]] = {"balsa": balsa, "etcd": etcd, "kafka": kafka}


@contextlib.contextmanager
def running(cluster: Cluster) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        for command in [COMMANDS[cluster.system](cluster, node, Path(folder, f"{node}.toml")) for node in NODES]:
            process = subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            stack.enter_context(process)
            stack.callback(process.kill)
        yield cluster
