"""The example of a web service, in real servers, loses no update to a kill or a restart."""

import contextlib
import itertools
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import coord
from coord.testing.local_cluster import free_base_port, started_cluster
from tests import waiting
from tests.waiting import TIMEOUT_S

httpx = pytest.importorskip("httpx")
pytest.importorskip("gunicorn")
pytestmark = [
    pytest.mark.integration,
    pytest.mark.timeout(600),
]

EXAMPLE = Path(__file__).parents[2] / "examples" / "web_service"


@contextlib.contextmanager
def serving(server: str, port: int, endpoints: str, log: Path) -> Iterator[Callable[..., None]]:
    """Run an instance; yield a function that ends it with all its workers."""
    address = f"127.0.0.1:{port}"
    options = {
        "gunicorn": f"--preload -k asgi -w 2 -t 120 -b {address}",
        "uvicorn": f"--port {port} --no-access-log",
    }
    command = [sys.executable, "-m", server, *options[server].split(), "points:app"]
    variables = {"ADDRESS": address, "COORD_ENDPOINTS": endpoints, "HOME": str(log.parent)}
    with log.open("ab") as file:
        process = subprocess.Popen(
            command,
            cwd=EXAMPLE,
            env=os.environ | variables,
            stdout=file,
            stderr=file,
            start_new_session=True,
        )

    def kill(number: int = signal.SIGKILL) -> None:
        if process.returncode is None:
            os.killpg(process.pid, number)
            process.wait(TIMEOUT_S)

    try:
        yield kill
    finally:
        kill()


def test_no_update_is_lost_when_an_instance_dies_and_the_store_restarts(tmp_path: Path) -> None:
    base, log = free_base_port(1), tmp_path / "servers.log"
    ports = [free_base_port(1) + 11 for _ in range(3)]
    numbers, stopping = itertools.count(), threading.Event()
    credited: list[tuple[int, str]] = []

    def health(port: int) -> Any:
        with contextlib.suppress(httpx.TransportError):
            return http.get(f"http://127.0.0.1:{port}/health").json()
        return {}

    def until(holds: Callable[[], bool]) -> None:
        waiting.until(holds, log.read_text)

    def order(port: int) -> None:
        number = next(numbers)
        while not stopping.is_set():
            with contextlib.suppress(httpx.TransportError):
                answer = http.post(f"http://127.0.0.1:{port}/orders/{number}")
                assert answer.status_code in (200, 503), log.read_text()
                if answer.is_success:
                    credited.append((number, answer.json()["by"]))
                    number = next(numbers)

    def go_on() -> None:
        wanted = len(credited) + 40
        until(lambda: len(credited) >= wanted)

    with contextlib.ExitStack() as stack:
        http = stack.enter_context(
            httpx.Client(timeout=TIMEOUT_S, trust_env=False, headers={"connection": "close"})
        )
        store = stack.enter_context(contextlib.ExitStack())
        cluster = store.enter_context(started_cluster(tmp_path, nodes=1, base_port=base))
        client = stack.enter_context(coord.connect(cluster.endpoints, timeout=TIMEOUT_S))
        *stops, kill = [
            stack.enter_context(serving(server, port, cluster.endpoints, log))
            for server, port in zip(("gunicorn", "uvicorn", "gunicorn"), ports, strict=True)
        ]
        until(lambda: all(len(health(port).get("peers", ())) == 3 for port in ports))
        pool = stack.enter_context(ThreadPoolExecutor(4))
        stack.callback(stopping.set)
        loads = [pool.submit(order, port) for port in 2 * ports[:2]]
        go_on()
        assert len({by for _, by in credited}) == 3
        kill()
        go_on()
        store.close()
        until(lambda: all(health(port).get("error") for port in ports[:2]))
        store.enter_context(started_cluster(tmp_path, nodes=1, base_port=base))
        client.put("config/points/per_order", "7")
        until(lambda: all(health(port).get("per_order") == 7 for port in 3 * ports[:2]))
        until(lambda: all(len(health(port).get("peers", ())) == 2 for port in ports[:2]))
        go_on()
        stopping.set()
        for load in loads:
            load.result()
        total, *_ = (read := client.get("points/total")).kvs
        kvs = client.get("points/orders/", prefix=True, revision=read.revision).kvs
        for stop, port in zip(stops, ports, strict=False):
            stop(signal.SIGTERM)
            assert not client.get(f"services/points/127.0.0.1:{port}").kvs

    points = {int(kv.key.rpartition(b"/")[2]): int(kv.value) for kv in kvs}
    assert points.keys() >= {number for number, _ in credited}
    assert set(points.values()) == {1, 7}
    assert int(total.value) == sum(points.values())
