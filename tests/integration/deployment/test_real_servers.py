"""The pages "Your first server" and "Life in production", typed on machines with a real systemd.

CI runs one server. The campaigns add three servers with a clock that moves on, a bucket, and the
upgrade from the last release.
"""

import json
import re
import shlex
import shutil
import subprocess
import textwrap
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

import pytest

from coord.certificates.issuer import issue_server, make_authority
from coord.testing.local_cluster import wait_for
from tests.integration.real_machines import (
    CHECKOUT,
    HOME,
    PROGRAMS,
    Lab,
    RealMachine,
    opened_lab,
    unpack_debian,
)
from tests.releases.shop_site import PREVIOUS_COMMIT
from tests.violations import guaranteed
from tests.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.long, pytest.mark.timeout(2400)]
FIRST_SERVER = (CHECKOUT / "docs/guide/first-server.md").read_text()
PAGES = FIRST_SERVER + "".join(
    (CHECKOUT / "docs" / each).read_text()
    for each in ("guide/production.md", "commands/server.md", "operations/cluster.md")
)
BACKUP = "/var/backups/coord-continuous"
SET_UP = "coord server set-up --host 10.0.0.1 -A shop --from laptop.snap --no-hold"
AS_ROOT = "export COORD_ENDPOINTS=/etc/coord/root.conn"
PATIENCE = {  # for a busy host
    r"coord (member (?!join)|user|role)": "--timeout 120",
    r"coord member (join|rejoin|restore|restart)": "--wait 300",
}
PROBES = """
import getpass, os, pathlib, shutil, subprocess

@app.job
def release() -> int:
    return RELEASE

@app.job
def surroundings() -> list[object]:
    secrets = [it for it in pathlib.Path("/etc/coord").rglob("*") if it.suffix in (".key", ".conn")]
    readable = sorted(each.name for each in secrets if os.access(each, os.R_OK))
    (pathlib.Path.home() / "note").touch()
    return [getpass.getuser(), shutil.which("pip"), readable]

@app.job(max_attempts=1)
def long_task() -> int:
    script = "touch begun; until [ -e finish ]; do sleep 0.2; done; rm begun finish"
    subprocess.run(["sh", "-c", script], cwd=pathlib.Path.home(), check=True)
    return RELEASE
"""
ASK_CONSOLE = """
import hashlib, http.client, ssl, sys
host, trusted = sys.argv[1:]
page = http.client.HTTPSConnection(host, 7480, context=ssl.create_default_context(cafile=trusted))
page.request("GET", "/api/v1/jobs")
shown = hashlib.sha256(page.sock.getpeercert(True)).digest().hex(":").upper()
print(page.getresponse().status, shown)
"""


def program_of(page: str, file: str, checkout: Path = CHECKOUT) -> str:
    """Return a file as a chapter of the guide builds it up."""
    text = (checkout / "docs/guide" / page).read_text()
    return "\n".join(re.findall(rf"(?s)```python\n(# (?:add to )?{file}\n.*?)```", text))


def deploy(machine: RealMachine, release: int, checkout: Path = CHECKOUT) -> None:
    program = program_of("jobs.md", "shop.py", checkout)
    # Each release has another length, since Python's cache looks only at seconds and sizes.
    text = f"{program}{PROBES}\nRELEASE = {release}{' ' * release}\n"
    machine.file("/srv/app/shop.py").write_text(text)


def python(machine: RealMachine, code: str) -> str:
    """Run a program beside the application."""
    program = shlex.quote(f"from shop import *\n{textwrap.dedent(code)}")
    return machine.run(f"cd /srv/app; /opt/coord/bin/python -Bc {program}")


def result(machine: RealMachine, call: str) -> str:
    return python(machine, f"print({call}.result(timeout=300))")


def copy(source: RealMachine, target: RealMachine, name: str) -> None:
    shutil.copy(source.file(f"{HOME}/{name}"), target.file(HOME))


class Reader:
    """Types what the pages say, and knows which lines of "Your first server" are left."""

    def __init__(self, lab: Lab, disk: list[Path]) -> None:
        self.lab, self.disk = lab, disk
        self.untyped = set(re.findall(r"(?m)^    ((?:coord|systemctl|export) .*)$", FIRST_SERVER))

    def machine(self, number: int) -> RealMachine:
        return self.lab.machine(number, self.disk)

    def types(self, machine: RealMachine, line: str, *changes: tuple[str, str], **how) -> str:
        assert f"\n    {line}\n" in PAGES or f"`{line}`" in PAGES
        self.untyped.discard(line)
        for old, new in changes:
            line = line.replace(old, new)
        for pattern, option in PATIENCE.items():
            line += f" {option}" if re.match(pattern, line) else ""
        if line.startswith("export "):
            name, _, value = line.removeprefix("export ").partition("=")
            machine.variables[name] = str(Path(HOME, value))
            return ""
        return machine.run(
            f"cd /srv/app; {line}" if " -A shop" in line and "laptop" not in line else line, **how
        )

    def first_server(self) -> tuple[RealMachine, RealMachine, str]:
        """Return a laptop, the server that has taken its jobs over, and what set-up has said."""
        laptop, server = self.machine(100), self.machine(1)
        laptop.variables["COORD_HOME"] = f"{HOME}/coord-stores/jobs"  # as in "Jobs and workers"
        waiting = python(laptop, "print(send.enqueue('ann@example.org').id)")
        self.types(laptop, "coord snapshot save laptop.snap")
        laptop.run("coord embedded stop")
        copy(laptop, server, "laptop.snap")
        said = self.types(server, SET_UP)
        self.types(server, AS_ROOT)
        self.connects(laptop, server)
        assert result(laptop, f"app.handle({waiting!r})") == "sent to ann@example.org"
        return laptop, server, said

    def connects(self, program: RealMachine, server: RealMachine) -> None:
        self.types(server, "coord server connection app --out app.conn")
        copy(server, program, "app.conn")
        self.types(program, "export COORD_ENDPOINTS=app.conn")

    def three_servers(self) -> tuple[RealMachine, ...]:
        """Return a laptop, and the servers n1, n2 and n3."""
        laptop, one, _ = self.first_server()
        self.types(one, "coord role grant programs readwrite --prefix inventory/")
        invite = "coord member invite n2 10.0.0.2"
        two = self.joins(2, self.types(one, invite))
        three = self.joins(3, self.types(one, invite, ("n2 10.0.0.2", "n3 10.0.0.3")))
        assert self.voters(one) == ["n1", "n2", "n3"]
        self.connects(laptop, one)
        return laptop, one, two, three

    def joins(self, number: int, printed: str) -> RealMachine:
        machine, invitation = self.machine(number), ("INVITATION", printed.split()[-1])
        self.types(machine, "coord member join INVITATION -A shop", invitation)
        self.types(machine, AS_ROOT)
        return machine

    def voters(self, server: RealMachine) -> list[str]:
        found = json.loads(self.types(server, "coord member list", ("list", "list -w json")))
        return sorted(it["name"] for it in found["members"] if it["role"] in ("leader", "voter"))

    def restores(self, server: RealMachine, until: str, **how) -> str:
        line = f"coord member restore {BACKUP} --until 2030-05-01T09:30:00Z"
        said = self.types(server, line, ("2030-05-01T09:30:00Z", until), **how)
        release_hold(server)
        return said


def release_hold(server: RealMachine) -> None:
    server.run(f"{AS_ROOT}\ncoord backup release")


@pytest.fixture(scope="module")
def disk(tmp_path_factory):
    """A disk with the guide's installation and applications."""
    system = unpack_debian(tmp_path_factory.mktemp("debian"))
    with opened_lab(tmp_path_factory.mktemp("installation")) as lab:
        made = installed(lab, system)
    yield made
    for folder in (system, lab.folder):
        shutil.rmtree(folder)


def installed(lab: Lab, system: Path) -> list[Path]:
    machine = lab.machine(1, [system])
    section = FIRST_SERVER.partition("## Install")[2].partition("\n## ")[0]
    first_line, *lines = re.findall(r"(?m)^    (.*)", section)
    # It needs the network, so .ci/debian-system has already run it.
    assert first_line == "sh deploy/install-python.sh"
    assert machine.run("command -v python3") == "/usr/bin/python3"
    machine.run("\n".join(["mkdir /srv/app; cd /src", *lines]))
    trusted = "import ssl; print(ssl.get_default_verify_paths().cafile)"
    trusted_file = machine.run(f'realpath "$(/opt/coord/bin/python -c {shlex.quote(trusted)})"')
    assert trusted_file == "/etc/ssl/certs/ca-certificates.crt"
    deploy(machine, 1)
    machine.file("/srv/app/sales.py").write_text(program_of("pipelines.md", "sales.py"))
    machine.shut_down()
    return machine.layers


@pytest.fixture
def reader(disk, tmp_path):
    with opened_lab(tmp_path) as lab:
        yield Reader(lab, disk)


def findings(server: RealMachine, about: str = "backup|certificate") -> list[str]:
    """Return the doctor's findings on a subject; a busy host may add others at any time."""
    done = server.call("coord doctor --timeout 60")
    assert done.stdout, done.stderr
    return re.findall(rf"(?im)^(?:warning|error).*(?:{about}).*", done.stdout)


def running(server: RealMachine) -> set[str]:
    listed = server.run("systemctl list-units 'coord*' --state=active,activating --plain")
    return set(re.findall(r"(?m)^(coord\S+)", listed))


def now(machine: RealMachine) -> str:
    return machine.run("date --utc +%FT%T.%3NZ")


def wait_until_saved(program: RealMachine, value: str, *servers: RealMachine, at=BACKUP) -> None:
    """Write a value, and wait until the backups have it."""
    written = json.loads(program.run(f"coord put inventory/tea {value} --timeout 120 -w json"))
    waiting = f"""
        from coord.backup.archive import Archive
        from coord.testing.local_cluster import wait_for
        archive = Archive({at!r})
        def newest(): return max((it.last_revision for it in archive.listing().spans), default=0)
        wait_for(lambda: newest() >= {written["header"]["revision"]}, 200, lambda: "not saved")
    """
    on_all(servers, f"/opt/coord/bin/python -c {shlex.quote(textwrap.dedent(waiting))}")


def on_all(servers: Sequence[RealMachine], line: str) -> None:
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda server: server.run(line), servers))


def tea(program: RealMachine) -> str:
    return program.run("coord get inventory/tea --print-value-only --timeout 120")


def ask_console(server: RealMachine, host: str, trusted="/etc/coord/tls/ca.crt") -> list[str]:
    return server.run(f"python3 - {host} {trusted}", ASK_CONSOLE).split()


def refuses_strangers(stranger: RealMachine, number: int) -> None:
    get = f"COORD_ENDPOINTS= coord get a --endpoints tls://10.0.0.{number}:7412"
    assert "give a user" in stranger.run(f"{get} --insecure-skip-tls-verify", fails=True)
    assert "requires TLS" in stranger.run(f"{get.replace('tls:', 'tcp:')} --timeout 3", fails=True)


def begins_long_job(program: RealMachine, server: RealMachine) -> str:
    job = python(program, "print(long_task.enqueue().id)")
    wait_for(server.file("/var/lib/coord-worker/begun").exists, 300, server.logs)
    return f"app.handle({job!r})"


def deploys_releases(reader: Reader, program: RealMachine, server: RealMachine) -> None:
    """A release takes new jobs while an old one runs, and one that is broken is refused."""
    reload, restart = (f"systemctl {verb} coord-worker@app" for verb in ("reload", "restart"))
    seen = "['coord-worker', '/opt/coord/bin/pip', ['page.conn', 'worker.conn']]"
    server.run("echo 'slots = 2' >>/etc/coord/worker-app.toml")
    long_job = begins_long_job(program, server)
    server.run("systemctl restart --no-block coord-worker@app")
    assert server.call("systemctl is-active coord-worker@app").stdout == "deactivating\n"
    server.file("/var/lib/coord-worker/finish").touch()
    assert result(program, long_job) == "1"  # its program has not got the TERM
    assert result(program, "surroundings.enqueue()") == seen

    long_job = begins_long_job(program, server)
    deploy(server, 2)
    server.run("""echo 'app.declare_limit("new", Limit(concurrency=1))' >>/srv/app/shop.py""")
    reader.types(server, reload)
    assert "new" in server.run("coord limit list").split()
    assert result(program, "release.enqueue()") == "2"
    server.file("/var/lib/coord-worker/finish").touch()
    assert result(program, long_job) == "1"

    server.run("echo 'import forgotten' >>/srv/app/shop.py")
    reader.types(server, reload, fails=True)
    assert "No module named 'forgotten'" in server.logs()
    assert result(program, "release.enqueue()") == "2"
    reader.types(server, restart, fails=True)
    assert "No module named 'forgotten'" in server.run("coord server set-up -A shop", fails=True)
    deploy(server, 3)
    reader.types(server, restart)
    # A worker is ready before it has stored its declarations, and these are a rollback.
    wait_for(lambda: "new" not in server.run("coord limit list").split(), 300, server.logs)


@pytest.mark.campaign
def test_the_backup_is_complete_after_a_poweroff(reader):
    server = reader.machine(1)
    reader.types(server, SET_UP, (" --from laptop.snap --no-hold", ""))
    reader.types(server, AS_ROOT)
    # With this interval, only the save at the shutdown can contain what follows.
    unit = "/etc/systemd/system/coord-backup-follow.service"
    server.run(f"sed -i '/^ExecStart=/s/$/ --interval 1h/' {unit}; systemctl daemon-reload")
    server.run("systemctl restart coord-backup-follow")
    log = "journalctl -u coord-backup-follow"
    until(lambda: "backup continues" in server.run(log), server.logs)
    long_job = begins_long_job(server, server)
    python(server, "for _ in range(20): release.options(delay=86400).enqueue()")
    server.run("systemctl disable coord-backup-follow coord-worker@app")  # for the next boot
    with ThreadPoolExecutor() as pool:
        poweroff = pool.submit(server.shut_down)
        state = "systemctl is-active coord-worker@app coord-passwords coord-backup-follow"
        # A service that nothing waits for has stopped, and the backup still waits for the worker.
        stopping = "deactivating\n(inactive|failed)\nactive\n"
        until(lambda: re.fullmatch(stopping, server.call(state).stdout), server.logs)
        server.file("/var/lib/coord-worker/finish").touch()
        poweroff.result()
    server.boot()
    server.run(f"coord member restore {BACKUP} --wait 300")
    with guaranteed():
        assert python(server, "print(len(app.jobs.list('default', 'later').jobs))") == "20"
        assert result(server, long_job) == "1"  # no worker runs, so this is the stored result


def test_one_server_is_set_up_deployed_to_restored_and_moved(reader):
    types, (laptop, server, said) = reader.types, reader.first_server()
    assert "retention 7d" in types(server, f"coord backup status {BACKUP}")
    assert findings(server) == []
    status, shown = ask_console(server, "10.0.0.1")
    assert (status, shown in said) == ("401", True)
    assert types(server, "coord server connection console --only-password")
    types(server, "coord role grant programs readwrite --prefix inventory/")
    refuses_strangers(laptop, 1)
    server.run("systemctl start coord-backup-verify coord-cert-renew")
    deploys_releases(reader, laptop, server)

    # "Life in production"
    types(server, "coord job check -A shop")
    types(server, "coord apply -A shop")
    types(server, "coord diff -A shop")
    laptop.run("cd /srv/app; coord job wait $(coord job submit send to=ann -A shop)", fails=True)
    assert "bad address" in types(server, "coord errors")

    laptop.run("coord put inventory/tea 1")
    before = now(laptop)
    wait_until_saved(laptop, "mistake", server)
    reader.restores(server, before)
    assert tea(laptop) == "1"

    # The machine comes back at another address, and with the guide's other application.
    server.run("sed -i s/shop/sales/ /etc/coord/worker-app.toml")
    server.shut_down()
    reader.lab.give_address(server, 5)
    server.boot()
    types(server, "coord server set-up --host 10.0.0.5 --host coord.example.org")
    server.run("echo 10.0.0.5 coord.example.org >>/etc/hosts")
    assert ask_console(server, "coord.example.org")[0] == "401"
    today = datetime.fromisoformat(now(server))
    company = make_authority(today, 9)
    own = issue_server(company, "page", ["coord.example.org"], today, 9)
    for name, pem in (
        ("ca.crt", company.certificate),
        ("company.crt", own.certificate),
        ("company.key", own.key),
    ):
        server.file(f"{HOME}/{name}").write_bytes(pem)
    for kind in ("crt", "key"):
        types(server, f"cp company.{kind} /etc/coord/tls/console.{kind}")
    types(server, "systemctl restart coord-console")
    assert ask_console(server, "coord.example.org", "ca.crt")[0] == "401"
    laptop.run("sed -i 1s/10.0.0.1/10.0.0.5/ app.conn")  # password and authority have stayed
    assert "10.0.0.1" not in laptop.run("coord member list")
    wait_until_saved(laptop, "2", server)
    night = """cd /srv/app
        for shop in north south; do
            coord job wait "$(coord job submit upload day=2026-03-02 shop=$shop sales=5 -A sales)"
        done
        RUN=$(coord schedule run nightly --due 2026-03-02)
        for _ in $(seq 60); do coord pipeline signal "$RUN" release --by ann && break; sleep 1; done
        coord pipeline wait "$RUN"
    """
    laptop.run(night)
    report = server.file("/var/lib/coord-worker/report-2026-03-02.txt")
    assert report.read_text() == "2026-03-02: 10 sold in 2 shops\n"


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


@pytest.mark.campaign
def test_a_backup_in_a_bucket(reader):
    server, storage = reader.machine(1), reader.machine(50)
    set_up = "coord server set-up --host 10.0.0.1 -A shop --backup s3://shop/coord"
    assert "the extra `s3`" in server.run(set_up, fails=True)
    assert not server.file("/etc/coord").exists()
    assert "`'.[console,s3]'`" in FIRST_SERVER
    server.run("cd /src; /opt/coord/bin/pip install '.[console,s3]'; mkdir /etc/coord")
    bucket = {
        "AWS_ACCESS_KEY_ID": "shop",
        "AWS_SECRET_ACCESS_KEY": "of-the-bucket",
        "AWS_ENDPOINT_URL": "http://10.0.0.50:8333",
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    variables = "".join(f"{name}={value}\n" for name, value in bucket.items())
    server.file("/etc/coord/backup.env").write_text(variables.replace("of-the-bucket", "mistyped"))
    server.variables |= bucket

    shutil.copy(shutil.which("weed") or PROGRAMS / "bin/weed", reader.lab.shared)
    keys = " ".join(f"-E {each}" for each in variables.split()[:2])
    weed = "/lab/weed server -s3 -ip=10.0.0.50 -dir=/srv -master.telemetry=false"
    storage.run(f"systemd-run {keys} {weed} -master.volumeSizeLimitMB=64 -volume.max=50")
    make = "/opt/coord/bin/python -c \"import s3fs; s3fs.S3FileSystem().mkdir('shop')\""
    wait_for(lambda: server.call(make).returncode == 0, 300, lambda: storage.run("journalctl"))

    assert "coord-backup-follow does not work" in server.run(set_up, fails=True)
    assert server.file("/etc/coord/backup.env").stat().st_mode & 0o777 == 0o600
    server.run("sed -i s/mistyped/of-the-bucket/ /etc/coord/backup.env")
    server.run(set_up)
    reader.types(server, AS_ROOT)
    wait_until_saved(server, "1", server, at="s3://shop/coord")
    server.run("systemctl start coord-backup-verify")
    assert findings(server) == []
    wait_until_saved(server, "2", server, at="s3://shop/coord")
    server.shut_down()
    reader.lab.give_address(server, None)
    new = reader.lab.machine(1, server.layers)  # saves a second installation
    new.run("systemctl stop 'coord*'; rm -r /etc/coord /etc/systemd/system/coord* /var/lib/coord/*")
    new.variables |= bucket
    new.run("coord server set-up --host 10.0.0.1 -A shop --from s3://shop/coord --no-hold")
    reader.types(new, AS_ROOT)
    assert tea(new) == "2"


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
