"""Machines that are folders, with TLS and log-ins, for the tests of operators' procedures."""

import os
import subprocess
import sys
import threading
from collections.abc import Collection, Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import attrs
import pytest

import coord
from coord.certificates import issuer
from coord.certificates.folder import AUTHORITY, CertificateFolder
from coord.client.config.credentials import Access
from coord.errors import CoordError, ErrorCode, Refused
from coord.testing.local_cluster import free_base_port
from coord.transport.zmtp_channel import ZmtpDialer
from simulation.cluster.actors.users import ROOT_PASSWORD, apply_change, users_on
from tests import shifted_clock
from tests.violations import guaranteed
from tests.waiting import until

ROOT = Path(__file__).resolve().parents[2]
DEPLOY = ROOT / "deploy"
SYSTEMCTL = ROOT / "tests" / "integration" / "systemctl.py"
FOLDERS = ("/etc/coord", "/var/lib/coord", "/var/backups/coord", "/opt/coord")
UNITS = "etc/systemd/system"
SETTINGS = """\
# the operator's own words
[serve]
cert-file = "/etc/coord/tls/members.crt"
key-file = "/etc/coord/tls/members.key"
trusted-ca-file = "/etc/coord/tls/ca.crt"
cluster-token = "shop"
"""
ONLY_MEMBERS = 'case "$*" in *coord@*) ;; is-active*) exit 3;; *) exit 0;; esac'
STAND_IN = f"""#!/bin/sh
{ONLY_MEMBERS}
exec {sys.executable} {SYSTEMCTL} "$@"
"""


def run_code(at: Path | None) -> str:
    """Return the program `coord` of this version, or of the code in another folder."""
    enter = f"cd {at}\n" if at is not None else ""
    return f'#!/bin/sh\n{enter}exec {sys.executable} -m coord.cli "$@"\n'


@attrs.frozen
class Machine:
    """One machine: a folder that stands for its root."""

    name: str
    """Of the member it runs."""
    root: Path
    port: int
    variables: dict[str, str]
    """Of its operator's shell."""

    @property
    def peer(self) -> str:
        return f"tcp://127.0.0.1:{self.port + 1}"

    @property
    def client(self) -> str:
        return f"tls://127.0.0.1:{self.port + 2}"

    @property
    def data(self) -> Path:
        return self.root / "var/lib/coord" / self.name

    @property
    def settings(self) -> Path:
        return self.root / f"etc/coord/{self.name}.toml"

    def install(self, path: str, text: str, mode: int = 0o755) -> None:
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(mode)

    def placed(self, text: str) -> str:
        """Return a text with the folders it names on this machine."""
        for folder in FOLDERS:
            text = text.replace(folder, f"{self.root}{folder}")
        return text

    def run(self, *command: str, code: int = 0, **parameters: Any) -> str:
        """Run a command as the operator of this machine; returns what it says."""
        done = subprocess.run(
            command,
            cwd=self.root,
            env={
                "PATH": f"{self.root}/bin:{self.root}/opt/coord/bin:{os.environ['PATH']}",
                "HOME": str(self.root),
                "COORD_ROOT": str(self.root),
                "STAND_IN_ROOT": str(self.root / UNITS),
                "NAME": self.name,
                "PEER": self.peer,
                "CLIENT": self.client.replace("tls:", "tcp:"),  # as the page has it
                **shifted_clock.VARIABLES,
                **self.variables,
                **parameters,
            },
            capture_output=True,
            text=True,
            timeout=180,
        )
        assert done.returncode == code, f"{command}: {done.stdout}{done.stderr}{self.log()}"
        return done.stderr + done.stdout

    def stop(self) -> None:
        self.run("systemctl", "stop", f"coord@{self.name}")

    def log(self) -> str:
        """Return what the member has said."""
        file = self.root / UNITS / f"coord@{self.name}.log"
        return file.read_text(errors="replace") if file.exists() else ""

    def lose_power(self) -> None:
        """End the member at once."""
        os.kill(int((self.root / UNITS / f"coord@{self.name}.pid").read_text()), 9)


class Site:
    """Some machines that reach each other, with the certificates of docs/operations/tls.md."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._base_port = free_base_port(10)
        self._made: list[Machine] = []
        now, authority = datetime.now(UTC), issuer.make_authority(datetime.now(UTC), 9)
        self.certs = certs = CertificateFolder(folder / "coord-certs")
        certs.add(AUTHORITY, authority)
        certs.add("members", issuer.issue_member(authority, "members", ["127.0.0.1"], now, 9))
        certs.add("ann", issuer.issue_client(authority, "ann", now, 9))
        self.access = Access(
            user="root",
            password=ROOT_PASSWORD,
            cacert=str(certs.certificate_file(AUTHORITY)),
            cert=str(certs.certificate_file("ann")),
            key=str(certs.key_file("ann")),
        )
        """That of the operator."""

    def bare_machine(self, name: str) -> Machine:
        """Return one more machine, which has only coord and systemd."""
        number = len(self._made) + 1
        machine = Machine(name, self._folder / f"m{number}", self._base_port + 10 * number, {})
        self._made.append(machine)
        machine.install("opt/coord/bin/coord", run_code(None))
        machine.install("bin/systemctl", STAND_IN)
        return machine

    def machine(self, name: str) -> Machine:
        """Return one more machine, which is set up by hand for the member of this name."""
        machine = self.bare_machine(name)
        machine.variables.update({f"COORD_{k.upper()}": str(v) for k, v in self.access.items()})
        (machine.root / "var/backups/coord").mkdir(parents=True)
        for folder, pattern in ((".", "scripts/*"), (UNITS, "systemd/*")):
            for file in DEPLOY.glob(pattern):
                machine.install(f"{folder}/{file.name}", machine.placed(file.read_text()))
        for each in ("ca.crt", "members.crt", "members.key"):
            machine.install(f"etc/coord/tls/{each}", (self.certs.path / each).read_text(), 0o600)
        machine.install(f"etc/coord/{name}.toml", machine.placed(SETTINGS), 0o640)
        return machine

    def found(self, *machines: Machine) -> dict[str, Machine]:
        """Start these members, else three, as first-member.sh does, and require log-ins."""
        machines = machines or tuple(map(self.machine, ("n1", "n2", "n3")))
        for each in machines:
            lines = {"listen-peer": each.peer, "listen-client": each.client}
            lines["initial-cluster"] = peers(machines)
            with each.settings.open("a") as file:
                file.writelines(f'{name} = "{value}"\n' for name, value in lines.items())
            each.run("systemctl", "start", f"coord@{each.name}")
        self.require_log_ins(machines)
        return {each.name: each for each in machines}

    def require_log_ins(self, machines: Collection[Machine]) -> None:
        with self.connect(machines, user="", password="") as client:
            apply_change(client, users_on(0))

    def connect(self, machines: Collection[Machine], **other: Any) -> coord.Client:
        access: dict[str, Any] = {**self.access, **other}
        return coord.connect(clients(machines), timeout=60, **access)

    def check(self, machines: Collection[Machine]) -> None:
        """Exactly these members vote, and each refuses a client without TLS or without a log-in."""
        names, seen = {each.name for each in machines}, [""]

        def are_there() -> bool:
            try:
                members = client.members(timeout=1).members
            except CoordError as error:
                seen.append(str(error))
                return False
            seen.append(str(members))
            voters = {each.name for each in members if each.role in ("leader", "voter")}
            return voters == names == {each.name for each in members}

        with self.connect(machines) as client:
            until(are_there, lambda: seen[-1])
            for machine in machines:
                client.get("a", endpoint=machine.client)  # it has applied all that came before
        for machine in machines:
            if machine.variables:  # it was set up by hand
                own = machine.placed(SETTINGS).splitlines()
                assert [e for e in machine.settings.read_text().splitlines() if e in own] == own
            _refuses_plain(machine)
            stranger = self.connect([machine], user="", password="", password_file="")
            with stranger, pytest.raises(Refused) as refused:
                stranger.get("a", endpoint=machine.client)
            assert refused.value.code is ErrorCode.LOG_IN_NEEDED

    def end(self) -> None:
        for machine in self._made:
            machine.stop()


def _refuses_plain(machine: Machine) -> None:
    with closing(ZmtpDialer()) as dialer:
        channel = dialer.dial(machine.client.replace("tls:", "tcp:"))
        until(lambda: not channel.link_events() and "use tls:" in channel.fault, machine.log)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    made = Site(tmp_path)
    try:
        yield made
    finally:
        made.end()


def peers(machines: Collection[Machine]) -> str:
    """Return machines as --initial-cluster takes them."""
    return ",".join(f"{each.name}={each.peer}" for each in machines)


def clients(machines: Collection[Machine]) -> str:
    """Return machines as --endpoints takes them."""
    return ",".join(each.client for each in machines)


@attrs.define
class Load:
    """What a program has written, as far as it was told that it is done."""

    acknowledged: dict[str, str] = attrs.field(factory=dict)
    errors: list[CoordError] = attrs.field(factory=list)

    @guaranteed()
    def check(self, client: coord.Client) -> None:
        """Find every acknowledged write."""
        acknowledged = dict(self.acknowledged)  # more may come while the store is read
        assert acknowledged
        found = {kv.key.decode(): kv.value.decode() for kv in client.get("load/", prefix=True).kvs}
        lost = {
            key: value
            for key, value in acknowledged.items()
            if int(found.get(key, "-1")) < int(value)
        }
        assert lost == {}


@contextmanager
def load(client: coord.Client) -> Iterator[Load]:
    """Write fifty times a second for the length of a `with` block."""
    found, is_over = Load(), threading.Event()

    def write() -> None:
        number = 0
        while not is_over.wait(0.02):
            key = f"load/{number % 1_000}"
            try:
                client.put(key, str(number))
                found.acknowledged[key] = str(number)
            except CoordError as error:
                found.errors.append(error)
            number += 1

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield found
    finally:
        is_over.set()
        writer.join()
