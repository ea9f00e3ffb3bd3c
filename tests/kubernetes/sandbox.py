"""Containers without an engine: the image's files in bubblewrap, each pod in a network of its own, and a name server.

Everything here expects to be root in namespaces of its own, which `run` makes. They end with it.
"""

import json, os, shutil, socket, struct, subprocess, threading

GATEWAY = "10.99.0.1"


def run(*command, **options):
    """What a command prints. It must end well."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, **options)
    assert done.returncode == 0, f"{' '.join(command)}: code {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def write(path, text):
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, "w") as file:
        file.write(text)
    return path


class Image:
    """The archive as skopeo and umoci read it. Both check its digests."""

    def __init__(self, archive, work):
        run("skopeo", "copy", f"oci-archive:{archive}", f"oci:{work}/layout:tried")
        run("umoci", "unpack", "--image", f"{work}/layout:tried", f"{work}/bundle")
        os.chmod(f"{work}/bundle", 0o755)
        self.root = f"{work}/bundle/rootfs"
        self.config = json.loads(run("skopeo", "inspect", "--config", f"oci-archive:{archive}"))["config"]
        self.user = tuple(map(int, self.config["User"].split(":")))
        self.files = [os.path.join(folder, name)[len(self.root):] for folder, _, names in os.walk(self.root) for name in names]

    def command(self, words, mounts, env=(), network=None, user=None):
        """What runs `words` as process 1 on a read-only root. `mounts`: (outside, inside, whether it is writable)."""
        uid, gid = user or self.user
        command = ["nsenter", *([f"--net={network}"] if network else []), f"--setuid={uid}", f"--setgid={gid}"]
        command += ["bwrap", "--unshare-user", "--unshare-pid", "--as-pid-1", "--unshare-ipc", "--die-with-parent"]
        command += ["--ro-bind", self.root, "/", "--proc", "/proc", "--dev", "/dev", "--chdir", self.config["WorkingDir"]]
        for folder in "/proc", "/dev":
            os.makedirs(self.root + folder, exist_ok=True)
        for outside, inside, is_writable in mounts:
            # An engine makes the mount points in a layer of the container's own.
            os.makedirs(self.root + inside, exist_ok=True) if os.path.isdir(outside) else write(self.root + inside, "")
            command += ["--bind" if is_writable else "--ro-bind", outside, inside]
        command.append("--clearenv")
        for name, value in [pair.split("=", 1) for pair in self.config["Env"]] + list(env):
            command += ["--setenv", name, value]
        return command + ["--", *words]


def host_tools(words, mounts, env, network, user):
    """Like `Image.command`, for an image with sh and kubectl. This machine's programs stand in for it."""
    command = ["nsenter", f"--net={network}", "bwrap", "--die-with-parent", "--dev", "/dev", "--proc", "/proc", "--clearenv"]
    folders = [(folder, folder, False) for folder in ("/usr", "/bin", "/lib", "/lib64") if os.path.exists(folder)]
    for outside, inside, is_writable in folders + [(shutil.which("kubectl"), "/tools/kubectl", False)] + mounts:
        command += ["--dir", os.path.dirname(inside), "--bind" if is_writable else "--ro-bind", outside, inside]
    for name, value in [("PATH", "/tools:/usr/bin:/bin"), *env]:
        command += ["--setenv", name, value]
    return command + ["--remount-ro", "/", "--", "setpriv", f"--reuid={user[0]}", f"--regid={user[1]}", "--clear-groups", *words]


def inside(sandbox):
    """The id of the process that a sandbox runs; None before it began and once it has ended."""
    try:
        with open(f"/proc/{sandbox.pid}/task/{sandbox.pid}/children") as file:
            return next(map(int, file.read().split()), None)
    except OSError:
        return None


def make_bridge():
    """Joins the pods' networks. It leads nowhere else."""
    run("ip", "-batch", "-", input=f"""
        link set lo up
        link add pods address 02:00:00:00:00:01 type bridge
        address add {GATEWAY}/24 dev pods
        link set pods up
    """)


class Network:
    """A pod's network, which has the address 10.99.0.`number`."""

    def __init__(self, path, number):
        self.path, self.link, self.address = write(path, ""), f"pod{number}", f"10.99.0.{number}"
        run("unshare", f"--net={path}", "true")
        # Whoever has an address has its hardware address too, so that no neighbour remembers a wrong one.
        run("ip", "-batch", "-", input=f"""
            link add {self.link} type veth peer name eth0 address 02:00:00:00:00:{number:02x} netns {path}
            link set {self.link} master pods up
        """)
        run("nsenter", f"--net={path}", "ip", "-batch", "-", input=f"""
            link set lo up
            address add {self.address}/24 dev eth0
            link set eth0 up
        """)

    def end(self):
        run("ip", "link", "delete", self.link)
        run("umount", "--lazy", self.path)


class NameServer:
    """Answers questions for IPv4 addresses from `table`; from `instead` while that is set; and none while it `is_silent`."""

    def __init__(self):
        self.table, self.instead, self.is_silent = {}, None, False
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((GATEWAY, 53))
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        while True:
            question, asker = self.socket.recvfrom(512)
            if not self.is_silent:
                self.socket.sendto(self.answer(question), asker)

    def answer(self, question):
        """RFC 1035, 4.1."""
        labels, at = [], 12
        while question[at]:
            labels.append(question[at + 1:at + 1 + question[at]].decode())
            at += 1 + question[at]
        address = (self.table if self.instead is None else self.instead).get(".".join(labels).lower())
        is_answered = address is not None and question[at + 1:at + 3] == b"\0\1"
        header = question[:2] + struct.pack("!5H", 0x8580 if address else 0x8583, 1, is_answered, 0, 0)
        record = struct.pack("!3HIH", 0xC00C, 1, 1, 5, 4) + socket.inet_aton(address) if is_answered else b""
        return header + question[12:at + 5] + record
