"""What `coord server set-up` writes, keeps and refuses; no member runs here."""

import os
import re
import shutil
import socket
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from coord.certificates.certificate import Kind, fingerprint, read_certificate
from coord.certificates.folder import CertificateFolder
from coord.certificates.issuer import issue_server, make_authority
from coord.cli.jobs.workers.worker_start import start
from coord.cli.main import main
from coord.cli.settings_file import read_settings
from coord.client.config.url import read_connection
from coord.errors import NotDone
from coord.server_setup import writer
from coord.server_setup.layout import USERS, Machine
from coord.testing.local_cluster import free_base_port

REPOSITORY = Path(__file__).resolve().parents[3]


@pytest.fixture
def machine(tmp_path, monkeypatch):
    def add_users(machine, name, peer, folder, space):
        folder.mkdir()
        (folder / "identity").write_text(name)

    monkeypatch.setattr("coord.cli.servers.server.add_users", add_users)
    monkeypatch.setattr("coord.cli.servers.machine_options.check_installed", lambda: None)
    (tmp_path / "srv/app").mkdir(parents=True)
    return Machine(tmp_path)


def set_up(machine, *words, code=0):
    done = CliRunner().invoke(main, ["server", "set-up", "--root", str(machine.root), *words])
    assert done.exit_code == code, (done.output, done.exception)
    return done.output


@pytest.fixture
def first():
    return ("--host", "127.0.0.1", "--port", str(free_base_port(1) + 11))


def files(machine):
    return {path: path.read_bytes() for path in machine.root.rglob("*") if path.is_file()}


def test_a_dry_run_names_every_file_and_writes_none(machine, first):
    shown = set_up(machine, *first, "-A", "shop", "--dry-run")
    assert [path.name for path in machine.root.iterdir()] == ["srv"]
    set_up(machine, *first, "-A", "shop")
    assert [path.name for path in files(machine) if f"would write {path} " not in shown] == [
        "identity"
    ]


@pytest.mark.parametrize("umask", [0o000, 0o077])
def test_only_secrets_are_closed_whatever_the_umask_and_none_is_printed(machine, first, umask):
    before = os.umask(umask)
    try:
        shown = set_up(machine, *first, "-A", "shop")
    finally:
        os.umask(before)
    passwords = machine.passwords()
    assert len(set(passwords.values())) == len(USERS)
    assert [each for each in passwords.values() if each in shown] == []
    secrets = (b"PRIVATE KEY", *(each.encode() for each in passwords.values()))
    for path, content in files(machine).items():
        is_secret = path.suffix == ".env" or any(each in content for each in secrets)
        if machine.etc in path.parents:
            assert path.stat().st_mode & 0o777 == (0o600 if is_secret else 0o644), path
    assert {path.stat().st_mode & 0o777 for path in (machine.etc, machine.tls)} == {0o755}


def test_neither_jobs_nor_the_page_have_the_rights_of_a_member(machine, first):
    set_up(machine, *first, "-A", "shop")
    assert "\nUser=coord-worker\n" in (machine.units / "coord-worker@.service").read_text()
    assert read_certificate((machine.tls / "console.crt").read_bytes()).kind is Kind.SERVER
    assert "user" not in read_connection(str(machine.connection("page"))).access


def test_a_repetition_keeps_every_edit_and_adds_what_is_missing(machine, first):
    set_up(machine, *first)
    for path in (machine.settings("n1"), machine.units / "coord@.service"):
        path.write_text(f"{path.read_text()}# mine\n")
    before = files(machine)
    set_up(machine, "-A", "shop")
    after = files(machine)
    assert {path: after[path] for path in before} == before
    added = {path.name for path in after.keys() - before.keys()}
    assert added == {
        "worker-app.toml",
        "worker-app.env",
        "coord-worker@.service",
        "stop-before-backup.conf",
    }


@pytest.mark.parametrize(
    ("option", "file"),
    [
        ("--app", "worker-app.toml"),
        ("--app-dir", "coord-worker@.service"),
        ("--space", "console.env"),
        ("--backup", "coord-backup-follow.service"),
    ],
)
def test_an_option_that_a_kept_file_would_defeat_is_refused(machine, first, option, file):
    for name in ("app", "app2"):
        (machine.root / name).mkdir()
    kept, other = (str(machine.root / name) for name in ("app2", "app"))
    set_up(machine, *first, "-A", "shop", option, kept)
    before = files(machine)
    said = set_up(machine, option, other, code=2)
    assert ("would have no effect" in said, file in said) == (True, True)
    assert "write " not in set_up(machine, option, kept) + set_up(machine)
    assert files(machine) == before


def test_the_jobs_of_a_backup_can_be_held(machine, first, monkeypatch):
    held = []

    def restore(data_dir, hold, **_):
        held.append(hold)

    monkeypatch.setattr("coord.cli.backups.snapshot.restore", restore)
    set_up(machine, *first, "--from", __file__, "--hold")
    assert held == [True]


def test_an_interrupted_run_leaves_no_data_and_is_completed(machine, first, monkeypatch):
    def fail(machine, name, peer, folder, space):
        folder.mkdir()
        raise NotDone("the disk is full")

    with monkeypatch.context() as failing:
        failing.setattr("coord.cli.servers.server.add_users", fail)
        set_up(machine, *first, code=1)
    assert not machine.data("n1").exists()
    passwords = machine.passwords()
    set_up(machine)
    assert [path.name for path in machine.data("n1").parent.iterdir()] == ["n1"]
    assert machine.passwords() == passwords


def test_lost_data_never_become_an_empty_store(machine, first):
    set_up(machine, *first)
    shutil.rmtree(machine.data("n1"))
    assert "is missing. Recover" in set_up(machine, code=2)
    assert "initial-cluster" not in read_settings(str(machine.settings("n1")), "serve")


@pytest.mark.parametrize(
    ("words", "cause"),
    [
        (("--host", "192.0.2.1"), "cannot listen on 192.0.2.1"),
        (("--name", "n2"), "set up with --name n1"),
        (("--from", __file__), "already contains data"),
        (("--revision", "3"), "need --from"),
        (("-A", "shop", "--app-dir", "/no/such"), "is not a folder"),
        (("--backup", "/my backups"), "is invalid in a systemd unit"),
    ],
)
def test_invalid_setup_is_rejected_and_changes_nothing(machine, first, words, cause):
    set_up(machine, *first)
    before = files(machine)
    assert cause in set_up(machine, *words, code=2)
    assert files(machine) == before


@pytest.mark.parametrize("path", ["etc/coord/n1.toml", "var/lib/coord/n1/identity"])
def test_a_member_that_was_made_by_hand_is_not_called_secure(machine, first, path):
    (machine.root / path).parent.mkdir(parents=True)
    (machine.root / path).touch()
    assert "--from" in set_up(machine, *first, code=2)
    assert len(files(machine)) == 1


def test_a_taken_port_or_a_bad_name_is_refused_before_anything_is_written(machine, first):
    with socket.create_server(("127.0.0.1", int(first[-1]) + 1)):
        assert "cannot listen" in set_up(machine, *first, code=2)
    assert "only letters" in set_up(machine, *first, "--name", "../n1", code=2)
    assert "give --host" in set_up(machine, code=2)
    assert files(machine) == {}


def test_a_real_machine_gets_its_accounts_and_owners(machine, first, monkeypatch):
    """The system's calls are recorded, not made."""
    accounts, owners = {"root": 0, "coord": 901}, {}

    def account(name):
        return SimpleNamespace(pw_uid=accounts[name], pw_gid=accounts[name])

    def useradd(*command):
        accounts[command[-1]] = 901 + len(accounts)

    monkeypatch.setattr(Machine, "is_real", True)
    monkeypatch.setattr("coord.cli.servers.server.os.geteuid", lambda: 0)
    monkeypatch.setattr("coord.cli.servers.server.start", lambda *_: None)
    monkeypatch.setattr("coord.server_setup.plan._program", lambda _: "coord")
    monkeypatch.setattr(writer, "pwd", SimpleNamespace(getpwnam=account))
    monkeypatch.setattr(writer, "run", useradd)
    monkeypatch.setattr(os, "chown", lambda path, user, _: owners.update({path.name: user}))
    (mounted := machine.root / "mounted").mkdir()
    (mounted / "photos").touch()
    assert "Choose an empty folder" in set_up(machine, *first, "--backup", str(mounted), code=1)
    (mounted / "photos").unlink()
    set_up(machine, *first, "--backup", str(mounted))
    names = {number: name for name, number in accounts.items()}
    assert {file: names[user] for file, user in owners.items() if user} == {
        **dict.fromkeys(("mounted", "empty", "identity"), "coord"),
        **dict.fromkeys((".member.key.new", ".backup.conn.new"), "coord"),
        ".worker.conn.new": "coord-worker",
        ".console.key.new": "coord-console",
    }


def test_a_renewed_connection_file_stays_readable_for_its_program(machine, first, monkeypatch):
    set_up(machine, *first)
    monkeypatch.setattr(
        "coord.cli.servers.server_connection._client_addresses", lambda *_: ("tls://n2:7412",)
    )
    out = machine.root / "app.conn"

    def write(path):
        words = ["server", "connection", "app", "--root", str(machine.root), "--out", str(path)]
        return CliRunner().invoke(main, words).exit_code

    assert (write(out), out.stat().st_mode & 0o777) == (0, 0o600)
    out.chmod(0o644)
    assert (write(out), out.stat().st_mode & 0o777) == (0, 0o640)
    assert read_connection(str(out)).addresses == ("tls://n2:7412",)
    os.mkfifo(pipe := machine.root / "pipe")
    assert (write(pipe), pipe.is_fifo()) == (2, True)


def test_new_addresses_leave_the_passwords(machine, first):
    set_up(machine, *first)
    passwords, addresses = machine.passwords(), ("tls://10.0.0.2:7412", "tls://10.0.0.3:7412")
    writer.set_addresses(machine, addresses)
    assert {read_connection(str(each)).addresses for each in machine.etc.glob("*.conn")} == {
        addresses
    }
    assert machine.passwords() == passwords
    assert machine.connection("root").stat().st_mode & 0o777 == 0o600


def hosts_of(machine, name):
    return read_certificate((machine.tls / f"{name}.crt").read_bytes()).hosts


@pytest.mark.parametrize(
    ("host", "listens"), [("127.0.0.1", "127.0.0.1"), ("coord.example.org", "0.0.0.0")]
)
def test_another_address_changes_only_the_host_in_every_file(machine, first, host, listens):
    if host == "127.0.0.1" and sys.platform != "linux":
        pytest.skip("this machine has one loopback address")
    old, port = "127.0.0.2" if host == "127.0.0.1" else "127.0.0.1", int(first[-1])
    set_up(machine, "--host", old, "--port", str(port), "-A", "shop")
    writer.set_addresses(machine, ("tls://127.0.0.20:1", f"tls://{old}:{port + 1}"))
    with machine.settings("n1").open("a") as file:
        file.write(f'listen_http = "http://{old}:9"  # mine\n')
    before, passwords = files(machine), machine.passwords()
    assert "would change" in set_up(machine, "--host", host, "--dry-run")
    assert files(machine) == before
    set_up(machine, "--host", host)
    after = files(machine)
    assert [path.name for path in after if f"{old}:".encode() in after[path]] == []
    assert {path.suffix for path in after if after[path] != before[path]} <= {
        *(".crt", ".conn", ".toml", ".env")
    }
    assert machine.passwords() == passwords
    assert after[machine.tls / "ca.crt"] == before[machine.tls / "ca.crt"]
    assert {read_connection(str(each)).addresses for each in machine.etc.glob("*.conn")} == {
        ("tls://127.0.0.20:1", f"tls://{host}:{port + 1}")
    }
    settings = read_settings(str(machine.settings("n1")), "serve")
    assert settings["advertise-peer"] == f"tls://{host}:{port}"
    assert settings["listen-http"] == f"http://{listens}:9"
    assert {host, old} <= {*hosts_of(machine, "member")} & {*hosts_of(machine, "console")}
    assert "change" not in set_up(machine, "--host", host).split()


def test_a_further_name_changes_only_the_certificates(machine, first):
    set_up(machine, *first)
    before = files(machine)
    said = set_up(machine, *first, "--host", "Coord.Example.org")
    changed = {path.name for path, content in files(machine).items() if content != before[path]}
    assert changed == {"member.crt", "console.crt"}
    assert "coord.example.org" in hosts_of(machine, "member")
    assert fingerprint((machine.tls / "console.crt").read_bytes()) in said


def test_company_certificate_survives_setup_and_renewal(machine, first):
    set_up(machine, *first)
    long_ago = datetime.now(UTC) - timedelta(days=300)
    own = issue_server(make_authority(long_ago, 900), "page", ["a.example.org"], long_ago, 365)
    CertificateFolder(machine.tls).add("console", own, replace=True)
    set_up(machine, *first, "--host", "b.example.org")
    renewal = CliRunner().invoke(main, ["cert", "renew", "--dir", str(machine.tls)])
    assert (renewal.exit_code, "another authority" in renewal.output) == (0, True)
    assert CertificateFolder(machine.tls).read("console") == own


@pytest.mark.parametrize("name", ["backup.env", "worker-app.env"])
def test_variables_that_were_written_beforehand_get_the_connection_once(machine, first, name):
    machine.etc.mkdir(parents=True)
    (file := machine.etc / name).write_text("SECRET=mine\n")
    set_up(machine, *first, "-A", "shop")
    assert re.fullmatch(r"COORD_ENDPOINTS=\S+\nSECRET=mine\n", file.read_text())
    assert file.stat().st_mode & 0o777 == 0o600
    file.write_text("SECRET=mine\n")
    set_up(machine, "-A", "shop")
    assert file.read_text() == "SECRET=mine\n"


def test_the_worker_has_time_for_its_jobs_and_stops_before_the_member(machine, first):
    set_up(machine, *first, "-A", "shop")
    lines = (machine.units / "coord-worker@.service").read_text().splitlines()
    unit = dict(line.split("=", 1) for line in lines if "=" in line)
    default = {
        each.name: float(str(each.default))
        for each in start.params
        if each.name in ("cleanup_s", "ttl_ms")
    }
    grace = read_settings(str(machine.etc / "worker-app.toml"), "worker")["grace"]
    assert int(unit["TimeoutStopSec"]) > grace + 2 * default["cleanup_s"] + default["ttl_ms"]
    assert (unit["KillMode"], unit["After"].split()[-1]) == ("mixed", "coord@n1.service")


@pytest.mark.integration
@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="needs systemd-analyze")
@pytest.mark.parametrize("backup", ["", "s3://bucket/coord"])
def test_systemd_accepts_the_written_units(machine, first, backup):
    set_up(machine, *first, "-A", "shop", "--backup", backup)
    units = sorted(path for path in machine.units.iterdir() if path.is_file())
    done = subprocess.run(["systemd-analyze", "verify", *units], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")
    follow = (machine.units / "coord-backup-follow.service").read_text()
    assert f" backup follow {backup or machine.backups}\n" in follow


def test_the_package_has_the_units_of_deploy():
    """`make manifests` copies them."""
    units = list((REPOSITORY / "coord/server_setup/units").iterdir())
    assert units
    for unit in units:
        assert unit.read_text() == (REPOSITORY / "deploy/systemd" / unit.name).read_text()


def test_alerts_are_added_and_changed_without_showing_their_urls(machine, first):
    set_up(machine, *first)
    assert "coord-alerts.service" not in machine.side_services()
    shown = set_up(machine, "--alerts", "http://127.0.0.1/first-token")
    assert "coord-alerts.service" in machine.side_services()
    file = machine.etc / "alerts.env"
    file.write_text(file.read_text() + "COORD_ALERTS_DELAY=300s\n")
    shown += set_up(machine, "--alerts", "http://127.0.0.1/it's?new-token=%41&b=$c")
    shown += set_up(machine, "--alerts", "127.0.0.1/bad-token", code=2)
    set_up(machine)
    lines = file.read_text().splitlines()
    assert lines[0] == "COORD_ALERTS_TO='http://127.0.0.1/it%27s?new-token=%41&b=$c'"
    assert lines[-1] == "COORD_ALERTS_DELAY=300s"
    assert "first-token" not in file.read_text()
    assert "-token" not in shown


def test_the_application_alone_chooses_the_space_of_the_worker(machine, first):
    set_up(machine, *first, "-A", "shop", "--space", "shop/")
    assert "SPACE" not in (machine.etc / "worker-app.env").read_text()
