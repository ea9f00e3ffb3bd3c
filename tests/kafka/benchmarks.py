"""What `cluster/bench-groups` and `cluster/bench-queues` have in common."""
import os
import subprocess
import time
from pathlib import Path

from clusters import Cluster

IDLE_S = 10


class Kafka(Cluster):
    # In a short run, the optimizing compiler does not repay the CPU time that it takes.
    java_options = ["-Xms512m", "-Xmx512m", "-XX:TieredStopAtLevel=1"]
    settings = {}

    def start(self, *nodes):
        subprocess.run([Path(__file__).parent / "original/run", self.program, "install"], check=True)
        java = ["java", *self.java_options, "-cp", f"{self.program}/target/dependency/*"]
        for node in nodes:
            settings = {
                "process.roles": "broker,controller",
                "node.id": node,
                "log.dirs": self.data(node),
                "controller.quorum.voters": ",".join(f"{voter}@{self.peer(voter)}" for voter in self.nodes),
                "controller.listener.names": "CONTROLLER",
                "listeners": f"PLAINTEXT://{self.client(node)},CONTROLLER://{self.peer(node)}",
                "advertised.listeners": f"PLAINTEXT://{self.client(node)}",
                "min.insync.replicas": 2,
            } | self.settings
            file = self.folder / f"node{node}.properties"
            file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
            formatting = ["kafka.tools.StorageTool", "format", "--cluster-id", "4L6g3nShT-eMCtK--X86sw", "--config", file]
            subprocess.run([*java, *formatting], check=True, stdout=subprocess.DEVNULL)
            self.processes[node] = subprocess.Popen([*java, "kafka.Kafka", file], stdout=subprocess.DEVNULL)


def measure_idle(cluster, what):
    def cpu_s():
        stats = (Path(f"/proc/{process.pid}/stat").read_text().split() for process in cluster.processes.values())
        return sum(int(stat[13]) + int(stat[14]) for stat in stats) / os.sysconf("SC_CLK_TCK")

    def total(metric):
        lines = (line for node in cluster.nodes for line in cluster.request(node, "/metrics").splitlines())
        values = [float(line.split()[-1]) for line in lines if line.startswith(metric)]
        assert values, f"no node reports {metric}"
        return sum(values)

    def writes():
        return total("balsa_journal_sync_duration_seconds_count"), total("balsa_disk_written_bytes_total")

    writes_before, cpu_before = writes(), cpu_s()
    time.sleep(IDLE_S)
    cores = (cpu_s() - cpu_before) / IDLE_S
    syncs, written = (after - before for before, after in zip(writes_before, writes()))
    print(f"  {IDLE_S} s {what}, all nodes: {cores:.1%} of a core, {syncs:.0f} journal syncs, {written:.0f} bytes written", flush=True)
