"""An instance under gunicorn stays listed while its workers are recycled, stopped and killed."""

import os
import signal
import socket
import subprocess
import sys
import urllib.request

import pytest

import coord
from coord.recipes import ChangeKind, blocking
from coord.recipes.services.records import marks_of
from coord.testing.local_cluster import started_cluster, stop
from tests.waiting import TIMEOUT_S, until

pytest.importorskip("gunicorn")
pytestmark = pytest.mark.integration

APPLICATION = """
import os
import coord
from coord.recipes import Instance, blocking

registry = blocking.Registry(coord.connect())
instance = Instance(os.environ["ADDRESS"], metadata={"pid": str(os.getpid())})
registration = registry.register("web", instance, ttl=4).__enter__()  # ends with the client

def app(environment, start_response):
    start_response("200 OK", [])
    return [b"ok"]
"""


def test_the_address_is_listed_until_the_server_stops(tmp_path):
    (tmp_path / "web.py").write_text(APPLICATION)
    log = tmp_path / "gunicorn.log"
    http = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with (
        socket.create_server(("127.0.0.1", 0)) as listening,
        started_cluster(tmp_path, nodes=1) as cluster,
        coord.connect(cluster.endpoints, timeout=TIMEOUT_S) as client,
        blocking.Monitor(client, "services/") as monitor,
        log.open("ab") as output,
    ):
        address = f"127.0.0.1:{listening.getsockname()[1]}"
        gone = []
        monitor.on(gone.append, ChangeKind.LEFT, ChangeKind.VANISHED)

        def leases():
            kvs = client.get(f"services/web/{address}").kvs
            return set(marks_of(kvs[0]).leases) if kvs else set()

        def holder():
            (instance,) = blocking.Registry(client).lookup("web")
            return int(instance.metadata["pid"])

        options = f"-w 2 --max-requests 1 -t {TIMEOUT_S} -b fd://{listening.fileno()} web:app"
        server = subprocess.Popen(
            [sys.executable, "-m", "gunicorn", *options.split()],
            cwd=tmp_path,
            env=os.environ
            | {"ADDRESS": address, "COORD_ENDPOINTS": cluster.endpoints, "HOME": str(tmp_path)},
            stdout=output,
            stderr=output,
            pass_fds=[listening.fileno()],
        )

        def replace_a_worker(end):
            before = leases()
            end()
            until(lambda: len(now := leases()) == 2 and now != before, log.read_text)

        try:
            until(lambda: len(leases()) == 2, log.read_text)
            replace_a_worker(lambda: http.open(f"http://{address}/", timeout=TIMEOUT_S).close())
            replace_a_worker(lambda: os.kill(holder(), signal.SIGTERM))
            server.send_signal(signal.SIGSTOP)  # so that no new worker takes the key
            killed = holder()
            os.kill(killed, signal.SIGKILL)
            until(lambda: gone or holder() != killed, log.read_text)
            until(lambda: any(client.time_to_live(each).remaining_ms < 0 for each in leases()))
            assert gone == []
        finally:
            server.send_signal(signal.SIGCONT)
            stop(server)
        until(lambda: gone, log.read_text)
        assert blocking.Registry(client).lookup("web") == ()
