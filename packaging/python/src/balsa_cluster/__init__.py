"""Throwaway Balsa clusters, which serve Kafka, schema registry and etcd clients.

    with Cluster() as cluster:
        cluster.create_topic("orders")
        producer = Producer(cluster.kafka_config)
        cluster.kill_leader("orders")

Under pytest, use the fixture `balsa_cluster`.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterable
from contextlib import suppress
from importlib import metadata
from pathlib import Path

__all__ = ["BalsaError", "Cluster", "find_program"]

_STOP_SECONDS = 30
_ALL_FAULTS = "kill,freeze,stop,isolate,cut,slow-disk,lose-responses"


class BalsaError(Exception):
    """A `balsa` command failed. `exit_code` is one of those in `balsa --help`, or None if it did not run."""

    def __init__(self, message: str, exit_code: int | None = None):
        super().__init__(message)
        self.exit_code = exit_code


def find_program() -> str:
    """The path of `balsa`: from BALSA_PROGRAM, else from this package, else from PATH."""
    chosen = os.environ.get("BALSA_PROGRAM")
    candidates = [chosen] if chosen else [*_installed_programs(), "balsa"]
    for path in filter(None, map(shutil.which, candidates)):
        return os.path.abspath(path)
    raise BalsaError(f"cannot find the program {chosen or 'balsa'}; set BALSA_PROGRAM to its path")


def _ms(seconds: float) -> str:
    return f"{round(seconds * 1000)}ms"


def _installed_programs() -> list[str]:
    paths = [str(Path(__file__).parent.parent / "bin" / "balsa")]  # after `pip install --target`
    with suppress(metadata.PackageNotFoundError):
        paths += [str(file.locate()) for file in metadata.files("balsa-cluster") or [] if file.name == "balsa"]
    return paths


class Cluster:
    """A cluster on free ports, which serves once it is created.

    `stop`, the end of a `with` block, or the end of this process removes it with its data. `secure` turns on TLS and
    access control. `timeout` limits each operation, in seconds, and the start, which gets at least 30.

    `faults` runs random faults: True for all kinds, or those of `balsa up --faults`. `seed` determines their order. On
    average one begins after `fault_every` seconds, and lasts `fault_for`. `spread_leaders` gives every node some leaders.
    """

    def __init__(
        self,
        nodes: int = 3,
        *,
        secure: bool = False,
        zones: int | None = None,
        timeout: float = 60,
        faults: bool | str | Iterable[str] = False,
        seed: int | None = None,
        fault_every: float = 1,
        fault_for: float = 1.5,
        spread_leaders: bool = False,
    ):
        self._program = find_program()
        self._timeout = f"--timeout={_ms(timeout)}"
        # The developer's own variables may point to a real cluster.
        self._environment = {name: value for name, value in os.environ.items() if not name.startswith("BALSA_")}
        options = [f"--nodes={nodes}", *(["--secure"] if secure else []), *([f"--zones={zones}"] if zones else [])]
        options += ["--spread-leaders"] if spread_leaders else []
        if faults:
            options += [] if seed is None else [f"--seed={seed}"]
            kinds = _ALL_FAULTS if faults in (True, "all") else faults if isinstance(faults, str) else ",".join(faults)
            options += [f"--faults={kinds}", f"--fault-every={_ms(fault_every)}", f"--fault-for={_ms(fault_for)}"]
        self._faults: list[tuple[float, str]] = []
        self._reader: threading.Thread | None = None
        started = self._start(options)
        self._began = time.time()
        self.seed: int | None = started.get("seed")

        self.bootstrap_servers: str = started["bootstrap_servers"]
        self.schema_registry_url: str = started["schema_registry_url"]
        self.schema_registry_urls: list[str] = started["schema_registry_urls"]
        self.etcd_endpoints: list[str] = started["etcd_endpoints"]
        self.nodes: dict[int, str] = {node["id"]: node["address"] for node in started["nodes"]}
        self.dir = Path(started["dir"])
        self.ca_file: str | None = started.get("ca_file")
        self.user: str | None = started.get("user")
        self.password: str | None = started.get("password")
        self._environment.update(BALSA_SERVERS=self.bootstrap_servers, BALSA_CLUSTER_DIR=started["dir"])
        if secure:
            self._environment["BALSA_CREDENTIALS"] = started["credentials"]

    def _start(self, options: list[str]) -> dict:
        with tempfile.TemporaryFile() as errors:
            # In its own session, the cluster survives Ctrl-C in a debugger.
            self._process = subprocess.Popen(
                [self._program, "up", "--temporary", self._timeout, *options],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=errors,
                env=self._environment,
                start_new_session=True,
            )
            try:
                if line := self._process.stdout.readline():
                    self._reader = threading.Thread(target=self._read_faults, daemon=True)
                    self._reader.start()
                    return json.loads(line)
                exit_code = self._process.wait()
                errors.seek(0)
                message = errors.read().decode(errors="replace").strip()
                raise BalsaError(message or f"`balsa up` exited with code {exit_code}", exit_code)
            except BaseException:
                self.stop()
                raise

    def _read_faults(self) -> None:
        for event in map(json.loads, self._process.stdout):
            target = "" if event["kind"] == "lose-responses" else f" {event['node']} {event.get('peer', '')}".rstrip()
            if verb := {"struck": event["kind"], "back": "restore"}.get(event["event"]):
                self._faults.append((event["time_ms"] / 1000, f"{verb}{target} (random)"))

    @property
    def faults(self) -> list[tuple[float, str]]:
        """The requested and random faults so far, each with its time in seconds since the cluster started."""
        return [(at - self._began, text) for at, text in sorted(self._faults)]

    def save(self, directory: str | os.PathLike[str]) -> None:
        """Stops the cluster, and keeps its data and logs in `directory`. `balsa up --dir` starts it again."""
        try:
            for node in self.nodes:
                self.run("fault", "kill", node, "--no-wait")
            omitted = shutil.ignore_patterns("control", "TEMPORARY", "responses-to-lose")
            shutil.copytree(self.dir, directory, ignore=omitted, dirs_exist_ok=True)
        finally:
            self.stop()

    def stop(self) -> None:
        """Stops the nodes and removes their data. It can be called again."""
        self._process.terminate()
        try:
            self._process.wait(_STOP_SECONDS)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        if self._reader:
            self._reader.join()
        self._process.stdout.close()

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *exception) -> None:
        self.stop()

    def __repr__(self) -> str:
        return f"<Cluster {getattr(self, 'bootstrap_servers', 'starting')}>"

    @property
    def kafka_config(self) -> dict[str, str]:
        """The settings with which confluent-kafka connects and logs in."""
        config = {"bootstrap.servers": self.bootstrap_servers}
        if self.ca_file:
            config["security.protocol"] = "SASL_SSL"
            config["ssl.ca.location"] = self.ca_file
            config["sasl.mechanism"] = "SCRAM-SHA-256"
            config["sasl.username"] = self.user
            config["sasl.password"] = self.password
        return config

    def run(self, *arguments: object, input: str = "") -> str:
        """Runs a `balsa` command on this cluster, as in `run("read", "orders")`, and returns its output."""
        if self._process.poll() is not None:
            raise BalsaError("the cluster has stopped")  # its ports may be another cluster's by now
        done = subprocess.run(
            [self._program, self._timeout, *map(str, arguments)],
            input=input.encode(errors="surrogateescape"),
            capture_output=True,
            env=self._environment,
        )
        if done.returncode != 0:
            raise BalsaError(done.stderr.decode(errors="replace").strip(), done.returncode)
        return done.stdout.decode(errors="surrogateescape")

    def create_topic(self, name: str, partitions: int = 1, config: dict[str, object] | None = None) -> None:
        """Creates a topic. `config` takes Kafka's settings, as in `{"cleanup.policy": "compact"}`."""
        settings = [f"--config={key}={value}" for key, value in (config or {}).items()]
        self.run("topic", "create", f"--partitions={partitions}", *settings, "--", name)

    def leader(self, topic: str, partition: int = 0) -> int:
        """The id of the node that leads a partition. The topic may be ":keys", ":consumers" or ":schemas"."""
        return self._on_leader("list", topic, partition, wait=True)

    def kill(self, node: int, *, wait: bool = True) -> None:
        """Kills a node with SIGKILL. Like every fault, it waits for the new leaders unless `wait` is false."""
        self._fault("kill", node, wait=wait)

    def freeze(self, node: int, *, wait: bool = True) -> None:
        """Suspends a node with SIGSTOP. Its connections stay open."""
        self._fault("freeze", node, wait=wait)

    def isolate(self, node: int, *, wait: bool = True) -> None:
        """Cuts a node off from the other nodes. Clients still reach it."""
        self._fault("isolate", node, wait=wait)

    def cut(self, node: int, peer: int, *, wait: bool = True) -> None:
        """Cuts the link between two nodes."""
        self._fault("cut", node, peer, wait=wait)

    def slow_disk(self, node: int, delay: float = 0.5, *, wait: bool = True) -> None:
        """Makes each sync of a node's disk take `delay` seconds longer."""
        self._fault("slow-disk", node, f"--delay={_ms(delay)}", wait=wait)

    def lose_responses(self, count: int = 1) -> None:
        """Commits the next `count` appends or writes of keys, and closes their connections instead of responding."""
        self._fault("lose-responses", count, wait=True)

    def expire_lease(self, name: str) -> None:
        """Expires the lease of a key, or of the holder of a lock or an election."""
        self._fault("expire-lease", "--", name, wait=True)

    def rebalance(self, group: str) -> None:
        """Takes all partitions from a consumer group's members, who must join again."""
        self._fault("rebalance", "--", group, wait=True)

    def kill_leader(self, topic: str, partition: int = 0, *, wait: bool = True) -> int:
        """Kills the leader of a partition, and returns its id."""
        return self._on_leader("kill", topic, partition, wait)

    def freeze_leader(self, topic: str, partition: int = 0, *, wait: bool = True) -> int:
        """Freezes the leader of a partition, and returns its id."""
        return self._on_leader("freeze", topic, partition, wait)

    def isolate_leader(self, topic: str, partition: int = 0, *, wait: bool = True) -> int:
        """Isolates the leader of a partition, and returns its id."""
        return self._on_leader("isolate", topic, partition, wait)

    def restore(self, node: int | None = None, *, wait: bool = True) -> None:
        """Ends the faults of one node, or of all."""
        self._fault("restore", *([] if node is None else [node]), wait=wait)

    def log(self, node: int) -> str:
        """What a node has logged so far."""
        return (self.dir / f"node{node}" / "log").read_text(errors="replace")

    def _on_leader(self, verb: str, topic: str, partition: int, wait: bool) -> int:
        return json.loads(self._fault(verb, f"--leader={topic}/{partition}", wait=wait))["node"]

    def _fault(self, *arguments: object, wait: bool) -> str:
        began = time.time()
        output = self.run("fault", "--output=json", *([] if wait else ["--no-wait"]), *arguments)
        if arguments[0] != "list":
            text = " ".join(str(argument) for argument in arguments if argument != "--")
            self._faults.append((began, f"{text}: node {json.loads(output)['node']}" if "--leader=" in text else text))
        return output
