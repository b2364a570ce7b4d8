"""Three servers with a real systemd, through a year, a loss, a leak and a restore."""

import re

import pytest

from tests.integration.guide_reader import (
    BACKUP,
    ask_console,
    findings,
    now,
    on_all,
    refuses_strangers,
    release_hold,
    result,
    running,
    tea,
    wait_until_saved,
)
from tests.integration.real_machines import (
    RealMachine,
)
from tests.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.timeout(2400)]


@pytest.mark.campaign
def test_a_year_of_three_servers(reader):
    reader.lab.use_own_clock()
    laptop, one, two, three = reader.three_servers()

    def passes(days: int, *servers: RealMachine) -> None:
        reader.lab.pass_days(days)
        if days > 1:
            on_all(servers, "systemctl start coord-cert-renew")
        wait_until_saved(laptop, "1", *servers)
        on_all(servers, "systemctl start coord-backup-verify")

    for _ in range(10):  # thirty daily checks, beyond the backup's seven days
        passes(1, one, two, three)
        assert findings(one) == []

    three.run("systemctl stop coord-backup-follow")
    passes(1, one, two)
    named = findings(one)
    assert {"n3" in each for each in named} == {True}, named
    three.run("systemctl start coord-backup-follow")
    passes(240, one, two, three)  # the certificates are renewed, and the first ones expire
    passes(130, one, two, three)
    assert findings(two) == []
    assert ask_console(three, "10.0.0.3")[0] == "401"


@pytest.mark.campaign
def test_three_servers_survive_a_loss_a_leak_and_a_restore(reader):
    types, (laptop, one, two, three) = reader.types, reader.three_servers()
    assert "anyone who can reach" not in two.run("journalctl")  # never had the data without log-ins
    laptop.run("coord put inventory/tea 1")
    one.lose_power()
    reader.lab.give_address(one, None)
    assert result(laptop, "release.enqueue()") == "1"
    nine = reader.joins(9, types(two, "coord member invite n1 10.0.0.9 --replace"))
    assert reader.voters(two) == ["n1", "n2", "n3"]

    before = now(laptop)
    laptop.run("cp app.conn leaked.conn")
    connection = two.file("/etc/coord/app.conn")
    leaked = connection.read_text()
    types(three, "coord user passwd app --generate")
    until(lambda: connection.read_text() != leaked, two.logs)
    reader.connects(laptop, two)
    wait_until_saved(laptop, "mistake", two)
    types(two, f"coord backup status {BACKUP}")
    types(three, "systemctl stop coord@n3")
    types(nine, "systemctl stop coord@n3", ("n3", "n1"))
    reader.restores(two, before)
    for server in (three, nine):
        types(server, "coord member rejoin --via 10.0.0.2:7412")
    assert reader.voters(three) == ["n1", "n2", "n3"]
    assert tea(laptop) == "1"
    assert "password" in laptop.run("COORD_ENDPOINTS=leaked.conn coord get a", fails=True)
    assert result(laptop, "release.enqueue()") == "1"
    refuses_strangers(laptop, 9)

    reader.lab.give_address(nine, 5)
    types(nine, "coord server set-up --host 10.0.0.5 --host coord.example.org")
    wait_until_saved(laptop, "3", two, three, nine)  # every backup has gone on by itself
    nine.run("coord member leave")
    assert running(nine) == set()
    assert "enabled" not in re.findall(
        r"(?m)^coord\S+ +(\w+)", nine.run("systemctl list-unit-files")
    )
    assert reader.voters(two) == ["n2", "n3"]

    three.run(f"systemctl stop coord-backup-follow; cp -r {BACKUP} /lab")
    for server in (two, three, nine):
        server.lose_power()
    new = reader.machine(1)
    new.run("cp -r /lab/coord-continuous /mnt")
    types(new, "coord server set-up --host 10.0.0.1 -A shop --from /mnt/coord-continuous")
    release_hold(new)
    reader.connects(laptop, new)
    assert tea(laptop) == "3"
    of_one_server = ("coord doctor", "only-password", "coord-worker@app")
    assert [line for line in reader.untyped if not line.endswith(of_one_server)] == []
