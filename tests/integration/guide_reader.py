"""Types the pages about servers on machines with a real systemd, and inspects those machines."""

import json
import re
import shlex
import shutil
import textwrap
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from coord.testing.local_cluster import wait_for
from tests.integration.real_machines import (
    CHECKOUT,
    HOME,
    Lab,
    RealMachine,
    opened_lab,
    unpack_debian,
)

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
