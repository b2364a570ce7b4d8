"""Installs the chart on Kubernetes' real control plane, and does what operators fear there.

    OFFLINE=1 ROOT=/tmp/image .ci/image
    python -m benchmarks.kubernetes.chart /tmp/image [DRILL]...

The pods are real processes from that image, with TLS and users (kubelet.py). A program writes keys
and enqueues jobs all the while. Everything runs in a network namespace of its own. Without
names, all drills run.
"""

import base64
import contextlib
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click

import coord
from benchmarks.kubernetes.control_plane import PROGRAMS, ControlPlane
from benchmarks.kubernetes.kubelet import BROKEN, PREVIOUS, Kubelet, Pod, can_run
from benchmarks.support.coord_cluster import pause
from coord.workers import App, Job, JobId, State

CHART = Path(__file__).resolve().parents[2] / "deploy/kubernetes/chart"
NEEDED = (*PROGRAMS, "kube-scheduler", "helm", "kubectl")
NODES = ("a", "b", "c", "d")
PATIENCE_S = 240.0
LONG_JOB_S = 20
DNS_CACHE_S = 30
REPAIR_S = 20
JOBS = """
import time
from coord.workers import App, Context
app = App()

@app.job
def nap(ctx: Context, seconds: int) -> int:
    ctx.progress(0)
    time.sleep(seconds)
    return ctx.attempt
"""
_USER = random.randrange(10_000, 60_000)
_BUCKET = {"image": "copy", "volumeMounts": [{"name": "bucket", "mountPath": "/bucket"}]}
BACKUP = {
    "schedule": "0 0 29 2 *",
    "upload": _BUCKET | {"command": ["sh", "-ec", "cp /backups/*.snap /bucket/last.snap"]},
    "volumes": [{"name": "bucket", "persistentVolumeClaim": {"claimName": "bucket"}}],
}
DOWNLOAD = _BUCKET | {"command": ["cp", "/bucket/$(FILE)", "/backups"]}
VALUES = {
    "users": {"enabled": True},
    "gateway": {"enabled": True},
    "podSecurityContext": {"runAsUser": _USER, "runAsGroup": _USER, "fsGroup": _USER},
    "workers": {
        "shop": {
            "app": "jobs:app",
            "image": {"tag": "shop"},
            "slots": 2,
            "graceSeconds": 30,
            "extraEnv": [{"name": "PYTHONPATH", "value": "/app"}],
            "volumes": [{"name": "app", "configMap": {"name": "app"}}],
            "volumeMounts": [{"name": "app", "mountPath": "/app"}],
        }
    },
}


def run(words: str, *more: str, text: str | None = None) -> str:
    """Run helm or kubectl, and return its output; raise RuntimeError if it fails."""
    command = [*words.split(), *more, "--kubeconfig=kubeconfig", "--namespace=jobs"]
    ran = subprocess.run(
        command, input=text, capture_output=True, text=True, check=False, start_new_session=True
    )
    if ran.returncode or "violate PodSecurity" in ran.stderr:
        raise RuntimeError(f"{words}: {ran.stderr}")
    return ran.stdout


def until(what: str, holds: Callable[[], object]) -> None:
    """Wait for something that nobody announces."""
    end_s = time.monotonic() + PATIENCE_S
    while not holds():
        if time.monotonic() > end_s:
            raise RuntimeError(f"waited in vain for {what}")
        pause(0.2)


def prepare_namespace(plane: ControlPlane) -> None:
    """Create a restricted namespace, and volumes to be claimed."""
    run("kubectl create namespace jobs")
    for mode in ("enforce", "warn"):
        run(f"kubectl label namespace jobs pod-security.kubernetes.io/{mode}=restricted")
    for number in range(16):
        spec = {"capacity": {"storage": "8Gi"}, "accessModes": ["ReadWriteOnce"]}
        volume = {
            "metadata": {"name": f"v{number}"},
            "spec": spec | {"hostPath": {"path": "/v"}},
        }
        plane.ask("POST", "/api/v1/persistentvolumes", volume)
    until("an account", lambda: "default" in run("kubectl get serviceaccounts"))


class Load(threading.Thread):
    """Writes a key every 50 ms, and enqueues a job with each fifth."""

    def __init__(self, client: coord.Client, app: App) -> None:
        super().__init__(daemon=True)
        self.client, self.app = client, app
        self.keys: list[bytes] = []
        self.jobs: list[JobId] = []
        self.longest_s, self.errors, self.is_over = 0.0, 0, False
        self.writing = threading.Lock()
        """Hold it to suspend the load."""

    def run(self) -> None:
        """See Thread."""
        last_s = time.monotonic()
        while not self.is_over:
            self.writing.acquire()
            try:
                self.client.put(key := b"load/%d" % len(self.keys))
                self.keys.append(key)
                self.longest_s = max(self.longest_s, time.monotonic() - last_s)
                last_s = time.monotonic()
                if len(self.keys) % 5 == 0:
                    self.jobs.append(self.app.jobs.enqueue("default", Job("nap", {"seconds": 0})))
            except coord.CoordError:
                self.errors += 1
            finally:
                self.writing.release()
            pause(0.05)

    @contextlib.contextmanager
    def during(self, what: str) -> Iterator[None]:
        """Print a row for a drill, and check that nothing acknowledged is missing after it."""
        self.longest_s, before = 0.0, (len(self.keys), len(self.jobs), self.errors)
        began_s = time.monotonic()
        yield
        took_s, count = time.monotonic() - began_s, len(self.keys)
        until("a write", lambda: len(self.keys) > count)
        keys, jobs = set(self.keys), list(self.jobs)
        lost = len(keys - {kv.key for kv in self.client.get("load/", prefix=True).kvs})
        ended = self.app.results(map(self.app.handle, jobs), timeout=PATIENCE_S)
        lost += sum(each.error is not None for each in ended)
        counts = [
            now - then
            for now, then in zip((len(keys), len(jobs), self.errors), before, strict=True)
        ]
        cells = (
            what,
            f"{took_s:.0f} s",
            *counts,
            lost,
            f"{self.longest_s:.2f} s",
            f"{os.getloadavg()[0]:.1f}",
        )
        click.echo("| " + " | ".join(map(str, cells)) + " |")
        assert not lost


class Drills:
    """One release of the chart."""

    load: Load

    def __init__(self, plane: ControlPlane, kubelet: Kubelet, *, has_tls: bool) -> None:
        self.plane, self.kubelet = plane, kubelet
        self.access: dict[str, Any] = {}
        self.values = dict[str, Any](VALUES, tls={"enabled": has_tls})
        self.chart = CHART
        if kubelet.previous:
            self.chart = next(kubelet.previous.glob("[!.]*/**/Chart.yaml")).parent
            self.values["image"] = {"tag": PREVIOUS}

    def helm(self, words: str, **changes: Any) -> str:
        """Install or upgrade; if that succeeds, these values stay."""
        is_open = {"allowOpen": True} if self.chart == CHART else {}  # unknown to earlier charts
        text = json.dumps(self.values | changes | is_open)
        output = run(f"helm {words} coord", str(self.chart), "--values=-", text=text)
        self.values |= changes
        return output

    def refusal(self, **changes: Any) -> str:
        """Return why an upgrade would be refused; empty if it would not."""
        text = json.dumps(self.values | changes)
        try:
            run("helm upgrade --dry-run=server coord", str(self.chart), "--values=-", text=text)
        except RuntimeError as error:
            return str(error)
        return ""

    def members(self) -> list[Pod]:
        """Return the living pods of members, by name."""
        found = [pod for pod in self.kubelet.living() if pod.host]
        return sorted(found, key=lambda pod: pod.pod_name)

    def settle(self, count: int = 3) -> None:
        """Wait until so many members are ready, also in the eyes of the budget."""

        def is_settled() -> bool:
            pods = [each for each in self.members() if each.is_ready and not each.deleted.is_set()]
            budget = self.plane.ask(
                "GET", "/apis/policy/v1/namespaces/jobs/poddisruptionbudgets/coord"
            )
            return len(pods) == count and bool(budget["status"]["disruptionsAllowed"])

        until(f"{count} members", is_settled)

    def as_root(self, words: str) -> str:
        """Run a command of coord in the first pod."""
        login = ["env", "COORD_USER=root", f"COORD_PASSWORD={self.access['password']}"]
        command = self.members()[0].command([*login, *words.split(), "--timeout=60"])
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout

    def read_secret(self, name: str) -> None:
        """Store its keys as files."""
        for key, value in json.loads(run(f"kubectl get secret {name} -o json"))["data"].items():
            Path(key).write_bytes(base64.b64decode(value))
            Path(key).chmod(0o600)

    @contextlib.contextmanager
    def rolling(self) -> Iterator[None]:
        """Wait until the block has replaced all members, and check that it went one by one."""
        before = self.members()
        yield
        until("new members", lambda: not any(pod.is_alive() for pod in before))
        self.settle()
        after = self.members()
        assert all(new.ready_s < old.ended_s for old, new in zip(before, after[1:], strict=False))

    def prepare(self) -> None:
        """Create the namespace with the application, and validate the manifests."""
        prepare_namespace(self.plane)
        run("kubectl create configmap app", f"--from-literal=jobs.py={JOBS}")
        run("kubectl apply --dry-run=server -f -", text=self.helm("template --dry-run=server"))
        plain = CHART.with_name("manifests.yaml").read_text()
        run("kubectl apply --dry-run=server -f -", text=plain.replace('namespace: "coord"', ""))

    def install(self) -> None:
        """Install, and prepare a load for the cluster once its first job has a result."""
        began_s = time.monotonic()
        self.helm("install")
        has_tls = self.values["tls"]["enabled"]
        self.read_secret("coord-users")
        self.access = {"user": "root", "password": Path("root").read_text()}
        if has_tls:
            self.read_secret("coord-client")
            self.access |= {"cacert": "ca.crt", "cert": "tls.crt", "key": "tls.key"}
        until("a worker", lambda: any(pod.is_ready for pod in self.kubelet.living("coord-worker")))
        endpoints = [f"{'tls' if has_tls else 'tcp'}://{pod.host}:7412" for pod in self.members()]
        app = App(endpoints, **self.access)
        app.handle(app.jobs.enqueue("default", Job("nap", {"seconds": 0}))).result(PATIENCE_S)
        click.echo(f"from `helm install` to the first result: {time.monotonic() - began_s:.0f} s")
        members = self.members()
        assert max(pod.began_s for pod in members) < min(pod.ready_s or 1e18 for pod in members)
        assert len({pod.spec["nodeName"] for pod in members}) == len(members)
        until(
            "the console", lambda: any(pod.is_ready for pod in self.kubelet.living("coord-console"))
        )
        run("helm test coord")
        self.load = Load(coord.connect(endpoints, timeout=60, **self.access), app)

    def upgrade(self) -> None:
        """A new image replaces the members one by one."""
        with self.rolling():
            self.helm("upgrade", image={"tag": "next"})

    def from_previous(self) -> None:
        """This chart takes over a release of an earlier one, with its values."""
        self.chart, self.values["image"] = CHART, {"tag": "current"}
        with self.rolling():
            run("helm upgrade coord --reuse-values --set=image.tag=current", str(CHART))
        if not self.values["tls"]["enabled"]:
            assert "tls.peers=optional first" in self.refusal(tls={"peers": "required"})
            for mode in ("optional", "required"):
                with self.rolling():
                    self.helm("upgrade", tls={"peers": mode})
                run("kubectl rollout status statefulset coord")

    def stale_names(self) -> None:
        """Only the leader knows the address of the first new pod, and it is the next to stop."""
        self.as_root("coord transfer-leader coord-1")
        pause(DNS_CACHE_S)  # the lag must not bring back the addresses of earlier drills
        self.kubelet.up_to_date, self.kubelet.stale_s = {"coord-1"}, DNS_CACHE_S
        with self.rolling():
            self.helm("upgrade", image={"tag": "stale"})
        self.kubelet.stale_s = 0

    def member_down(self) -> None:
        """Helm refuses the upgrade. Applied anyway, as by Argo CD, it waits for the repair."""
        self.as_root("coord transfer-leader coord-2")
        down, _, last = self.members()
        self.kubelet.failing.add(down.pod_name)
        down.send(signal.SIGKILL)
        until("a refusal", lambda: "not ready: coord-0" in self.refusal(image={"tag": "down"}))
        assert not self.refusal(console={"hostNames": ["restarts.no.member"]})
        with self.rolling():
            self.helm("upgrade", image={"tag": "down"}, members={"upgradeWhileDown": True})
            until("the deletion", last.deleted.is_set)
            pause(REPAIR_S)
            assert last.exit_code is None
            self.kubelet.failing.clear()

    def lose_majority(self) -> None:
        """Two members die with their volumes, the leader among them; the third is restored."""
        self.as_root("coord transfer-leader coord-0")
        self.kubelet.failing |= {"coord-0", "coord-2"}
        for pod in self.members()[::2]:
            pod.send(signal.SIGKILL)
        self.helm("upgrade", restore={"from": "survivor", "member": 1, "hold": False})
        self.await_job("restore")
        assert "delete the claim data-coord-0" in self.refusal(restore={})
        run("kubectl delete pvc data-coord-0 data-coord-2")
        self.kubelet.failing.clear()
        self.helm("upgrade", restore={})
        self.settle()

    def from_backup(self) -> None:
        """A new release starts from the backup of a destroyed one; the load waits meanwhile."""
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        claim = {"metadata": {"name": "bucket"}, "spec": spec}
        self.plane.ask("POST", "/api/v1/namespaces/jobs/persistentvolumeclaims", claim)
        self.helm("upgrade", backup=BACKUP)
        with self.load.writing:
            run("kubectl create job now --from=cronjob/coord-backup")
            self.await_job("backup")
            run("helm uninstall coord")
            run("kubectl delete pvc -l app.kubernetes.io/instance=coord")
            self.helm("install", restore={"from": "last.snap", "download": DOWNLOAD, "hold": False})
            self.await_job("restore")
            self.helm("upgrade", restore={})
            self.settle()

    def await_job(self, component: str) -> None:
        """Wait for the success of a job of the chart."""
        wait = f"kubectl wait job --for=condition=complete --timeout={PATIENCE_S:.0f}s"
        run(wait, f"--selector=app.kubernetes.io/component={component}")

    def refusals(self) -> None:
        """Values that would cost the quorum or the data."""
        assert "coord-1 is still a member" in self.refusal(members={"replicas": 1})
        assert "cannot change" in self.refusal(members={"replicas": 5, "initial": 5})
        assert "new, empty cluster" in self.refusal(fullnameOverride="other")
        assert "tls.peers=optional first" in self.refusal(tls={"peers": "disabled"})

    def broken_release(self) -> None:
        """It stops at the first member; going back heals that, and meanwhile no other may leave."""
        image = self.values.get("image", {})
        self.helm("upgrade", image={"tag": BROKEN})
        until("the broken member", lambda: any(pod.exit_code == 1 for pod in self.members()))
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "coord-0"}}
        path = "/api/v1/namespaces/jobs/pods/coord-0/eviction"
        with self.plane.request("POST", path, eviction) as answer:
            assert answer.status == 429, answer.read()
        self.helm("upgrade", image=image)
        self.settle()

    def drain(self) -> None:
        """Each node in turn."""
        for node in NODES:
            run(f"kubectl drain {node} --delete-emptydir-data --timeout={PATIENCE_S:.0f}s")
            run(f"kubectl uncordon {node}")
        self.settle()

    def early_stop(self) -> None:
        """A member that is still starting ends at TERM, and does not hold up a drain for a day."""
        old = self.members()[1]
        run("kubectl delete pod coord-1 --wait=false")
        new = self._replacement(old)
        until("its process", new.main_process)
        new.send(signal.SIGTERM)
        until("its end", lambda: new.exit_code is not None)
        run("kubectl delete pod coord-1")
        self.settle()

    def lose_volume(self) -> None:
        """The log names the command that heals it; the other members never stop."""
        first, lost, third = self.members()
        run("kubectl delete pvc data-coord-1 --wait=false")
        run("kubectl delete pod coord-1")
        new = self._replacement(lost)
        until("its refusal", lambda: new.exit_code == 2)
        assert "`coord member replace coord-1`" in new.log.read_text()
        self.as_root("coord member replace coord-1")
        self.settle()
        assert (first.exit_code, third.exit_code) == (None, None)

    def _replacement(self, old: Pod) -> Pod:
        """Wait for the next pod of the second of three members."""
        until("a new pod", lambda: [pod for pod in self.members()[1:-1] if pod is not old])
        return self.members()[1]

    def grow_and_shrink(self) -> None:
        """Pods with the same arguments join; leaving takes one command for each."""
        self.helm("upgrade", members={"replicas": 4})
        self.settle(4)
        assert self.as_root("coord member list").count("coord-3") > 0
        self.as_root("coord member remove coord-3")
        until("its exit", lambda: not self.refusal(members={"replicas": 3}))
        self.helm("upgrade", members={"replicas": 3})
        until("its end", lambda: len(self.members()) == 3)
        self.settle()

    def new_addresses(self) -> None:
        """All members are killed at once, and return elsewhere."""
        before = self.members()
        for pod in before:
            pod.send(signal.SIGKILL)
        run("kubectl delete pod coord-0 coord-1 coord-2")
        self.settle()
        assert {pod.address for pod in before}.isdisjoint(pod.address for pod in self.members())

    def stop_worker(self) -> None:
        """A job of 20 s ends in its first attempt, although its pod is deleted."""
        app = self.load.app
        handle = app.handle(app.jobs.enqueue("default", Job("nap", {"seconds": LONG_JOB_S})))
        until("the job", lambda: handle.progress() and handle.status().state is State.RUNNING)
        (pod,) = self.kubelet.living("coord-worker")
        run("kubectl delete pod", pod.pod_name)
        assert (handle.result(PATIENCE_S), handle.wait().history, pod.exit_code) == (1, (), 0)

    def no_worker(self) -> None:
        """Without any worker, a delayed job still becomes ready, for an autoscaler to see."""
        app = self.load.app
        run("kubectl scale deployment coord-worker-shop --replicas=0")
        until("no worker", lambda: not self.kubelet.living("coord-worker"))
        job = Job("nap", {"seconds": 0}, due_unix_ms=app.timer.now_unix_ms() + 2_000)
        handle = app.handle(app.jobs.enqueue("default", job))
        until("the delayed job", lambda: handle.status().state is State.READY)
        run("kubectl scale deployment coord-worker-shop --replicas=1")
        handle.result(PATIENCE_S)


DRILLS = {
    "refusals": Drills.refusals,
    "upgrade": Drills.upgrade,
    "stale-names": Drills.stale_names,
    "member-down": Drills.member_down,
    "broken-release": Drills.broken_release,
    "drain": Drills.drain,
    "early-stop": Drills.early_stop,
    "lost-volume": Drills.lose_volume,
    "lost-majority": Drills.lose_majority,
    "grow-and-shrink": Drills.grow_and_shrink,
    "new-addresses": Drills.new_addresses,
    "busy-worker": Drills.stop_worker,
    "no-worker": Drills.no_worker,
    "from-backup": Drills.from_backup,
}


@contextlib.contextmanager
def start_cluster(image: Path, previous: Path | None) -> Iterator[Kubelet]:
    """Run the control plane and the nodes during a block."""
    with contextlib.closing(ControlPlane()) as plane:
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        plane.start_store()
        plane.start_kubernetes(300, with_scheduler=True)
        kubelet = Kubelet(plane, image, NODES)
        kubelet.previous = previous
        kubelet.start()
        yield kubelet
        kubelet.is_over = True
        kubelet.join()


def run_isolated(module: str) -> None:
    """Repeat this command line with --inside, in new namespaces."""
    if not can_run() or not all(map(shutil.which, NEEDED)):
        packages = "kubernetes-server kubernetes-client kubernetes-helm"
        raise click.ClickException(f"needs root, iproute2, and conda-forge's {packages} in PATH")
    folder = tempfile.mkdtemp(prefix="coord-chart-")
    click.echo(f"logs, kept if the run fails: {folder}")
    # When this one ends, so does every process in its namespace.
    isolated = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
    own = [sys.executable, "-m", module, *sys.argv[1:], "--inside", folder]
    environment = {**os.environ, "HOME": folder, "PYTHONPATH": str(CHART.parents[2])}
    if code := subprocess.run([*isolated, *own], env=environment, check=False).returncode:
        sys.exit(code)
    shutil.rmtree(folder)


def _inside(image: Path, names: tuple[str, ...], previous: Path | None, has_tls: bool) -> None:
    with start_cluster(image, previous) as kubelet:
        drills = Drills(kubelet.plane, kubelet, has_tls=has_tls)
        drills.prepare()
        drills.install()
        drills.settle()
        load = drills.load
        load.start()
        click.echo("| drill | took | writes | jobs | errors | lost | longest pause | load |")
        click.echo("|---|---|---|---|---|---|---|---|")
        if previous:
            with load.during("previous release"):
                drills.from_previous()
        for name in names or DRILLS:
            with load.during(name):
                DRILLS[name](drills)
        load.is_over = True
        load.join()


@click.command(help=__doc__)
@click.argument("image", type=click.Path(exists=True, resolve_path=True, path_type=Path))
@click.argument("drills", nargs=-1, type=click.Choice(list(DRILLS)))
@click.option(
    "--previous",
    type=click.Path(exists=True, resolve_path=True, path_type=Path),
    help="A checkout of an earlier release: install that, and upgrade it first.",
)
@click.option("--tls/--no-tls", default=True, help="The chart's value tls.enabled.")
@click.option("--inside", type=click.Path(path_type=Path), hidden=True)
def main(
    image: Path, drills: tuple[str, ...], previous: Path | None, tls: bool, inside: Path | None
) -> None:
    """Run the drills."""
    if inside is not None:
        os.chdir(inside)
        _inside(image, drills, previous, tls)
        return
    run_isolated(__spec__.name)


if __name__ == "__main__":
    main()
