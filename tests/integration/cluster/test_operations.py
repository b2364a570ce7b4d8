"""The scripts of docs/operations, run as they are on machines with TLS and log-ins."""

import json
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from coord.errors import MaybeDone
from tests.integration.machines import (
    DEPLOY,
    ROOT,
    UNITS,
    Site,
    clients,
    load,
    peers,
    run_code,
    site,
)
from tests.releases.shop_site import PREVIOUS, PREVIOUS_COMMIT
from tests.waiting import until

__all__ = ["site"]

pytestmark = pytest.mark.integration


def test_permanent_majority_loss_keeps_the_survivors_data(site: Site) -> None:
    machines = site.found()
    survivor, again = machines["n3"], machines["n1"]
    held = set()
    with site.connect(machines.values()) as client, load(client) as written:
        for number in range(50):
            client.put(f"held/{number}", "x")
            if client.get(f"held/{number}", serializable=True, endpoint=survivor.client).kvs:
                held.add(f"held/{number}")
        for name in ("n1", "n2"):
            machines[name].lose_power()
            shutil.rmtree(machines[name].data)
        said = survivor.run("sh", "restore-survivor.sh")
        assert "n3 starts at revision" in said
        assert "included: all entries up to" in said
        assert "missing: any later writes that the other members acknowledged" in said
        again.run("sh", "join-member.sh", COORD_ENDPOINTS=survivor.client)
        client.put("after", "the fire")
        assert held
        assert held <= {kv.key.decode() for kv in client.get("held/", prefix=True).kvs}
    # What was under way when the records of writers were lost: never said to be done.
    assert {type(error) for error in written.errors} <= {MaybeDone}
    site.check([survivor, again])


def test_a_backup_begins_a_new_cluster_and_running_programs_continue(site: Site) -> None:
    machines = site.found(site.machine("n1"), site.machine("n2")).values()
    first, _ = machines
    with site.connect(machines) as client:
        client.put("a", "saved")
        first.run("sh", "backup.sh", COORD_ENDPOINTS=clients(machines))
        client.put("a", "too late")
        (saved,) = (first.root / "var/backups/coord").iterdir()
        for machine in machines:
            machine.stop()
        for machine in machines:
            machine.run("sh", "restore.sh", FILE=str(saved), CLUSTER=peers(machines))
        assert client.get("a").kvs[0].value == b"saved"
        client.put("a", "again")
    site.check(machines)


def test_members_survive_a_dead_machine_a_lost_disk_and_a_move(site: Site) -> None:
    machines = site.found()
    with site.connect(machines.values()) as client:
        with load(client) as written:
            known = clients(machines.values())
            machines["n2"].lose_power()
            machines["n2"] = site.machine("n2")
            machines["n2"].run("sh", "replace-machine.sh", COORD_ENDPOINTS=known)

            machines["n3"].lose_power()
            shutil.rmtree(machines["n3"].data)
            machines["n3"].run("sh", "replace-disk.sh", COORD_ENDPOINTS=known)

            old, machines["n1"] = machines["n1"], site.machine("n1")
            old.stop()
            shutil.copytree(old.data, machines["n1"].data)
            machines["n1"].run("sh", "move-member.sh", COORD_ENDPOINTS=known)
        assert written.errors == []
        written.check(client)
    site.check(machines.values())


def test_a_machines_own_store_enters_a_cluster_that_grows_and_shrinks(site: Site) -> None:
    first, second = site.machine("n1"), site.bare_machine("n2")
    saved = str(first.root / "own.snap")
    as_in_a_terminal = {"COORD_EMBEDDED_NO_CREATE": "0", "COORD_USER": "", "COORD_PASSWORD": ""}
    first.run("coord", "put", "a", "from the start", **as_in_a_terminal)
    first.run(
        "sh",
        "save-embedded.sh",
        FILE=saved,
        COORD_ENDPOINTS=first.client,
        COORD_USER="",
        COORD_PASSWORD="",
    )
    first.run("sh", "first-member.sh", CLUSTER=peers([first]))
    site.require_log_ins([first])
    said = first.run("sh", "restore.sh", FILE=saved, CLUSTER=peers([first]))
    assert "the backup requires no login" in said
    assert "the backup is from another cluster" in said
    assert "initial-cluster" not in first.settings.read_text()
    with site.connect([first]) as client:
        with load(client) as written:
            invite = f"coord member invite n2 127.0.0.1:{second.port + 1} --certs {site.certs.path}"
            second.run(*first.run(*invite.split()).splitlines()[-1].split())
            first.run("sh", "remove-member.sh", COORD_ENDPOINTS=clients([first, second]))
        assert written.errors == []
        written.check(client)
        assert client.get("a").kvs[0].value == b"from the start"
    assert not first.data.exists()
    assert not (second.root / "etc/coord/tls/ca.key").exists()
    site.check([second])


def test_the_container_file_makes_a_member_that_counts_as_healthy(site: Site) -> None:
    machine = site.bare_machine("n1")
    steps = [line.split(" ", 1) for line in (DEPLOY / "Containerfile").read_text().splitlines()]

    def placed(text: str) -> str:
        for port, own in (("7411", 1), ("7412", 2), ("7414", 4)):
            text = text.replace(port, str(machine.port + own))
        return machine.placed(text)

    settings = dict(placed(what).split("=", 1) for step, what in steps if step == "ENV")
    del settings["PATH"]
    told = dict(steps)
    files = {"CERT": "members.crt", "KEY": "members.key", "TRUSTED_CA": "ca.crt"}
    settings |= {f"COORD_SERVE_{k}_FILE": str(site.certs.path / v) for k, v in files.items()}
    settings |= {
        "COORD_SERVE_NAME": "n1",
        "COORD_SERVE_ADVERTISE_PEER": machine.peer,
        "COORD_SERVE_ADVERTISE_CLIENT": machine.client,
        "COORD_SERVE_INITIAL_CLUSTER": peers([machine]),
    }
    lines = [f"Environment={name}={value}" for name, value in settings.items()]
    lines.append(f"ExecStart={shlex.join(json.loads(told['ENTRYPOINT']))}")
    machine.install(f"{UNITS}/coord@n1.service", "\n".join(lines))
    machine.run("systemctl", "start", "coord@n1")
    check = json.loads(placed(told["HEALTHCHECK"].removeprefix("CMD ")))
    until(
        lambda: subprocess.run(check, capture_output=True).returncode == 0, machine.log, pause_s=0.5
    )
    site.require_log_ins([machine])
    site.check([machine])


@pytest.fixture
def last_release(tmp_path: Path) -> Path:
    """Return a folder with the code of the last release."""
    folders = ("coord", "transport", "recipes", "workers")
    packed = subprocess.run(
        ["git", "archive", PREVIOUS_COMMIT, *folders], cwd=ROOT, capture_output=True
    )
    if packed.returncode:
        pytest.skip(f"no history here that has {PREVIOUS_COMMIT}")
    (folder := tmp_path / "last-release").mkdir()
    subprocess.run(["tar", "-x", "-C", str(folder)], input=packed.stdout, check=True)
    return folder


def test_members_are_updated_one_by_one_under_load(site: Site, last_release: Path) -> None:
    machines = [site.machine(name) for name in ("n1", "n2", "n3")]
    for machine in machines:
        machine.install("opt/coord/bin/coord", run_code(last_release))
        machine.install("new", run_code(None))
        machine.install("old", run_code(last_release))
        machine.install("opt/coord/bin/pip", '#!/bin/sh\ncp "$3" opt/coord/bin/coord\n')
    site.found(*machines)
    first, second, third = machines
    with site.connect(machines) as client:
        with load(client) as written:
            for machine in machines:
                machine.run("sh", "upgrade.sh", PACKAGE="new", COORD_ENDPOINTS=clients(machines))
            # The members that the last release has listed can be changed.
            fourth = site.machine("n4")
            fourth.run("sh", "join-member.sh", COORD_ENDPOINTS=clients(machines))
            first.run("sh", "remove-member.sh", COORD_ENDPOINTS=clients(machines))
            machines = [second, third, fourth]
            second.lose_power()
            shutil.rmtree(second.data)
            second.run("sh", "replace-disk.sh", COORD_ENDPOINTS=clients(machines))

            third.run("sh", "upgrade.sh", PACKAGE="old", COORD_ENDPOINTS=clients(machines))
            assert client.status(third.client).version == PREVIOUS.name
        assert written.errors == []
        written.check(client)
    site.check(machines)
