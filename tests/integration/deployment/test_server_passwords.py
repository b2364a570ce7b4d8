"""Two servers through changed passwords, a removed user and a restore to the time before."""

import sys
from datetime import UTC, datetime

import pytest

import coord
from coord.errors import Refused
from coord.server_setup.layout import Machine
from coord.testing.local_cluster import free_base_port
from coord.workers import App, Job
from tests.integration.servers import Host
from tests.waiting import until

pytestmark = [
    pytest.mark.integration,
    pytest.mark.timeout(900),
    pytest.mark.skipif(sys.platform != "linux", reason="this machine has one loopback address"),
]


@pytest.fixture
def hosts(tmp_path):
    made = [Host(tmp_path / name) for name in ("one", "two")]
    for host in made:
        host.variables["COORD_ENDPOINTS"] = str(Machine(host.root).connection("root"))
    yield made
    for host in made:
        host.lose_power()


def connect(host, user, **other):
    return coord.connect(str(Machine(host.root).connection(user)), timeout=60, **other)


def logs_in(host, user, password):
    try:
        with connect(host, user, password=password) as client:
            return bool(client.status())
    except Refused:
        return False


def test_all_servers_follow_a_password_and_a_restore_keeps_it(hosts, tmp_path):
    one, two = hosts
    first, second = Machine(one.root), Machine(two.root)
    one.run(f"coord server set-up --host 127.0.0.1 --port {free_base_port(1) + 11}")
    two.run(one.run("coord member invite n2 127.0.0.2"))
    leaked, before = first.passwords(), datetime.now(UTC).isoformat()

    def change(user):
        (tmp_path / "new").write_text(f"a new/one for {user}\n")
        one.run(f"coord user passwd {user} --new-password-file {tmp_path / 'new'}")

    change("backup")
    until(lambda: second.passwords()["backup"] == "a new/one for backup", two.logs)
    two.run("systemctl stop coord-passwords")
    change("root")
    assert second.passwords()["root"] == leaked["root"]
    two.run("systemctl start coord-passwords")
    change("app")
    until(lambda: second.passwords() == first.passwords(), two.logs)
    assert two.run("coord server connection app --only-password") == "a new/one for app"
    elsewhere = {
        "COORD_ROOT": str(tmp_path),
        "COORD_ENDPOINTS": one.run("coord server connection root"),
    }
    assert "as root on one of the servers" in one.run(
        "coord user passwd app", fails=True, **elsewhere
    )

    with connect(one, "root") as root:
        root.auth.remove_user("console")
        changed_ms = root.status().unix_ms
        for host in hosts:  # the stand-in does not restart one that has missed the change
            host.run("systemctl start coord-backup-follow")

        def have_saved():
            return [it.host for it in root.status().backups if it.saved_unix_ms > changed_ms]

        until(lambda: sorted(have_saved()) == ["n1", "n2"], two.logs)
        restore = f"coord member restore {first.backups} --until"
        assert "or stopped" in one.run(f"{restore} 2001-01-01T00:00Z", fails=True)
        assert root.put("still", "serving")
    two.run("systemctl stop coord@n2")
    one.run(f"{restore} {before}")
    with connect(one, "root") as root:
        assert not root.get("still").kvs
        assert "console" not in {each.name for each in root.auth.users()}
    for user in ("root", "app"):
        assert logs_in(one, user, f"a new/one for {user}")
        assert not logs_in(one, user, leaked[user])
    assert "coord user add console" in one.run("coord server connection console", fails=True)


def test_a_rotation_through_a_second_user_fails_no_enqueue(hosts, tmp_path):
    server = hosts[0]
    server.run(f"coord server set-up --host 127.0.0.1 --port {free_base_port(1) + 11}")
    passwords = Machine(server.root).passwords()
    file = tmp_path / "app-2.conn"
    add_user = f"coord server connection app --new-user app-2 --out {file}"
    with App(server.run("coord server connection app")) as old:
        old.jobs.enqueue("mail", Job("send"))
        server.run(add_user)
        old.jobs.enqueue("mail", Job("send"))
    with App(str(file)) as new:
        new.jobs.enqueue("mail", Job("send"))
        server.run("coord user passwd app --generate")
        assert "choose a new file" in server.run(add_user, fails=True)
        new.jobs.enqueue("mail", Job("send"))
    assert not logs_in(server, "app", passwords["app"])
    assert "coord-generated-" not in server.logs()
    with coord.connect(str(Machine(server.root).connection("root"))) as root:
        root.auth.revoke_role("app-2", "operator")
        root.auth.grant_role("app-2", "worker")
        server.run("coord server connection app --new-user app-3")
        assert set(root.auth.user("app-3").roles) == {"worker", "programs"}
