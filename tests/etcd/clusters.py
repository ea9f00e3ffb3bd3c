"""Local clusters of Balsa and etcd, for benchmark and soak scripts. Needs Linux."""
import base64
import contextlib
import http.client
import json
import os
import re
import shutil
import subprocess
import time
from pathlib import Path


def wait_for(what, condition, timeout_s=300):
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError, http.client.HTTPException):
            if value := condition():
                return value
        time.sleep(0.1)
    raise RuntimeError(f"waited {timeout_s} s for {what}")


def succeeds(command):
    return subprocess.run(command, capture_output=True).returncode == 0


def encoded(text):
    return base64.b64encode(text.encode()).decode()


class Cluster:
    """Leaving its `with` block kills the nodes and deletes their data. Their logs stay in the folder."""

    def __init__(self, program, folder, port, count=3):
        self.program, self.folder, self.port = program, folder, port
        self.nodes, self.processes = range(1, count + 1), {}
        self.servers = ",".join(map(self.client, self.nodes))
        folder.mkdir()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill(*self.processes)
        for node in self.nodes:
            shutil.rmtree(self.data(node), ignore_errors=True)

    def client(self, node):
        return f"127.0.0.1:{self.port + 10 * (node - 1)}"

    def peer(self, node):
        return f"127.0.0.1:{self.port + 10 * (node - 1) + 1}"

    def data(self, node):
        return self.folder / f"node{node}"

    def start(self, *nodes):
        """Returns once each of the nodes serves a linearizable read."""
        for node in nodes:
            with open(self.folder / f"node{node}.log", "a") as log:
                self.processes[node] = subprocess.Popen(self.command(node), stdout=log, stderr=log)
        for node in nodes:
            wait_for(f"node {node} to serve", lambda: "header" in self.call(node, "kv/range", key=encoded("/")))

    def kill(self, *nodes):
        for node in nodes:
            self.processes[node].kill()
        for node in nodes:
            self.processes.pop(node).wait()

    def check_running(self):
        for node, process in self.processes.items():
            assert process.poll() is None, f"node {node} exited with {process.returncode}"

    def request(self, node, path, body=None):
        self.check_running()
        with contextlib.closing(http.client.HTTPConnection(self.client(node), timeout=60)) as connection:
            connection.request("POST" if body else "GET", path, body)
            return connection.getresponse().read().decode()

    def call(self, node, method, **fields):
        text = self.request(node, f"/v3/{method}", json.dumps(fields))
        return json.loads(text) if text.startswith("{") else {"message": text}

    def leader(self):
        statuses = ((node, self.call(node, "maintenance/status")) for node in self.processes)
        return next((node for node, it in statuses if "leader" in it and it["leader"] == it["header"]["member_id"]), None)

    def metric(self, node, name):
        found = re.search(rf"^{name} (\S+)", self.request(node, "/metrics"), re.MULTILINE)
        return float(found[1]) if found else 0

    def wait_until_idle(self):
        """Waits for a second in which the nodes together use less than a tenth of a core."""

        def cpu_seconds():
            stats = (Path(f"/proc/{process.pid}/stat").read_text().split() for process in self.processes.values())
            return sum(int(stat[13]) + int(stat[14]) for stat in stats) / os.sysconf("SC_CLK_TCK")

        def is_idle():
            before = cpu_seconds()
            time.sleep(1)
            return cpu_seconds() - before < 0.1

        wait_for("idle nodes", is_idle)

    def take_peak_mib(self):
        """The highest resident memory of a node since the last call."""
        self.check_running()
        peak = 0
        for process in self.processes.values():
            peak = max(peak, int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())[1]) >> 10)
            Path(f"/proc/{process.pid}/clear_refs").write_text("5")
        return peak


class Balsa(Cluster):
    def command(self, node):
        config = self.data(node) / "node.toml"
        if not config.exists():
            addresses = {each: f'client = "{self.client(each)}"\npeer = "{self.peer(each)}"\n' for each in self.nodes}
            members = "".join(f"[[nodes]]\nid = {each}\n{lines}" for each, lines in addresses.items())
            self.data(node).mkdir()
            config.write_text(f'node_id = {node}\ndata_dir = "data"\n[listen]\n{addresses[node]}{members}')
        return [self.program, "start", "--config", config]

    def snapshots(self, node):
        return set(self.data(node).glob("data/groups/*/*.snap"))

    def cli(self, *words):
        return [self.program, *words, "--servers", self.servers]

    def replace(self, node):
        wait_for("the replacement", lambda: succeeds(self.cli("node", "replace", str(node))), 60)

    def has_replica(self, node):
        """Whether it has caught up with an idle cluster. Reads don't show that, because a node may forward them."""
        sizes = {each: self.metric(each, "balsa_keys_live_bytes") for each in self.processes}
        return sizes[node] == max(sizes.values()) > 0


class Etcd(Cluster):
    state = "new"

    def member_options(self, node):
        members = ",".join(f"node{each}=http://{self.peer(each)}" for each in self.nodes)
        return [
            f"--name=node{node}", f"--data-dir={self.data(node)}", f"--initial-cluster={members}",
            f"--initial-advertise-peer-urls=http://{self.peer(node)}",
        ]

    def command(self, node):
        return [
            self.program, *self.member_options(node), f"--initial-cluster-state={self.state}", "--log-level=error",
            f"--listen-client-urls=http://{self.client(node)}", f"--advertise-client-urls=http://{self.client(node)}",
            f"--listen-peer-urls=http://{self.peer(node)}", f"--quota-backend-bytes={32 << 30}",
        ]

    def snapshots(self, node):
        return set(self.data(node).glob("member/snap/*.snap"))

    def replace(self, node):
        other, self.state = min(self.processes), "existing"
        member = next(it for it in self.call(other, "cluster/member/list")["members"] if it["name"] == f"node{node}")
        wait_for("the removal", lambda: "header" in self.call(other, "cluster/member/remove", ID=member["ID"]), 60)
        wait_for("the addition", lambda: "header" in self.call(other, "cluster/member/add", peerURLs=member["peerURLs"]), 60)

    def has_replica(self, _node):
        """An etcd member serves reads only from its own replica."""
        return True
