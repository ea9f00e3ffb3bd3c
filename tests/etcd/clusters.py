"""Local clusters of Balsa, for benchmark and soak scripts. Needs Linux."""
import base64
import contextlib
import http.client
import json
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

    def cli(self, *words):
        return [self.program, *words, "--servers", self.servers]

    def has_replica(self, node):
        """Whether it has caught up with an idle cluster. Reads don't show that, because a node may forward them."""
        sizes = {each: self.metric(each, "balsa_keys_live_bytes") for each in self.processes}
        return sizes[node] == max(sizes.values()) > 0
