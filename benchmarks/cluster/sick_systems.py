"""coord and etcd on hosts of their own, as `sick_machines` uses them: both with their defaults."""

import abc
import base64
import http.client
import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import coord
from benchmarks.cluster.hosts import address, on

PEER_PORT, CLIENT_PORT = 7411, 7412
TRY_S = 1.0  # for one request


class UnansweredError(Exception):
    """A request failed, or got no answer in time."""


class System(abc.ABC):
    """A cluster whose member nN runs on host N, and one client of it."""

    def __init__(self, folder: Path, count: int) -> None:
        self.hosts = range(1, count + 1)
        self.disks = {host: folder / f"disk{host}" for host in self.hosts}
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        for disk in self.disks.values():
            disk.mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=256m", "none", disk], check=True)

    def start(self, host: int) -> None:
        """Start a member, for the first time or again."""
        with self.disks[host].with_suffix(".log").open("ab") as log:
            command = on(host, *self._command(host, str(self.disks[host] / "data")))
            self.processes[host] = subprocess.Popen(command, stdout=log, stderr=log)

    def _first_members(self, scheme: str) -> str:
        return ",".join(f"n{host}={scheme}://{address(host)}:{PEER_PORT}" for host in self.hosts)

    @abc.abstractmethod
    def _command(self, host: int, data_dir: str) -> list[str]: ...

    @abc.abstractmethod
    def put(self, key: str, value: bytes) -> None:
        """Write a key at any member, or raise UnansweredError."""

    @abc.abstractmethod
    def keys(self, host: int) -> set[str]:
        """Return all keys once this member has caught up, or raise UnansweredError."""

    @abc.abstractmethod
    def standing(self, host: int) -> tuple[int, bool]:
        """Return the term of a member and whether it leads, or raise UnansweredError."""

    def leader(self) -> int:
        """Return the leader's host if all members answer, or raise UnansweredError."""
        leaders = [host for host in self.hosts if self.standing(host)[1]]
        if len(leaders) != 1:
            raise UnansweredError
        return leaders[0]

    def findings(self) -> list[str]:
        """Return what the system's own diagnosis says."""
        return []


class Coord(System):
    """coord, with its own client."""

    def __init__(self, folder: Path, count: int) -> None:
        super().__init__(folder, count)
        self._endpoints = {host: f"tcp://{address(host)}:{CLIENT_PORT}" for host in self.hosts}
        self._client = coord.connect(list(self._endpoints.values()), timeout=TRY_S)

    def _command(self, host: int, data_dir: str) -> list[str]:
        return [
            *(sys.executable, "-m", "coord.cli", "serve", "--name", f"n{host}"),
            *("--data-dir", data_dir, "--initial-cluster", self._first_members("tcp")),
            *("--listen-peer", f"tcp://{address(host)}:{PEER_PORT}"),
            *("--listen-client", self._endpoints[host], "--allow-open"),
        ]

    def put(self, key: str, value: bytes) -> None:
        try:
            self._client.put(key, value)
        except coord.CoordError as error:
            raise UnansweredError from error

    def keys(self, host: int) -> set[str]:
        try:
            applied = self._client.get("k", count_only=True).revision
            if self._client.status(self._endpoints[host]).revision < applied:
                raise UnansweredError
            found = self._client.get("k", prefix=True, keys_only=True)
        except coord.CoordError as error:
            raise UnansweredError from error
        return {each.key.decode() for each in found.kvs}

    def standing(self, host: int) -> tuple[int, bool]:
        try:
            status = self._client.status(self._endpoints[host])
        except coord.CoordError as error:
            raise UnansweredError from error
        return status.term, status.role == "leader"

    def findings(self) -> list[str]:
        command = [sys.executable, "-m", "coord.cli", "doctor", "-w", "json"]
        command += ["--endpoints", ",".join(self._endpoints.values())]
        report = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=False).stdout)
        return [
            f"{each['about']}: {each['text']}"
            for each in report["findings"]
            if each["severity"] != "note"
        ]


class Etcd(System):
    """etcd, with a client of its JSON API that stays with a member until a request fails."""

    def __init__(self, folder: Path, count: int) -> None:
        super().__init__(folder, count)
        self._at = 0
        self._writing: http.client.HTTPConnection | None = None

    def _command(self, host: int, data_dir: str) -> list[str]:
        peer, client = (f"http://{address(host)}:{port}" for port in (PEER_PORT, CLIENT_PORT))
        return [
            *("etcd", "--name", f"n{host}", "--data-dir", data_dir),
            *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
            *("--listen-client-urls", client, "--advertise-client-urls", client),
            *("--initial-cluster", self._first_members("http")),
        ]

    def put(self, key: str, value: bytes) -> None:
        if self._writing is None:
            self._at = self.leader()  # where coord's client begins, too
            self._writing = _connection(self._at)
        try:
            _ask(self._writing, "kv/put", key=_text(key.encode()), value=_text(value))
        except UnansweredError:
            self._writing.close()
            self._at = self._at % len(self.hosts) + 1
            self._writing = _connection(self._at)
            raise

    def keys(self, host: int) -> set[str]:
        span = {"key": _text(b"k"), "range_end": _text(b"l")}
        found = _ask(_connection(host), "kv/range", **span, keys_only=True)
        return {base64.b64decode(each["key"]).decode() for each in found.get("kvs", ())}

    def standing(self, host: int) -> tuple[int, bool]:
        status = _ask(_connection(host), "maintenance/status")
        return int(status["raftTerm"]), status.get("leader") == status["header"]["member_id"]


def _connection(host: int) -> http.client.HTTPConnection:
    return http.client.HTTPConnection(address(host), CLIENT_PORT, timeout=TRY_S)


def _ask(connection: http.client.HTTPConnection, path: str, **fields: object) -> Any:
    try:
        connection.request("POST", f"/v3/{path}", json.dumps(fields).encode())
        response = connection.getresponse()
        body = response.read()
    except (OSError, http.client.HTTPException) as error:
        raise UnansweredError from error
    if response.status != http.HTTPStatus.OK:
        raise UnansweredError(body)
    return json.loads(body)


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()
