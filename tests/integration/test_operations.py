"""The procedures of docs/operations, run as they stand there on machines that are folders."""

import json
import os
import shlex
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import attrs
import pytest

import coord
from coord.errors import CoordError, ErrorCode, MaybeDone, Refused
from coord.testing.local_cluster import free_base_port, wait_for

pytestmark = pytest.mark.integration

ROOT = Path(__file__).resolve().parents[2]
DEPLOY = ROOT / "deploy"
SYSTEMCTL = ROOT / "tests" / "integration" / "systemctl.py"
FOLDERS = ("/etc/coord", "/var/lib/coord", "/var/backups/coord", "/opt/coord")
FIRST = ("n1", "n2", "n3")
FIRST_VERSION = "7163d19"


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

    @property
    def peer(self) -> str:
        return f"tcp://127.0.0.1:{self.port + 1}"

    @property
    def client(self) -> str:
        return f"tcp://127.0.0.1:{self.port + 2}"

    @property
    def data(self) -> Path:
        return self.root / "var/lib/coord" / self.name

    def set_up(self) -> None:
        for folder in FOLDERS:
            (self.root / folder[1:]).mkdir(parents=True)
        self.install("coord", run_code(None))
        self.install("systemctl", f'#!/bin/sh\nexec {sys.executable} {SYSTEMCTL} "$@"\n')
        for file in (*DEPLOY.glob("scripts/*"), *DEPLOY.glob("systemd/*")):
            (self.root / file.name).write_text(self.placed(file.read_text()))

    def install(self, name: str, text: str) -> None:
        program = self.root / "opt/coord/bin" / name
        program.parent.mkdir(exist_ok=True)
        program.write_text(text)
        program.chmod(0o755)

    def placed(self, text: str) -> str:
        """Return a text with the folders it names on this machine."""
        for folder in FOLDERS:
            text = text.replace(folder, f"{self.root}{folder}")
        return text

    def run(self, *command: str, **parameters: str) -> str:
        """Run a command as the operator of this machine; returns what it says."""
        done = subprocess.run(
            command,
            cwd=self.root,
            env={
                "PATH": f"{self.root}/opt/coord/bin:{os.environ['PATH']}",
                "HOME": str(self.root),
                "STAND_IN_ROOT": str(self.root),
                "NAME": self.name,
                "PEER": self.peer,
                "CLIENT": self.client,
                **parameters,
            },
            capture_output=True,
            text=True,
            timeout=120,
        )
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}{self.log()}"
        return done.stdout

    def log(self) -> str:
        """Return what the member has said."""
        file = self.root / f"coord@{self.name}.log"
        return file.read_text(errors="replace") if file.exists() else ""

    def lose_power(self) -> None:
        """End the member at once."""
        pid_file = self.root / f"coord@{self.name}.pid"
        os.kill(int(pid_file.read_text()), 9)


class Site:
    """Some machines that reach each other."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._base_port = free_base_port(10)
        self._made: list[Machine] = []

    def machine(self, name: str) -> Machine:
        """Set up one more machine, for the member of this name."""
        number = len(self._made) + 1
        machine = Machine(name, self._folder / f"machine-{number}", self._base_port + 10 * number)
        self._made.append(machine)
        machine.set_up()
        return machine

    def found(self) -> dict[str, Machine]:
        """Start the first three members, machine by machine."""
        machines = {name: self.machine(name) for name in FIRST}
        for machine in machines.values():
            machine.run("sh", "first-member.sh", CLUSTER=peers(machines.values()))
        await_members(machines.values())
        return machines

    def end(self) -> None:
        for machine in self._made:
            machine.run("systemctl", "stop", f"coord@{machine.name}")


def peers(machines: object) -> str:
    """Return machines as --initial-cluster takes them."""
    return ",".join(f"{each.name}={each.peer}" for each in machines)  # type: ignore[attr-defined]


def clients(machines: object) -> str:
    """Return machines as --endpoints takes them."""
    return ",".join(each.client for each in machines)  # type: ignore[attr-defined]


def await_members(machines: object, role: str = "voter") -> None:
    """Wait until exactly the members on these machines vote, all of them up to date."""
    names = {each.name for each in machines}  # type: ignore[attr-defined]
    seen: list[object] = []

    def are_there() -> bool:
        try:
            members = client.members(timeout_ms=1_000).members
        except CoordError as error:
            seen.append(error)
            return False
        seen.append(members)
        voters = {each.name for each in members if each.role in ("leader", role)}
        return voters == names == {each.name for each in members}

    with coord.connect(clients(machines)) as client:
        wait_for(are_there, 30.0, lambda: str(seen[-1:]))


@attrs.define
class Load:
    """What a program has written, as far as it was told that it is done."""

    acknowledged: dict[str, str] = attrs.field(factory=dict)
    errors: list[CoordError] = attrs.field(factory=list)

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
def load(endpoints: str) -> Iterator[Load]:
    """Write without pause for the length of a `with` block."""
    found, is_over = Load(), threading.Event()

    def write() -> None:
        with coord.connect(endpoints, timeout_ms=30_000) as client:
            number = 0
            while not is_over.is_set():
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


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    site = Site(tmp_path)
    try:
        yield site
    finally:
        site.end()


def test_a_majority_lost_for_good_costs_nothing_that_the_survivor_held(site: Site) -> None:
    machines = site.found()
    all_clients = clients(machines.values())
    survivor = machines["n3"]
    held = {}
    with coord.connect(all_clients) as client, load(all_clients) as written:
        for number in range(200):
            client.put(f"held/{number}", "x")
            seen = client.get(f"held/{number}", serializable=True, endpoint=survivor.client)
            if seen.kvs:
                held[f"held/{number}"] = "x"
        for name in ("n1", "n2"):
            machines[name].lose_power()
            shutil.rmtree(machines[name].data)
        said = survivor.run("sh", "restore-survivor.sh")
        assert "n3 starts at revision" in said
        assert "included: all entries up to" in said
        assert "missing: writes that the others acknowledged" in said
        for name in ("n1", "n2"):
            machines[name].run("sh", "join-member.sh", COORD_ENDPOINTS=survivor.client)
        await_members(machines.values())
        client.put("after", "the fire")
        present = {kv.key.decode() for kv in client.get("held/", prefix=True).kvs}
        assert held
        assert set(held) - present == set()
    # What was under way when the records of writers were lost: never said to be done.
    assert {type(error) for error in written.errors} <= {MaybeDone}


def test_a_backup_begins_a_new_cluster_and_running_programs_go_on(site: Site) -> None:
    machines = site.found()
    endpoints = clients(machines.values())
    with coord.connect(endpoints) as client:
        client.put("a", "saved")
        machines["n1"].run("sh", "backup.sh", COORD_ENDPOINTS=endpoints)
        client.put("a", "too late")
        (saved,) = (machines["n1"].root / "var/backups/coord").iterdir()
        for machine in machines.values():
            machine.run("systemctl", "stop", f"coord@{machine.name}")
        for machine in machines.values():
            machine.run("sh", "restore.sh", FILE=str(saved), CLUSTER=peers(machines.values()))
        await_members(machines.values())
        assert client.get("a").kvs[0].value == b"saved"
        client.put("a", "again")


def test_a_dead_machine_gives_its_place_to_a_new_one(site: Site) -> None:
    machines = site.found()
    endpoints = clients(machines.values())
    with load(endpoints) as written:
        machines["n2"].lose_power()
        machines["n2"] = site.machine("n2")
        machines["n2"].run("sh", "replace-machine.sh", COORD_ENDPOINTS=endpoints)
        await_members(machines.values())
    assert written.errors == []
    with coord.connect(machines["n2"].client) as client:
        written.check(client)


def test_a_lost_disk_is_filled_anew(site: Site) -> None:
    machines = site.found()
    endpoints = clients(machines.values())
    with load(endpoints) as written:
        machines["n3"].lose_power()
        shutil.rmtree(machines["n3"].data)
        machines["n3"].run("sh", "replace-disk.sh", COORD_ENDPOINTS=endpoints)
        await_members(machines.values())
    assert written.errors == []
    with coord.connect(machines["n3"].client) as client:
        written.check(client)


def test_a_member_moves_to_another_machine_with_its_folder(site: Site) -> None:
    machines = site.found()
    endpoints = clients(machines.values())
    with load(endpoints) as written:
        old, new = machines["n1"], site.machine("n1")
        old.run("systemctl", "disable", "--now", "coord@n1")
        shutil.copytree(old.data, new.data)
        new.run("sh", "move-member.sh", COORD_ENDPOINTS=endpoints)
        machines["n1"] = new
        await_members(machines.values())
    assert written.errors == []
    with coord.connect(new.client) as client:
        written.check(client)


def test_a_machines_own_store_grows_to_five_members_and_shrinks_to_one(site: Site) -> None:
    first = site.machine("n1")
    first.run("coord", "put", "a", "from the start")
    saved = str(first.root / "own.snap")
    first.run("sh", "save-embedded.sh", FILE=saved, COORD_ENDPOINTS="tcp://127.0.0.1:9")
    first.run("sh", "restore.sh", FILE=saved, CLUSTER=peers([first]))
    members = [first]
    with coord.connect(first.client) as client:
        assert client.get("a").kvs[0].value == b"from the start"
        with load(first.client) as written:
            for name in ("n2", "n3", "n4", "n5"):
                members.append(site.machine(name))
                members[-1].run("sh", "join-member.sh", COORD_ENDPOINTS=first.client)
            await_members(members)
            while len(members) > 1:
                leaving = members.pop(0)
                leaving.run("sh", "remove-member.sh", COORD_ENDPOINTS=clients(members))
            await_members(members)
        assert written.errors == []
        written.check(client)


def test_the_container_file_makes_a_member_that_counts_as_healthy(site: Site) -> None:
    machine = site.machine("n1")
    steps = [line.split(" ", 1) for line in (DEPLOY / "Containerfile").read_text().splitlines()]

    def placed(text: str) -> str:
        for port, own in (("7411", 1), ("7412", 2), ("7414", 4)):
            text = text.replace(port, str(machine.port + own))
        return machine.placed(text)

    settings = dict(placed(what).split("=", 1) for step, what in steps if step == "ENV")
    told = dict(steps)
    (machine.root / "coord@n1.service").write_text(
        f"ExecStart={shlex.join(json.loads(told['ENTRYPOINT']))}\n"
    )
    machine.run(
        "systemctl",
        "start",
        "coord@n1",
        COORD_SERVE_NAME="n1",
        COORD_SERVE_ADVERTISE_PEER=machine.peer,
        COORD_SERVE_ADVERTISE_CLIENT=machine.client,
        COORD_SERVE_INITIAL_CLUSTER=peers([machine]),
        **settings,
    )
    check = json.loads(placed(told["HEALTHCHECK"].removeprefix("CMD ")))
    wait_for(lambda: subprocess.run(check, capture_output=True).returncode == 0, 60, machine.log)


OLD_UNIT = (
    "ExecStart=/opt/coord/bin/coord serve --name %i --data-dir /var/lib/coord/%i"
    " --listen-peer {peer} --listen-client {client} --initial-cluster {cluster}\n"
)


@pytest.fixture(scope="module")
def first_version(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with the code as it was before members could come and go."""
    folder = tmp_path_factory.mktemp("first-version")
    packed = subprocess.run(["git", "archive", FIRST_VERSION], cwd=ROOT, capture_output=True)
    if packed.returncode:
        pytest.skip(f"no history here that has {FIRST_VERSION}")
    subprocess.run(["tar", "-x", "-C", str(folder)], input=packed.stdout, check=True)
    return folder


@pytest.mark.parametrize("order", [("n1", "n2", "n3"), ("n3", "n1", "n2")], ids="-".join)
def test_members_are_updated_one_by_one_under_load(
    site: Site, first_version: Path, order: tuple[str, ...]
) -> None:
    machines = {name: site.machine(name) for name in FIRST}
    for machine in machines.values():
        machine.install("coord", run_code(first_version))
        machine.install(
            "pip", f"#!/bin/sh\ncp {machine.root}/new {machine.root}/opt/coord/bin/coord\n"
        )
        (machine.root / "new").write_text(run_code(None))
        unit = OLD_UNIT.format(
            peer=machine.peer, client=machine.client, cluster=peers(machines.values())
        )
        (machine.root / "coord@.service").write_text(machine.placed(unit))
        machine.run("systemctl", "start", f"coord@{machine.name}")
    endpoints = clients(machines.values())
    with coord.connect(endpoints, timeout_ms=30_000) as client, load(endpoints) as written:
        client.put("a", "1")
        for name in order:
            with pytest.raises(Refused) as refused:
                client.add_member("n4", "tcp://127.0.0.1:9")
            assert refused.value.code is ErrorCode.MEMBERS_TOO_OLD
            machines[name].run("sh", "upgrade.sh", PACKAGE="coord")
        await_members(machines.values())
        machines["n4"] = site.machine("n4")
        machines["n4"].run("sh", "join-member.sh", COORD_ENDPOINTS=endpoints)
        await_members(machines.values())
        machines["n2"].lose_power()
        machines["n2"].run("sh", "replace-disk.sh", COORD_ENDPOINTS=endpoints)
        leaving = machines.pop("n1")
        leaving.run("coord", "member", "remove", "n1", COORD_ENDPOINTS=endpoints)
        await_members(machines.values())
        written.check(client)
    assert written.errors == []
