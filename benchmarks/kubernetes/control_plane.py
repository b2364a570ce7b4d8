"""Kubernetes' control plane on three members as in docs/integrations/kubernetes.md, on loopback."""

import contextlib
import http.client
import json
import os
import secrets
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from benchmarks.support.coord_cluster import pause
from coord.testing.local_cluster import free_base_port, stop, wait_for
from simulation.chaos.node_fleet import NodeFleet

MEMBERS = ("n1", "n2", "n3")
PROGRAMS = API_SERVER, CONTROLLERS = ("kube-apiserver", "kube-controller-manager")
PATIENCE_S = 180.0

_COORD = (sys.executable, "-m", "coord.cli")
_CA = "coord-certs/ca.crt"
SERVER_CERT, SERVER_KEY = "coord-certs/members.crt", "coord-certs/members.key"
_TLS = ("--cert-file", SERVER_CERT, "--key-file", SERVER_KEY, "--trusted-ca-file", _CA)


class ControlPlane:
    """Its processes, with their files and logs in the working directory."""

    def __init__(self) -> None:
        self.fleet = NodeFleet(Path.cwd(), _TLS)
        self.fleet.scheme = "tls"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._port = free_base_port(1) + 11
        self._token = secrets.token_hex()
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

    def start_store(self) -> None:
        """Start members and gateways; clients of this process then log in as root."""
        _coord("cert init")
        _coord("cert issue members --host 127.0.0.1")
        for name in ("gateway", API_SERVER, "accounts"):
            _coord(f"cert issue {name} --client")
        self._tls.load_verify_locations(_CA)
        self.fleet.found(*MEMBERS)
        os.environ.update(
            COORD_ENDPOINTS=self.fleet.endpoints(),
            COORD_CACERT=_CA,
            COORD_CERT="coord-certs/gateway.crt",
            COORD_KEY="coord-certs/gateway.key",
        )
        self.fleet.await_voters(*MEMBERS, timeout_s=PATIENCE_S)
        for user in ("root", API_SERVER):
            Path(f"{user}.password").write_text(secrets.token_hex())
            _coord(f"user add {user} --role root --new-password-file {user}.password --timeout 60")
        os.environ.update(COORD_USER="root", COORD_PASSWORD_FILE="root.password")
        _coord("auth enable --timeout 60")
        for name in MEMBERS:
            self._start_gateway(name)

    def _gateway_url(self, name: str) -> str:
        return self.fleet.http(name).replace("http:", "https:")

    def _start_gateway(self, name: str) -> None:
        log = self._start(
            f"gateway-{name}",
            *(*_COORD, "gateway", "--listen-etcd", self._gateway_url(name), *_TLS),
            *("--cert-user", f"{API_SERVER}={API_SERVER}.password"),
        )
        wait_for(lambda: "etcd API at" in log.read_text(), PATIENCE_S, log.read_text)

    def start_kubernetes(self, compaction_s: int, *, with_scheduler: bool = False) -> None:
        """Start the API server, and the controllers once it is ready."""
        Path("tokens.csv").write_text(f"{self._token},admin,admin,system:masters\n")
        log = self._start(
            API_SERVER,
            API_SERVER,
            f"--etcd-servers={','.join(map(self._gateway_url, MEMBERS))}",
            f"--etcd-cafile={_CA}",
            f"--etcd-certfile=coord-certs/{API_SERVER}.crt",
            f"--etcd-keyfile=coord-certs/{API_SERVER}.key",
            f"--etcd-compaction-interval={compaction_s}s",
            *("--bind-address=127.0.0.1", f"--secure-port={self._port}"),
            *("--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none"),
            *(f"--tls-cert-file={SERVER_CERT}", f"--tls-private-key-file={SERVER_KEY}"),
            *("--token-auth-file=tokens.csv", "--authorization-mode=RBAC"),
            f"--service-account-issuer=https://127.0.0.1:{self._port}",
            "--service-account-key-file=coord-certs/accounts.crt",
            "--service-account-signing-key-file=coord-certs/accounts.key",
        )
        wait_for(self._is_ready, PATIENCE_S, lambda: log.read_text()[-2000:])
        server = {"server": f"https://127.0.0.1:{self._port}", "certificate-authority": _CA}
        config = {
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        Path("kubeconfig").write_text(json.dumps(config))
        # Where pods run too, a busy machine must not cost the controllers their leases.
        election = f"--leader-elect={not with_scheduler}"
        common = ("--kubeconfig=kubeconfig", "--secure-port=0", election)
        self._start(
            CONTROLLERS,
            CONTROLLERS,
            *(*common, "--flex-volume-plugin-dir=plugins"),
            *("--kube-api-qps=200", "--kube-api-burst=200"),
            "--node-monitor-grace-period=1h",  # late reports of nodes would mark their pods unready
        )
        if with_scheduler:
            self._start("scheduler", "kube-scheduler", *common)

    def _is_ready(self) -> bool:
        pause(0.5)
        self.check_running()
        try:
            with self.request("GET", "/readyz") as response:
                return response.status == 200
        except ConnectionError:
            return False

    def _start(self, name: str, *command: str) -> Path:
        log = Path(f"{name}.log")
        with log.open("wb") as file:
            self.processes[name] = subprocess.Popen(
                command, stdout=file, stderr=file, start_new_session=True
            )
        return log

    def check_running(self) -> None:
        """Raise RuntimeError if a process has ended by itself."""
        for name, process in self.processes.items():
            if process.poll() is not None:
                raise RuntimeError(f"{name} has ended: {Path(f'{name}.log').read_text()[-2000:]}")

    @contextlib.contextmanager
    def without(self, name: str, *, is_killed: bool) -> Iterator[None]:
        """Kill or stop a member and its gateway for the length of a `with` block."""
        gateway = self.processes.pop(f"gateway-{name}")
        if is_killed:
            gateway.kill()
            self.fleet.kill(name)
        stop(gateway)
        self.fleet.stop(name)
        yield
        self.fleet.start_again(name)
        self.fleet.await_voters(*MEMBERS, timeout_s=PATIENCE_S)
        self._start_gateway(name)

    @contextlib.contextmanager
    def request(
        self, method: str, path: str, body: object = None
    ) -> Iterator[http.client.HTTPResponse]:
        """Send a request to the API server."""
        connection = http.client.HTTPSConnection(
            "127.0.0.1", self._port, context=self._tls, timeout=PATIENCE_S
        )
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": kind}
        with contextlib.closing(connection):
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            yield connection.getresponse()

    def ask(self, method: str, path: str, body: object = None) -> Any:
        """Return the answer of the API server; raise RuntimeError if it is an error."""
        with self.request(method, path, body) as response:
            if response.status >= 300:
                raise RuntimeError(f"{method} {path}: {response.status} {response.read()!r}")
            return json.load(response)

    def close(self) -> None:
        """End all processes."""
        for process in self.processes.values():
            process.kill()
            process.wait()
        self.fleet.end()


def _coord(words: str) -> None:
    ran = subprocess.run([*_COORD, *words.split()], capture_output=True, text=True, check=False)
    if ran.returncode:
        raise RuntimeError(f"coord {words}: {ran.stderr}")
