"""Plays the kubelets of all nodes: runs the containers of pods as processes, and reports on them.

Each pod gets a network namespace with a new address. Each container has a process namespace, in
which it is process 1 unless the pod has `shareProcessNamespace`. It runs under the pod's user, in
the unpacked image as its read-only root. Names are resolved by /etc/hosts, which can lag as a DNS
cache does. The calling process must have network and mount namespaces of its own.
"""

import base64
import itertools
import os
import re
import shlex
import shutil
import signal
import subprocess
import threading
import time
import urllib.request
from collections import deque
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import psutil

from benchmarks.kubernetes.control_plane import ControlPlane
from benchmarks.support.coord_cluster import pause

BROKEN = "broken"  # the tag of an image whose programs fail at once
PREVIOUS = "previous"  # the tag of an image that runs the code of an earlier release
LOOK_S = 0.5
RESTART_S = 2.0
_PAUSE_CONTAINER = ("sh", "-c", '"$@"; exit', "pause")  # stays process 1, and reaps orphans
_PLAIN_HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
Json = dict[str, Any]


def sh(script: str) -> None:
    """Run commands that must succeed."""
    subprocess.run(["sh", "-ec", script], check=True)


def format_now() -> str:
    """Return the current time in Kubernetes' format."""
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def _expanded(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda name: variables.get(name[1], name[0]), text)


class Kubelet(threading.Thread):
    """All nodes; its files are in the working directory."""

    def __init__(self, plane: ControlPlane, image: Path, nodes: tuple[str, ...]) -> None:
        super().__init__(daemon=True)
        self.plane, self.image, self.nodes = plane, image, nodes
        self.pods: dict[str, Pod] = {}
        """By uid, also those that have ended."""
        self.hosts = Path("hosts").absolute()
        self.hosts.write_text("127.0.0.1 localhost\n")
        self.previous: Path | None = None
        """The checkout for the tag PREVIOUS."""
        self.layers: dict[str, dict[str, Path]] = {}
        """For each application image, the folders that it adds, by their path in a container."""
        self.stale_s = 0.0
        """How late everybody learns new addresses, except the pods in `up_to_date`."""
        self.up_to_date: set[str] = set()
        self.failing: set[str] = set()
        """The pods whose programs fail at their next start."""
        self._addresses: deque[tuple[float, dict[str, str]]] = deque(maxlen=1_000)
        self.numbers = itertools.count(2)
        self.is_over = False
        sh(
            f"mount -t tmpfs none /run; mount --bind {self.hosts} /etc/hosts; ip link set lo up;"
            # Without an address of its own, the bridge would change it with its pods.
            "ip link add pods address 02:00:00:00:00:01 type bridge;"
            "ip addr add 10.77.0.1/24 dev pods; ip link set pods up"
        )
        for name in nodes:
            meta = {"name": name, "labels": {"kubernetes.io/hostname": name}}
            plane.ask("POST", "/api/v1/nodes", {"metadata": meta})

    def run(self) -> None:
        """Start the pods that are given a node, and keep nodes and names up to date."""
        for turn in itertools.takewhile(lambda _: not self.is_over, itertools.count()):
            if turn % 20 == 0:
                self._report_nodes()
            listed = self.plane.ask("GET", "/api/v1/pods")["items"]
            for found in (each for each in listed if each["spec"].get("nodeName")):
                uid = found["metadata"]["uid"]
                if uid not in self.pods:
                    self.pods[uid] = Pod(self, found)
                    self.pods[uid].start()
                if found["metadata"].get("deletionTimestamp"):
                    self.pods[uid].deleted.set()
            self._publish_names()
            pause(LOOK_S)

    def _publish_names(self) -> None:
        now_s, pods = time.monotonic(), self.living()
        self._addresses.append((now_s, {pod.host: pod.address for pod in pods if pod.host}))
        views = {self.hosts: now_s - self.stale_s}
        for pod in pods:
            is_current = pod.pod_name in self.up_to_date
            views[pod.hosts] = now_s if is_current else max(pod.began_s, now_s - self.stale_s)
        for path, since_s in views.items():
            known = next(found for at_s, found in self._addresses if at_s >= since_s)
            lines = [f"{address} {host}\n" for host, address in known.items()]
            with path.open("r+") as file:  # in place, so that it is never empty
                file.write("".join(["127.0.0.1 localhost\n", *lines]).ljust(4096))

    def living(self, start: str = "") -> list[Pod]:
        """Return the pods that have not ended, and whose names begin like this."""
        pods = list(self.pods.values())
        return [pod for pod in pods if pod.is_alive() and pod.pod_name.startswith(start)]

    def _report_nodes(self) -> None:
        room = {"cpu": "8", "memory": "32Gi", "pods": "50"}
        ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": format_now()}
        for name in self.nodes:
            status = {"conditions": [ready], "capacity": room, "allocatable": room}
            self.plane.ask("PATCH", f"/api/v1/nodes/{name}/status", {"status": status})


class Pod(threading.Thread):
    """One pod, from its start until it is deleted."""

    def __init__(self, kubelet: Kubelet, found: Json) -> None:
        super().__init__(daemon=True)
        self._kubelet, self._ask, self.spec = kubelet, kubelet.plane.ask, found["spec"]
        meta, number = found["metadata"], next(kubelet.numbers)
        self.pod_name: str = meta["name"]
        self._space = f"/api/v1/namespaces/{meta['namespace']}"
        self._net, self.address = f"pod{number}", f"10.77.0.{number}"
        subdomain = self.spec.get("subdomain")
        self.host = subdomain and f"{self.pod_name}.{subdomain}.{meta['namespace']}.svc"
        self.container: Json = self.spec["containers"][0]
        self.folder = Path(f"pods/{self.pod_name}.{number}").absolute()
        self.folder.mkdir(parents=True)
        self.log = self.folder / "log"
        self.hosts = self.folder / "hosts"
        self.hosts.touch()
        self.deleted = threading.Event()
        self.is_ready = False
        self.began_s, self.ready_s, self.ended_s = time.monotonic(), 0.0, 0.0
        self.exit_code: int | None = None
        self._process: subprocess.Popen[bytes] | None = None

    def run(self) -> None:
        """Run the containers, again after each failure."""
        net, inside = self._net, f"ip -n {self._net}"
        sh(
            f"ip netns add {net}; ip link add {net} type veth peer name eth0 netns {net};"
            f"ip link set {net} master pods up; {inside} addr add {self.address}/24 dev eth0;"
            f"{inside} link set eth0 up; {inside} link set lo up"
        )
        self._volumes = {each["name"]: self._volume(each) for each in self.spec["volumes"]}
        self._report("Pending")
        for container in self.spec.get("initContainers", ()):
            while not self.deleted.is_set() and self._until_end(container) != 0:
                self.deleted.wait(RESTART_S)
        while not self.deleted.is_set():
            self.exit_code = self._until_end(self.container)
            if self.spec["restartPolicy"] == "Never":
                self._report("Failed" if self.exit_code else "Succeeded")
                self.deleted.wait()
            self.deleted.wait(RESTART_S)
        self.ended_s = time.monotonic()
        sh(f"ip netns delete {net}")
        with suppress(RuntimeError):  # one that has ended is deleted at once
            self._ask("DELETE", f"{self._space}/pods/{self.pod_name}", {"gracePeriodSeconds": 0})

    def command(self, words: list[str], container: Json | None = None) -> list[str]:
        """Return a command that runs these words in a container, as `kubectl exec` does."""
        container, root, user = container or self.container, self._kubelet.image, self._user
        binds = {
            each["mountPath"]: self._volumes[each["name"]] for each in container["volumeMounts"]
        }
        binds |= self._kubelet.layers.get(container["image"], {})
        if container["image"].endswith(PREVIOUS) and self._kubelet.previous:
            binds["/previous"] = self._kubelet.previous
            words = ["PYTHONPATH=/previous:/app", *words]
        script = [f"mkdir -p {root}{path}" for path in binds]
        script += [f"touch {root}/etc/hosts", f"mount --bind {root} {root}"]
        script += [f"mount --rbind {at} {root}{path}" for path, at in binds.items()]
        script += [f"mount --bind {self.hosts} {root}/etc/hosts"]
        script += [f"mount --rbind /dev {root}/dev", f"mount -t proc proc {root}/proc"]
        script += [f"mount -o remount,bind,ro {root}"]
        variables = [f"{name}={value}" for name, value in self._variables(container).items()]
        program = ["chroot", f"--userspec={user}", f"--groups={self._group}", str(root)]
        script += ["exec " + shlex.join([*program, "/usr/bin/env", "-i", *variables, *words])]
        isolated = ["unshare", "--mount", "--pid", "--kill-child", *self._init]
        return ["ip", "netns", "exec", self._net, *isolated, "sh", "-ec", "\n".join(script)]

    def main_process(self) -> psutil.Process | None:
        """Return the first process of the container, if that runs."""
        with suppress(psutil.NoSuchProcess):
            found = psutil.Process(self._process.pid).children() if self._process else []
            found = found[0].children() if found and self._init else found
            return min(found, key=psutil.Process.create_time, default=None)
        return None

    def send(self, number: int) -> None:
        """Send a signal to the first process of the container."""
        with suppress(psutil.NoSuchProcess):
            if first := self.main_process():
                first.send_signal(number)

    @property
    def _init(self) -> tuple[str, ...]:
        return _PAUSE_CONTAINER if self.spec.get("shareProcessNamespace") else ()

    @property
    def _user(self) -> str:
        return "{runAsUser}:{runAsGroup}".format_map(self.spec["securityContext"])

    @property
    def _group(self) -> int:
        return int(self.spec["securityContext"]["fsGroup"])

    def _until_end(self, container: Json) -> int:
        words = [*container["command"], *container.get("args", ())]
        fails = container["image"].endswith(BROKEN) or self.pod_name in self._kubelet.failing
        variables = self._variables(container)
        words = ["false"] if fails else [_expanded(word, variables) for word in words]
        command = self.command(words, container)
        with self.log.open("ab") as log:
            # Linux shares the processors among sessions, as among containers.
            process = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
        self._process = process
        while process.poll() is None and not self.main_process():
            pause(0.05)  # a kubelet stops a container only once it has started
        while process.poll() is None and not self.deleted.wait(LOOK_S):
            if "readinessProbe" in container:
                self._set_ready(self._probe(container))
            elif container is self.container:
                self._set_ready(True)
        self._set_ready(False)
        if process.poll() is None and "lifecycle" in container:
            hook = container["lifecycle"]["preStop"]["httpGet"]
            url = f"http://{self.address}:{hook['port']}{hook['path']}"
            with suppress(OSError):  # a container is stopped also if its hook fails
                _PLAIN_HTTP.open(url, timeout=self.spec["terminationGracePeriodSeconds"]).close()
        for number in (signal.SIGTERM, signal.SIGKILL):
            if process.poll() is None:
                self.send(number)
                with suppress(subprocess.TimeoutExpired):
                    process.wait(self.spec["terminationGracePeriodSeconds"])
        return process.wait()

    def _probe(self, container: Json) -> bool:
        probe = container["readinessProbe"]
        (port,) = (p for p in container["ports"] if p["name"] == probe["httpGet"]["port"])
        url = f"http://{self.address}:{port['containerPort']}{probe['httpGet']['path']}"
        for failures in range(probe["failureThreshold"] if self.is_ready else 1):
            if failures and self.deleted.wait(probe["periodSeconds"]):
                break
            with suppress(OSError), _PLAIN_HTTP.open(url, timeout=probe["timeoutSeconds"]):
                self.deleted.wait(probe["periodSeconds"] - LOOK_S if self.is_ready else 0)
                return True
        return False

    def _set_ready(self, is_ready: bool) -> None:
        if is_ready != self.is_ready:
            self.is_ready, self.ready_s = is_ready, self.ready_s or time.monotonic()
            self._report("Running")

    def _report(self, phase: str) -> None:
        ready = {"type": "Ready", "status": str(self.is_ready), "lastTransitionTime": format_now()}
        status = {"phase": phase, "podIP": self.address, "conditions": [ready]}
        with suppress(RuntimeError):  # it has been deleted
            self._ask("PATCH", f"{self._space}/pods/{self.pod_name}/status", {"status": status})

    def _variables(self, container: Json) -> dict[str, str]:
        found = {"PATH": "/usr/local/bin:/usr/bin:/bin", "HOME": "/"}
        for reference in container.get("envFrom", ()):
            entries = self._secret(reference["secretRef"]["name"])
            found |= {name: value.decode() for name, value in entries.items()}
        for each in container.get("env", ()):
            source = each.get("valueFrom", {})
            if key := source.get("secretKeyRef"):
                found[each["name"]] = self._secret(key["name"])[key["key"]].decode()
            else:
                text = self.pod_name if "fieldRef" in source else each["value"]
                found[each["name"]] = _expanded(text, found)
        return found

    def _secret(self, name: str) -> dict[str, bytes]:
        data = self._ask("GET", f"{self._space}/secrets/{name}")["data"]
        return {key: base64.b64decode(value) for key, value in data.items()}

    def _volume(self, volume: Json) -> Path:
        folder, files = self.folder / str(volume["name"]), dict[str, bytes]()
        if claim := volume.get("persistentVolumeClaim"):
            found = self._ask("GET", f"{self._space}/persistentvolumeclaims/{claim['claimName']}")
            folder = Path("volumes", found["spec"]["volumeName"]).absolute()
        elif secret := volume.get("secret"):
            files = self._secret(secret["secretName"])
            if "items" in secret:
                files = {
                    item["path"]: files[item["key"]]
                    for item in secret["items"]
                    if item["key"] in files or not secret.get("optional")
                }
        elif settings := volume.get("configMap"):
            data = self._ask("GET", f"{self._space}/configmaps/{settings['name']}")["data"]
            files = {name: text.encode() for name, text in data.items()}
        folder.mkdir(parents=True, exist_ok=True)
        os.chown(folder, 0, self._group)
        folder.chmod(0o2775)
        for name, content in files.items():
            (folder / name).write_bytes(content)
            (folder / name).chmod(volume.get("secret", {}).get("defaultMode", 0o644))
        return folder


def can_run() -> bool:
    """Whether this process may create what pods need."""
    return os.geteuid() == 0 and all(map(shutil.which, ("ip", "unshare", "chroot")))
