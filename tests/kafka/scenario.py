"""What the scenarios share. `tests/outside/kafka/scenarios.rs` starts each in a scratch folder, as `run SERVERS WORK [VARIANT]`.

WORK is the folder to install programs in. BALSA names the command line, and PORTS the first of ten free ports. A scenario
prints `kill NODE` or `start NODE`, and gets a line back once that is done. All other output goes to standard error.
"""

import contextlib
import ctypes
import fcntl
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

SERVERS, WORK = sys.argv[1], Path(sys.argv[2])
VARIANT = sys.argv[3] if len(sys.argv) > 3 else None
HERE = Path(sys.argv[0]).resolve().parent
BALSA = [os.environ["BALSA"], "--servers", SERVERS]
QUICK_START = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
JAVA = ["java", *QUICK_START, "-Xmx256m", "-cp", f"{WORK}/target/classes:{WORK}/target/dependency/*"]
COORDINATOR = ":consumers"  # Its leader coordinates all groups and transactions.
TIMEOUT_S = 120
POLL_S = 0.25
BEGAN = time.monotonic()


def step(what):
    print(f"{time.monotonic() - BEGAN:5.1f} s: {what}", file=sys.stderr)


def wait_for(what, condition, poll_s=POLL_S):
    """Returns the first true result of the condition. Fails at once if a program exits by itself."""
    step(f"waiting for {what}")
    deadline = time.monotonic() + TIMEOUT_S
    while not (result := condition()):
        exited = [program for program in Program.running if program.process.poll() is not None]
        if exited or time.monotonic() > deadline:
            for program in exited or Program.running:
                print(f"--- {program.log}\n{program.log.read_text(errors='replace')[-4000:]}", file=sys.stderr)
            raise AssertionError(f"{'a program exited' if exited else 'timed out'} while waiting for {what}")
        time.sleep(poll_s)
    return result


def output_of(command, lines=(), **options):
    text = "".join(f"{line}\n" for line in lines)
    options = {"timeout": TIMEOUT_S, "check": True} | options
    return subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, **options).stdout


class Program:
    """Runs until it is killed, or the scenario exits."""

    running = []

    def __init__(self, name, command, **options):
        def die_with_parent():
            ctypes.CDLL(None).prctl(1, signal.SIGKILL)  # PR_SET_PDEATHSIG

        self.output, self.log = Path(f"{name}.out"), Path(f"{name}.log")
        with self.output.open("w") as output, self.log.open("w") as log:
            files = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": log}
            self.process = subprocess.Popen(command, preexec_fn=die_with_parent, **files, **options)
        Program.running.append(self)

    def lines(self):
        return self.output.read_text().split("\n")[:-1]

    def kill(self, how=signal.SIGKILL):
        Program.running.remove(self)
        self.process.send_signal(how)
        self.process.wait(TIMEOUT_S)


def install(sources, *commands):
    WORK.mkdir(parents=True, exist_ok=True)
    with (WORK / "install.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # A scenario's variants share the folder.
        install_if_outdated(sources, commands)


def install_if_outdated(sources, commands):
    marker = WORK / "installed"
    if marker.exists() and all(source.stat().st_mtime <= marker.stat().st_mtime for source in sources):
        return
    step("installing")
    environment = {"MAVEN_OPTS": " ".join(QUICK_START)} | dict(os.environ)
    for command in commands:
        subprocess.run(command, cwd=HERE, env=environment, check=True, stdin=subprocess.DEVNULL, stdout=sys.stderr)
    marker.touch()


def install_with_maven():
    sources = list(HERE.glob("*.java"))
    options = ["--quiet", "--batch-mode", f"-Dmaven.repo.local={WORK}/repository", f"-Dwork={WORK}/target"]
    commands = [["mvn", *options, "dependency:copy-dependencies", "-DincludeScope=runtime"]]
    if sources:
        paths = ["-cp", f"{WORK}/target/dependency/*", "-d", f"{WORK}/target/classes"]
        commands.append(["javac", *(f"-J{option}" for option in QUICK_START), *paths, *sources])
    install([HERE / "pom.xml", *sources], *commands)


def install_with_pip(*packages):
    """Returns the Python that has the packages."""
    pip = [WORK / "venv/bin/pip", "install", "--quiet", "--disable-pip-version-check", *packages]
    install([HERE / "run"], ["python3", "-m", "venv", WORK / "venv"], pip)
    return WORK / "venv/bin/python"


def balsa(*words, **options):
    """The objects that a command prints."""
    return [json.loads(line) for line in output_of([*BALSA, *map(str, words), "-o", "json"], **options).splitlines()]


def read(topic):
    """The records that Balsa's own client gets. For polling: a topic that is missing or has no leader yields fewer."""
    return balsa("read", topic, check=False, stderr=subprocess.DEVNULL)


def consume(topic, isolation="read_committed"):
    """The records that a Kafka consumer gets. Unlike Balsa's client, it filters aborted records itself."""
    settings = ["-X", f"isolation.level={isolation}", "-X", "fetch.wait.max.ms=10", "-X", "log_level=2"]
    lines = output_of(["kcat", "-b", SERVERS, "-C", "-t", topic, "-e", "-E", "-q", "-J", *settings]).splitlines()
    return [record | {"value": record["payload"]} for record in map(json.loads, lines)]


def append(topic, pairs):
    balsa("append", topic, "--json", lines=(json.dumps({"key": key, "value": value}) for key, value in pairs))


def partitions(topic):
    """Describes the partitions, once each has a leader."""

    def led():
        described = [one for status in balsa("status", check=False) for one in status["partitions"] if one["topic"] == topic]
        return all(one["leader"] and one["tail"] is not None for one in described) and described

    return led() or wait_for(f"the leaders of {topic}", led)


def compact(*topics):
    """Runs a pass over each topic, which must leave gaps in it."""
    step(f"compacting {', '.join(topics)}")
    for command in [subprocess.Popen([*BALSA, "topic", "compact", topic], stdout=sys.stderr) for topic in topics]:
        assert command.wait(TIMEOUT_S) == 0, f"{command.args} failed"
    for topic in topics:
        appended = sum(one["tail"] - one["start"] for one in partitions(topic))
        assert len(balsa("read", topic)) < appended, f"{topic} still has all its {appended} records"


def wait_until_healthy():
    wait_for("a healthy cluster", lambda: subprocess.run([*BALSA, "status", "--check"], capture_output=True).returncode == 0)


@contextlib.contextmanager
def node_killed(node):
    """Kills the node, or the S3 server if it is "store", and starts it again after the block."""

    def request(action):
        step(f"{action} node {node}")
        print(action, node, flush=True)
        assert sys.stdin.readline(), "the test is gone"

    request("kill")
    yield
    request("start")


@contextlib.contextmanager
def leader_killed(topic, after=lambda: None):
    """Kills the leader of the topic's first partition, and starts it again after the block.

    `after` is called just before the kill, to start work that the kill interrupts.
    """
    wait_until_healthy()
    node = partitions(topic)[0]["leader"]
    step(f"node {node} leads {topic}")
    after()
    with node_killed(node):
        yield
