"""An operator's settings and a member's data outlast what the commands do to them."""

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from coord.cli.members.local_member import LocalMember, edit_settings, settings_for_host
from coord.cli.members.member import member as command
from coord.errors import Corruption
from coord.server_setup.layout import Machine

PORTS = 'listen-peer = "tcp://127.0.0.1:1"\nlisten-client = "tcp://127.0.0.1:2"\n'


@pytest.fixture
def member(tmp_path: Path) -> LocalMember:
    """A member whose systemctl only notes its arguments."""
    made = LocalMember(Machine(tmp_path), "n1")
    for folder in (made.file.parent, made.data, tmp_path / "bin"):
        folder.mkdir(parents=True)
    made.file.write_text(PORTS)
    (made.data / "log").write_text("data")
    (tmp_path / "bin/systemctl").write_text(f'#!/bin/sh\necho "$*" >> {tmp_path}/calls\n')
    (tmp_path / "bin/systemctl").chmod(0o700)
    return made


def run(member: LocalMember, *words: str) -> Result:
    options = ("--config", str(member.file), "--timeout", "0.01")
    return CliRunner().invoke(command, [*words, *options])


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("", '[serve]\njoin = "b"\n'),
        ('# mine\n[serve] # too\nx = 1\nJoin="a"', '# mine\n[serve] # too\nx = 1\njoin = "b"\n'),
        ("initial_cluster = 'a'\nx = 1\n", 'x = 1\n\n[serve]\njoin = "b"\n'),
        (
            "[serve]\n# join = 1\n[up]\njoin = 2",
            '[serve]\n# join = 1\njoin = "b"\n[up]\njoin = 2',
        ),
    ],
)
def test_only_the_named_options_of_serve_change(before: str, after: str) -> None:
    assert edit_settings(before, {"join": "b", "initial-cluster": None}) == after


def test_an_option_over_several_lines_is_replaced_as_a_whole(member: LocalMember) -> None:
    member.file.write_text('[serve]\njoin = [\n  "a",\n]\n')
    member.change({"join": "b"})
    assert member.file.read_text() == '[serve]\njoin = "b"\n'


def test_a_changed_file_keeps_its_mode(member: LocalMember) -> None:
    member.file.chmod(0o640)
    member.change({"join": "b"})
    assert (member.settings()["join"], member.file.stat().st_mode & 0o777) == ("b", 0o640)


def test_a_moved_member_keeps_its_wildcards(member: LocalMember) -> None:
    member.change(
        {
            "listen-peer": "tcp://0.0.0.0:7411",
            "advertise-peer": "tls://10.0.0.1:7411",
            "listen-client": "tcp://10.0.0.1:7412",
            "listen-http": "https://10.0.0.1:7414",
        }
    )
    assert member.moved("tcp://10.0.0.1:7411", None) == {}
    assert member.moved("tcp://10.0.0.9:7511", "tcp://10.0.0.9:7412") == {
        "listen-peer": "tcp://0.0.0.0:7511",
        "advertise-peer": "tcp://10.0.0.9:7511",
        "listen-client": "tcp://10.0.0.9:7412",
        "listen-http": "https://10.0.0.9:7414",
    }


def test_another_member_gets_all_settings_but_the_addresses() -> None:
    own = {
        "listen-peer": "tcp://*:7411",
        "advertise-peer": "tcp://a.example:7411",
        "listen-client": "tcp://127.0.0.1:7412",
        "listen-etcd": "localhost:2379",
        "initial-cluster": "n1=tcp://a.example:7411",
        "election-ticks": 20,
    }
    assert settings_for_host(own, "fd00::2", 10) == {
        "listen-peer": "tcp://*:7421",
        "advertise-peer": "tcp://[fd00::2]:7421",
        "listen-client": "tcp://[fd00::2]:7422",
        "listen-etcd": "localhost:2389",
        "election-ticks": 20,
    }


@pytest.mark.parametrize("is_volume", [False, True])
def test_data_are_set_aside_however_often(member: LocalMember, is_volume: bool) -> None:
    if is_volume:
        member.data.symlink_to(member.data.rename(member.machine.root / "volume"))
    for name, text in (("n1.old", "data"), ("n1.old.2", "n1.old")):
        (fresh := member.data.with_name("fresh")).mkdir()
        (fresh / "log").write_text(name)
        assert member.set_data_aside() == member.data.with_name(name)
        member.take_data(fresh)
        assert (member.data.with_name(name) / "log").read_text() == text
    assert (member.data / "log").read_text() == "n1.old.2"
    assert member.data.is_symlink() == is_volume


def test_a_damaged_backup_changes_nothing(member: LocalMember) -> None:
    (damaged := member.machine.root / "damaged.snap").write_text("no snapshot")
    ran = run(member, "restore", str(damaged))
    assert isinstance(ran.exception, Corruption)
    assert "nothing was changed" in ran.output
    assert [each.name for each in member.data.parent.iterdir()] == ["n1"]
    assert ((member.data / "log").read_text(), member.file.read_text()) == ("data", PORTS)


def test_a_backup_without_log_ins_never_opens_a_new_machine_in_silence(
    member: LocalMember, monkeypatch: pytest.MonkeyPatch
) -> None:
    member.delete_data()
    backup = Path(__file__).resolve().parents[3] / "golden/store-1.snapshot"
    both = "n1=tcp://127.0.0.1:1,n2=tcp://127.0.0.1:3"
    words = ("restore", str(backup), "--initial-cluster", both)
    monkeypatch.setenv("COORD_PASSWORD", "a password")
    ran = run(member, *words, "--user", "root")
    assert "no users to keep" in str(ran.exception)
    assert not member.has_data
    assert "enable" not in (member.machine.root / "calls").read_text()
    monkeypatch.delenv("COORD_PASSWORD")
    ran = run(member, *words)
    assert (ran.exit_code, "NO LOGIN" in ran.output) == (0, True)


@pytest.mark.parametrize("words", [("start",), ("restore", "--salvage")], ids=" ".join)
def test_no_member_without_tls_enters_a_cluster_with_it(
    member: LocalMember, words: tuple[str, ...]
) -> None:
    ran = run(member, *words, "--endpoints", "tls://127.0.0.1:3")
    assert "specifies no certificate" in str(ran.exception)
    assert not (member.machine.root / "calls").exists()


def test_data_stay_while_no_cluster_expects_the_member(member: LocalMember) -> None:
    assert run(member, "rejoin", "--delete").exit_code
    assert member.has_data
    assert not (member.machine.root / "calls").exists()
