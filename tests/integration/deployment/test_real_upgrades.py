"""A server of the last release with a real systemd is upgraded as the manual says."""

import re
import subprocess

import pytest

from tests.integration.guide_reader import (
    AS_ROOT,
    SET_UP,
    Reader,
    deploy,
    deploys_releases,
    findings,
    now,
    python,
    result,
    tea,
    wait_until_saved,
)
from tests.integration.real_machines import (
    CHECKOUT,
    HOME,
    RealMachine,
)
from tests.releases.shop_site import PREVIOUS_COMMIT
from tests.violations import guaranteed

pytestmark = [pytest.mark.integration, pytest.mark.timeout(2400)]


def installs_last_release(reader: Reader) -> RealMachine:
    archive = reader.lab.shared / "last.tar"
    subprocess.run(["git", "archive", "-o", archive, PREVIOUS_COMMIT], cwd=CHECKOUT, check=True)
    server = reader.machine(1)
    server.run("tar -xf /lab/last.tar --one-top-level; /opt/coord/bin/pip install ./last")
    deploy(server, 1, server.file(f"{HOME}/last"))
    return server


def upgrades(reader: Reader, server: RealMachine) -> None:
    reader.types(server, "/opt/coord/bin/pip install --upgrade PACKAGE", ("PACKAGE", "/src"))
    reader.types(server, "coord member restart")
    reader.types(server, "rm /etc/systemd/system/coord-worker@.service")
    reader.types(server, "rm /etc/systemd/system/coord-console.service")
    reader.types(server, "systemctl restart coord-backup-follow")
    # The previous release already generates such passwords, so none is converted.
    assert "now has a fast login" not in reader.types(server, "coord server set-up -A shop")
    reader.types(server, "systemctl restart 'coord-worker@*' coord-console")


@pytest.mark.campaign
def test_encrypted_jobs_survive_the_upgrade_of_a_server(reader):
    server = installs_last_release(reader)
    shop = server.file("/srv/app/shop.py")
    app = "from coord.workers import Encryption\napp = App(codecs=[Encryption({1: bytes(32)})])"
    shop.write_text(re.sub(r"app = App\(.*", app, shop.read_text()))
    reader.types(server, SET_UP, (" --from laptop.snap --no-hold", ""))
    reader.types(server, AS_ROOT)
    server.run("coord queue pause mail")
    waiting = python(server, "print(send.enqueue('ann@example.org').id)")
    upgrades(reader, server)
    assert result(server, "release.enqueue()") == "1"
    server.run("cd /srv/app; coord job seal -A shop && coord queue resume mail")
    with guaranteed():
        assert result(server, f"app.handle({waiting!r})") == "sent to ann@example.org"


@pytest.mark.campaign
def test_a_server_of_the_last_release_is_upgraded(reader):
    reader.lab.use_own_clock()
    server = installs_last_release(reader)
    reader.types(server, SET_UP, (" --from laptop.snap --no-hold", ""))
    reader.types(server, AS_ROOT)
    server.run("coord put inventory/tea 1; coord server connection app --out app.conn")
    waiting = python(server, "print(release.options(delay=3600).enqueue().id)")

    upgrades(reader, server)

    reader.connects(laptop := reader.machine(100), server)
    deploys_releases(reader, laptop, server)
    reader.lab.pass_days(1)
    assert result(server, f"app.handle({waiting!r})") == "3"
    wait_until_saved(server, "2", server)
    server.run("systemctl start coord-backup-verify")
    assert findings(server) == []
    before = now(server)
    reader.types(server, "coord user passwd app --generate")
    wait_until_saved(server, "mistake", server)
    reader.restores(server, before)
    assert tea(server) == "2"
    assert "password" in server.run("COORD_ENDPOINTS=app.conn coord get a", fails=True)
    server.run("systemctl stop coord-backup-follow")
    server.run("coord put inventory/tea 3")
    reader.lab.pass_days(1)
    assert findings(server)
