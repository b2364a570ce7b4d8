"""A restore takes back no password and no removal of a server's users."""

import json
from pathlib import Path

import pytest

from coord.auth import scram
from coord.auth.places import STAMP, password_key, user_key
from coord.auth.records import Stamp, User, stamps, users
from coord.cli.members.restored_users import restored_users
from coord.cli.security.server_passwords import ServerPasswords
from coord.client.auth import kept_password
from coord.server_setup.layout import Machine

GOLDEN = Path(__file__).resolve().parents[3] / "golden/server-passwords-1.json"


@pytest.fixture(autouse=True)
def quick_hashes(monkeypatch):
    monkeypatch.setattr(scram, "ITERATIONS", 1)


def keys(edition, **passwords):
    found = {STAMP: stamps.encode(Stamp(True))}
    for user, password in {"root": "same", **passwords}.items():
        found[user_key(user)] = users.encode(User((f"role {edition}",), edition))
        found |= {password_key(user): kept_password(password)} if password else {}
    return found


def restored(files, saved, last, published=()):
    return restored_users({"root": "same", **files}, saved, last, lambda *_: published)


@pytest.mark.parametrize("in_backup", ["leaked", "new"])
@pytest.mark.parametrize("in_file", ["leaked", "new"])
@pytest.mark.parametrize("user", ["app", "worker"])
def test_the_last_password_stays_whatever_backup_and_file_have(user, in_file, in_backup):
    last = keys(2, **{user: "new"})
    values, changes, warnings = restored({user: in_file}, keys(1, **{user: in_backup}), last)
    assert values[password_key(user)] == last[password_key(user)]
    assert users.decode(values[user_key(user)]) == User(("role 1",), 2)
    assert changes.passwords.get(user) == ("new" if in_file == "new" else None)
    assert bool(warnings) == (in_file == "leaked")


def test_an_outdated_file_gets_the_published_password():
    _, changes, warnings = restored({"app": "old"}, keys(1), keys(2, app="new"), ["other", "new"])
    assert (changes.passwords["app"], warnings) == ("new", [])


def test_root_never_gets_the_password_of_an_outdated_file():
    last = keys(2, root="new")
    values, changes, warnings = restored({"root": "leaked"}, keys(1, root="leaked"), last)
    assert changes.passwords["root"] != "leaked"
    assert values[password_key("root")] != last[password_key("root")]
    assert "a new password was generated" in warnings[0]


def test_a_removed_user_and_one_without_a_password_stay_so():
    files = {"console": "old", "app": "old", "worker": "old"}
    _, changes, _ = restored(files, keys(1, console="old", app="old"), keys(2, app=None))
    assert (list(changes.passwords), changes.removed, changes.locked) == (
        ["root"],
        ["console"],
        ["app"],
    )


def test_without_its_own_data_only_services_keep_a_password_that_the_backup_lacks():
    files = dict.fromkeys(("root", "worker", "app", "console"), "file")
    values, changes, warnings = restored(files, keys(1, worker="other", app="other"), None)
    assert (list(changes.passwords), changes.locked) == (["root", "worker"], ["app"])
    assert (list(values), len(warnings)) == ([password_key("root")], 4)
    assert restored(files, {}, None)[1].passwords == files


def test_alerts_can_log_in_after_restoring_a_backup_from_before_they_were_added():
    _, changes, _ = restored({"coord-alerts": "file"}, keys(1), None)
    assert changes.passwords["coord-alerts"] == "file"


def test_a_published_password_is_read_only_with_the_same_authority(tmp_path):
    golden, machine = json.loads(GOLDEN.read_text()), Machine(tmp_path)
    stored, server = (
        {golden["key"].encode(): bytes.fromhex(golden["value"])},
        ServerPasswords(machine),
    )
    machine.tls.mkdir(parents=True)
    (machine.tls / "ca.key").write_text(golden["authority"])
    assert list(server.candidates("app", stored)) == [golden["password"]]
    assert server._derived("log-in").hex() == golden["log-in"]
    (machine.tls / "ca.key").write_text("another")
    assert list(server.candidates("app", stored)) == []
