"""`coord proxy` in front of real members."""

import asyncio
import os
import signal
import subprocess
import sys
from contextlib import closing, contextmanager
from datetime import UTC, datetime

import pytest
from click.testing import CliRunner

import coord
from coord.certificates import issuer
from coord.certificates.folder import AUTHORITY
from coord.cli.main import main
from coord.client.channel import new_dialer
from coord.client.concurrency.tasks import first_of
from coord.errors import CoordError, ErrorCode, Refused, Unavailable
from coord.gateway.proxy.probe import Probe
from coord.recipes import Instance, blocking
from coord.testing.local_cluster import free_base_port, started_cluster, stop
from tests.waiting import TIMEOUT_S, until, until_async

pytestmark = pytest.mark.integration

WITHOUT_EXTRA = (
    "import sys; sys.modules.update(dict.fromkeys(['google', 'h11', 'hpack', 'wsproto']));"
    "from coord.cli import main; main()"
)


@contextmanager
def running_proxy(endpoints, folder, **variables):
    """Run a proxy without the packages of the extra `etcd`, and yield its address."""
    log = folder / "proxy.log"
    command = [sys.executable, "-c", WITHOUT_EXTRA, "proxy", "--listen", "127.0.0.1:0"]
    environment = os.environ | {"COORD_ENDPOINTS": endpoints} | variables
    with log.open("wb") as output:
        process = subprocess.Popen(command, stderr=output, env=environment)
    try:
        until(lambda: "\n" in log.read_text() or process.poll() is not None)
        assert log.read_text().startswith("coord: proxy at ")
        yield log.read_text().split()[3]
    finally:
        assert stop(process) == 0
    assert "Traceback" not in log.read_text()


def test_a_client_with_one_address_moves_away_from_a_frozen_and_a_killed_member(tmp_path):
    async def use(cluster, address):
        client = Probe(address)  # unlike a full client, it never connects to members itself

        async def member_other_than(*nodes):
            reply = await until_async(
                lambda: (reply := client.reply) and reply.node not in nodes and reply
            )
            name = next(name for node, name, _ in reply.members if node == reply.node)
            return reply.node, cluster.pid(name)

        async def break_members():
            frozen, pid = await member_other_than()
            await until_async(lambda: client.reply.leader and len(client.reply.members) == 3)
            os.kill(pid, signal.SIGSTOP)
            try:
                killed, other_pid = await member_other_than(frozen)
            finally:
                os.kill(pid, signal.SIGCONT)
            os.kill(other_pid, signal.SIGKILL)
            await member_other_than(killed)

        with closing(new_dialer()) as dialer:
            await first_of(break_members(), client.run(dialer))

    with (
        started_cluster(tmp_path) as cluster,
        running_proxy(",".join(cluster.endpoints.split(",")[:2]), tmp_path) as address,
    ):
        with coord.connect(address, timeout=TIMEOUT_S) as client:
            client.put("large", value := os.urandom(1_000_000))
            assert client.get("large").kvs[0].value == value
        asyncio.run(use(cluster, address))


def test_each_client_has_only_its_own_certificate_and_login(tmp_path, certs, three_options):
    authority = certs.read(AUTHORITY)
    for name in ("root", "stranger"):
        certs.add(name, issuer.issue_client(authority, name, datetime.now(UTC), 9))
    cacert = str(certs.certificate_file(AUTHORITY))

    def files(name):
        return {"cert": str(certs.certificate_file(name)), "key": str(certs.key_file(name))}

    def connect(address, timeout=TIMEOUT_S, **access):
        return coord.connect(address, timeout=timeout, cacert=cacert, **access)

    as_root = {f"COORD_{name.upper()}": path for name, path in files("root").items()}
    as_root |= {"COORD_CACERT": cacert, "COORD_USER": "root", "COORD_PASSWORD": "secret"}
    with (
        started_cluster(tmp_path, nodes=1, options=three_options) as cluster,
        running_proxy(cluster.endpoints, tmp_path, **as_root) as address,
    ):
        with connect(address, **files("root")) as root:
            root.auth.add_role("search")
            root.auth.grant_permission("search", "readwrite", "services/search/", prefix=True)
            root.auth.add_user("root", "secret", ["root"])
            root.auth.add_user("ann", None, ["search"])
            root.auth.add_user("bob", "bob's password", ["search"])
            root.auth.enable()
        with connect(address, **files("stranger"), user="bob", password="bob's password") as bob:
            assert bob.whoami() == "bob"
        with connect(address, **files("ann")) as ann:
            assert ann.whoami() == "ann"
            with pytest.raises(Refused):
                ann.put("other", "1")
            registry = blocking.Registry(ann)
            with registry.register("search", Instance("10.0.0.1:80")):
                registry.drain("search", "10.0.0.1:80", force=True)  # needs no other permission
                assert registry.lookup("search") == ()
        with pytest.raises(CoordError) as refusal, connect(address, **files("stranger")) as nobody:
            nobody.get("other")
        assert refusal.value.code is ErrorCode.LOG_IN_NEEDED
        with pytest.raises(Unavailable), connect(address, timeout=0.5) as without_certificate:
            without_certificate.get("other")


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ("", "needs the addresses of members"),
        ("--endpoints ipc://{folder}/member", "must all be tcp:// or all tls://"),
        ("--endpoints tcp://127.0.0.1:{port},tls://127.0.0.1:{port}", "must all be tcp://"),
        ("--endpoints localhost:{port}", "is this proxy itself"),
        ("--endpoints 127.0.0.1:{port} --listen 7412", "invalid --listen '7412'"),
    ],
)
def test_a_proxy_that_cannot_work_does_not_start(options, text, tmp_path, monkeypatch):
    monkeypatch.delenv("COORD_ENDPOINTS", raising=False)
    port = free_base_port(1) + 11
    words = f"proxy --listen 127.0.0.1:{port} {options.format(folder=tmp_path, port=port)}".split()
    result = CliRunner().invoke(main, words)
    assert result.exit_code == 2
    assert text in result.stderr
