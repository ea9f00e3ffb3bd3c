"""A Kubernetes on one machine. Its API server, controllers and scheduler are the real ones.

`Machines` stands in for the rest: kubelets, the maker of volumes, and the cluster's DNS. It runs what the API server says
and knows nothing of Balsa. It applies neither limits of resources nor a seccomp profile.
"""

import base64, contextlib, itertools, json, os, re, secrets, signal, ssl, subprocess, threading, time
import urllib.error, urllib.request

from sandbox import GATEWAY, NameServer, Network, host_tools, inside, run, write

NAMESPACE = "logs"
DOMAIN = f"{NAMESPACE}.svc.cluster.local"
OBJECTS = f"/api/v1/namespaces/{NAMESPACE}"
PODS = f"{OBJECTS}/pods"
STORAGE_CLASS = "quick"
CONTROLLERS = [
    "statefulset", "disruption", "endpointslice", "serviceaccount", "garbage-collector", "persistentvolume-binder",
    "persistentvolume-protection", "persistentvolumeclaim-protection", "job", "root-ca-certificate-publisher",
]


def fetch(request, trust=None, timeout=30):
    """The status and the text of an answer. Without `trust` any certificate will do, as for a kubelet's probes."""
    trust = trust or ssl._create_unverified_context()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trust))
    try:
        with opener.open(request, timeout=timeout) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


def expand(text, env):
    return re.sub(r"\$\((\w+)\)", lambda found: env.get(found[1], found[0]), text)


class ControlPlane:
    def __init__(self, work, etcd):
        self.work, self.token, self.url = work, secrets.token_hex(), f"https://{GATEWAY}:6443"
        self.authority, self.kubeconfig, key = f"{work}/api/apiserver.crt", f"{work}/api/kubeconfig", f"{work}/api/accounts.key"
        os.mkdir(f"{work}/api", 0o700)
        write(self.kubeconfig, json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "trial",
            "clusters": [{"name": "trial", "cluster": {"server": self.url, "certificate-authority": self.authority}}],
            "users": [{"name": "trial", "user": {"token": self.token}}],
            "contexts": [{"name": "trial", "context": {"cluster": "trial", "user": "trial", "namespace": NAMESPACE}}],
        }))
        tokens = write(f"{work}/api/tokens", f"{self.token},trial,trial,system:masters\n")
        run("openssl", "genrsa", "-out", key, "2048")
        self.start(
            "kube-apiserver", f"--etcd-servers={etcd}", f"--cert-dir={work}/api", f"--token-auth-file={tokens}",
            f"--bind-address={GATEWAY}", f"--advertise-address={GATEWAY}", "--service-cluster-ip-range=10.96.0.0/24",
            f"--service-account-issuer={self.url}", f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}",
            "--authorization-mode=RBAC", "--disable-admission-plugins=TaintNodesByCondition",
        )

    def start(self, program, *options):
        with open(f"{self.work}/{program}.log", "w") as log:
            subprocess.Popen([program, *options], stdout=log, stderr=log)

    def start_controllers(self):
        common = [f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        controllers = ",".join(f"{name}-controller" for name in CONTROLLERS)
        self.start("kube-controller-manager", *common, f"--controllers={controllers}", f"--root-ca-file={self.authority}",
                   f"--flex-volume-plugin-dir={self.work}/api/flex")
        self.start("kube-scheduler", *common)

    def is_ready(self):
        return os.path.exists(self.authority[:-3] + "key") and self.ask("GET", "/readyz")[0] == 200

    def ask(self, method, path, body=None):
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        request = urllib.request.Request(self.url + path, body and json.dumps(body).encode(), headers, method=method)
        return fetch(request, ssl.create_default_context(cafile=self.authority))

    def call(self, method, path, body=None):
        status, text = self.ask(method, path, body)
        assert status in (200, 201), f"{method} {path}: {status} {text}"
        return json.loads(text)

    def items(self, path):
        return self.call("GET", path)["items"]


class Pod(threading.Thread):
    """Runs a pod's container again and again, probes it, and tells the API server how it is."""

    def __init__(self, machines, pod, number):
        super().__init__(daemon=True)
        self.api, self.image, self.pod, self.spec = machines.api, machines.image, pod, pod["spec"]
        self.name, self.uid, (self.container,) = pod["metadata"]["name"], pod["metadata"]["uid"], self.spec["containers"]
        self.dir, self.log = f"{machines.work}/pods/{self.uid}", f"{machines.work}/{self.name}.log"
        self.network, self.deleted = Network(f"{self.dir}/network", number), threading.Event()
        self.user = self.spec["securityContext"]["runAsUser"], self.spec["securityContext"]["runAsGroup"]
        names = [f"{self.spec['hostname']}.{self.spec['subdomain']}.{DOMAIN}"] if "subdomain" in self.spec else []
        self.mounts = machines.resolver(self.dir, dict.fromkeys(names, self.network.address)) + self.mounts_of(self.container)
        self.env = self.env_of(self.container)
        self.process, self.is_ready, self.exit_codes, self.times_alive, self.was_killed = None, False, [], 0, False

    def mounts_of(self, container):
        return [(self.volume(mount["name"]), mount["mountPath"], not mount.get("readOnly")) for mount in container["volumeMounts"]]

    def env_of(self, container):
        env = {"KUBERNETES_SERVICE_HOST": GATEWAY, "KUBERNETES_SERVICE_PORT": "6443"}
        for source in container.get("envFrom", []):
            env |= self.secret(source["secretRef"]["name"])
        for variable in container["env"]:
            if "value" in variable:
                env[variable["name"]] = expand(variable["value"], env)
            elif source := variable["valueFrom"].get("secretKeyRef"):
                env[variable["name"]] = self.secret(source["name"])[source["key"]]
            else:
                section, field = variable["valueFrom"]["fieldRef"]["fieldPath"].split(".")
                env[variable["name"]] = self.pod[section][field]
        return env

    def secret(self, name):
        return {key: base64.b64decode(text).decode() for key, text in self.api.call("GET", f"{OBJECTS}/secrets/{name}")["data"].items()}

    def files(self, kind, source):
        if kind == "projected":
            return {name: text for part in source["sources"] for one in part.items() for name, text in self.files(*one).items()}
        if kind == "serviceAccountToken":
            request = f"{OBJECTS}/serviceaccounts/{self.spec['serviceAccountName']}/token"
            return {source["path"]: self.api.call("POST", request, {"spec": {}})["status"]["token"]}
        files = self.secret(source["secretName"]) if kind == "secret" else self.api.call("GET", f"{OBJECTS}/configmaps/{source['name']}")["data"]
        return {item["path"]: files[item["key"]] for item in source["items"]} if "items" in source else files

    def volume(self, name):
        """A volume's folder. It belongs to root, and to the pod's `fsGroup`."""
        volume = next(volume for volume in self.spec["volumes"] if volume["name"] == name)
        group, folder = self.spec["securityContext"].get("fsGroup", 0), f"{self.dir}/{name}"
        if claim := volume.get("persistentVolumeClaim"):
            bound = self.api.call("GET", f"{OBJECTS}/persistentvolumeclaims/{claim['claimName']}")["spec"]["volumeName"]
            folder = self.api.call("GET", f"/api/v1/persistentvolumes/{bound}")["spec"]["hostPath"]["path"]
        if claim or "emptyDir" in volume:
            os.makedirs(folder, exist_ok=True)
            os.chown(folder, 0, group)
            os.chmod(folder, 0o2775)
            return folder
        kind, source = next(item for item in volume.items() if item[0] != "name")
        for key, text in self.files(kind, source).items():
            os.chown(write(f"{folder}/{key}", text), 0, group)
            os.chmod(f"{folder}/{key}", source["defaultMode"])
        return folder

    def command(self, *words):
        """What `kubectl exec` would run."""
        return self.image.command(words, self.mounts, self.env.items(), self.network.path, self.user)

    def run(self):
        self.report(False)
        for init in self.spec.get("initContainers", []):
            run(*host_tools(init["command"], self.mounts_of(init), self.env_of(init).items(), self.network.path, self.user))
        while not self.deleted.is_set():
            words = self.image.config["Entrypoint"] + [expand(word, self.env) for word in self.container["args"]]
            with open(self.log, "a") as log:
                self.process = subprocess.Popen(self.command(*words), stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            self.watch()
            self.exit_codes.append(self.stop())
            is_job = self.spec["restartPolicy"] == "Never"
            self.report(False, "Running" if not is_job else "Failed" if self.exit_codes[0] else "Succeeded")
            if is_job:
                self.network.end()
                self.deleted.set()
                return
            self.deleted.wait(2)
        self.network.end()
        self.api.ask("DELETE", f"{PODS}/{self.name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def watch(self):
        """Returns when the container has ended, or is to end."""
        due = {kind: time.monotonic() + 1 for kind in ("livenessProbe", "readinessProbe") if kind in self.container}
        failures = dict.fromkeys(due, 0)
        while self.process.poll() is None and not self.deleted.wait(0.1):
            for kind in [kind for kind in due if due[kind] < time.monotonic()]:
                probe = self.container[kind]
                due[kind] = time.monotonic() + probe["periodSeconds"]
                is_well = 200 <= self.get(**probe["httpGet"], timeout=probe["timeoutSeconds"])[0] < 400
                failures[kind] = 0 if is_well else failures[kind] + 1
                has_failed = failures[kind] >= probe["failureThreshold"]
                if kind == "livenessProbe":
                    self.times_alive += is_well
                    if has_failed:
                        self.was_killed = True
                        return
                elif has_failed if self.is_ready else is_well:
                    self.report(is_well)

    def get(self, scheme, port, path, timeout=5):
        port = next((named["containerPort"] for named in self.container["ports"] if named["name"] == port), port)
        return fetch(f"{scheme.lower()}://{self.network.address}:{port}{path}", timeout=timeout)

    def stop(self):
        if process := inside(self.process):
            with contextlib.suppress(ProcessLookupError):
                os.kill(process, signal.SIGTERM)
        try:
            return self.process.wait(self.spec["terminationGracePeriodSeconds"])
        except subprocess.TimeoutExpired:
            self.was_killed = True
            self.process.kill()
            return self.process.wait()

    def report(self, is_ready, phase="Running"):
        condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
        status = {"phase": phase, "podIP": self.network.address, "podIPs": [{"ip": self.network.address}], "conditions": [condition]}
        self.api.call("PATCH", f"{PODS}/{self.name}/status", {"metadata": {"uid": self.uid}, "status": status})
        self.is_ready = is_ready


class Machines:
    """Does what is due each time that `step` is called. A new pod gets an address that no pod had, or the one in `next_address`."""

    def __init__(self, api, image, work):
        self.api, self.image, self.work, self.names = api, image, work, NameServer()
        self.pods, self.next_address, self.numbers = {}, {}, itertools.count(10)

    def add(self, name, zone):
        labels, room = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}, {"cpu": "8", "memory": "32Gi", "pods": "10"}
        self.api.call("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": {"capacity": room}})

    def running(self):
        return {pod.name: pod for pod in self.pods.values() if not pod.deleted.is_set()}

    def resolver(self, folder, hosts):
        """The files with which a pod looks names up."""
        hosts = "127.0.0.1 localhost\n" + "".join(f"{address} {name}\n" for name, address in hosts.items())
        resolver = f"search {DOMAIN} svc.cluster.local cluster.local\nnameserver {GATEWAY}\noptions ndots:5\n"
        return [(write(f"{folder}/{name}", text), f"/etc/{name}", False) for name, text in [("hosts", hosts), ("resolv.conf", resolver)]]

    def step(self):
        self.make_volumes()
        self.run_pods()
        self.publish_names()

    def make_volumes(self):
        for claim in self.api.items(f"/api/v1/namespaces/{NAMESPACE}/persistentvolumeclaims"):
            about, wanted = claim["metadata"], claim["spec"]
            folder = f"{self.work}/disks/{about['uid']}"
            if wanted.get("storageClassName") == STORAGE_CLASS and not os.path.exists(folder):
                os.makedirs(f"{folder}/lost+found", 0o700)
                self.api.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": about["uid"]}, "spec": {
                    "storageClassName": STORAGE_CLASS, "accessModes": wanted["accessModes"], "capacity": wanted["resources"]["requests"],
                    "claimRef": {key: about[key] for key in ("namespace", "name", "uid")}, "hostPath": {"path": folder},
                }})

    def run_pods(self):
        for pod in self.api.items(PODS):
            about = pod["metadata"]
            if about["uid"] not in self.pods and pod["spec"].get("nodeName"):
                address = self.next_address.get(about["name"])
                if any(other.is_alive() and other.network.address == address for other in self.pods.values()):
                    continue
                self.next_address.pop(about["name"], None)
                self.pods[about["uid"]] = Pod(self, pod, int(address.split(".")[3]) if address else next(self.numbers))
                self.pods[about["uid"]].start()
            if "deletionTimestamp" in about and about["uid"] in self.pods:
                self.pods[about["uid"]].deleted.set()

    def publish_names(self):
        """There is no proxy, so the name of a service leads to one of its pods."""
        table = {}
        for part in self.api.items(f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices"):
            service = f"{part['metadata']['labels']['kubernetes.io/service-name']}.{DOMAIN}"
            for endpoint in part.get("endpoints") or []:
                if endpoint["conditions"]["ready"]:
                    table[service] = endpoint["addresses"][0]
                    if "hostname" in endpoint:
                        table[f"{endpoint['hostname']}.{service}"] = endpoint["addresses"][0]
        self.names.table = table
