"""A prepared server grows to three, loses its first machine, and is restored from a backup."""

import pytest

import coord
from coord.cli.members.local_member import LocalMember
from coord.client.config.credentials import Access
from coord.server_setup import layout
from tests.integration.machines import Machine, Site, site

__all__ = ["site"]

pytestmark = pytest.mark.integration


def invite(member: Machine, new: Machine, *options: str) -> list[str]:
    """Run the one command on a member, and return the one for the new machine."""
    address = f"127.0.0.1:{new.port + 1}"
    said = member.run("coord", "member", "invite", new.name, address, *options)
    return said.splitlines()[-1].split()


def test_a_server_grows_loses_a_machine_and_is_restored(site: Site) -> None:
    n1, n2, n3, spare = map(site.bare_machine, ("n1", "n2", "n3", "n1"))
    n1.run(*f"coord server set-up --host 127.0.0.1 --port {n1.port + 1} --space shop/".split())
    with n1.settings.open("a") as file:
        file.write("history-revisions = 54321\n")
    root = str(n1.root / "etc/coord/root.conn")
    site.access = Access(user="root", password_file=root, cacert=root)

    join = invite(n1, n2)
    n2.run(*join)
    assert "has expired, was already used" in n3.run(*join, code=1)
    assert not (n3.root / "etc").exists()
    n3.run(*invite(n2, n3))
    with coord.connect(f"{n2.root}/etc/coord/app.conn", timeout=60) as program:
        program.put("celery/a", "saved")
        n1.lose_power()
        spare.run(*invite(n3, spare, "--replace"))
        assert "history-revisions = 54321" in spare.settings.read_text()
        assert (
            LocalMember(layout.Machine(spare.root), "n1").space
            == LocalMember(layout.Machine(n1.root), "n1").space
        )

        saved = str(n3.root / "saved.snap")
        spare.run(
            "coord", "snapshot", "save", saved, COORD_ENDPOINTS=f"{spare.root}/etc/coord/root.conn"
        )
        program.put("celery/a", "too late")
        assert "systemctl stop coord@n2" in n3.run("coord", "member", "restore", saved, code=2)
        for machine in (spare, n2):
            machine.stop()
        said = n3.run("coord", "member", "restore", saved)
        assert "another cluster" not in said
        for machine in (spare, n2):
            machine.run(*said.splitlines()[-1].partition(": ")[2].split())
        assert program.get("celery/a").kvs[0].value == b"saved"
    with site.connect([n2]) as client:
        assert [each.name for each in client.auth.users() if "invitation" in each.name] == []
    site.check([spare, n2, n3])
