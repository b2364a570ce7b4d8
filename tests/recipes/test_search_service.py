"""The example of a search service: no instance that has reported itself ready fails a search.

With INDEX_MB=300, the index has that size, and the test takes no short cuts through its waits.
"""

import contextlib
import json
import logging
import os
import random
import signal
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import coord
from coord.testing.local_cluster import free_base_port, wait_for
from tests.recipes.lone_member import LoneMember

httpx = pytest.importorskip("httpx")
pytest.importorskip("uvicorn")
pytest.importorskip("gunicorn")
pytestmark = [pytest.mark.integration, pytest.mark.long, pytest.mark.timeout(1500)]

EXAMPLE = Path(__file__).parents[2] / "examples" / "search_service"
INDEX_MB = int(os.environ.get("INDEX_MB", "0"))
ATTEMPT = "search/index/result/attempt"
WAIT_S = 300.0

log = logging.getLogger(__name__)


class Program:
    """A process of the example, with its children."""

    def __init__(self, name: str, root: Path, endpoints: str, *command: str) -> None:
        self.name, self._root, self._command = name, root, command
        self._variables = {"DOCUMENTS": str(root / "documents"), "BLOBS": str(root / "blobs")}
        self._variables |= dict.fromkeys(("INDEX", "DRAFT"), str(root / f"{name}.db"))
        self._variables |= {"COORD_ENDPOINTS": endpoints, "HOME": str(root)}

    def start(self) -> None:
        with (self._root / "log").open("ab") as output:
            self._process = subprocess.Popen(
                [sys.executable, *self._command],
                cwd=EXAMPLE,
                env=os.environ | self._variables,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )

    def kill(self, number: int = signal.SIGKILL) -> None:
        if self._process.returncode is None:
            os.killpg(self._process.pid, number)
            self._process.wait(WAIT_S)


class Instance(Program):
    """A server, and a user who searches it from the moment at which it is ready until it dies."""

    def __init__(self, name: str, root: Path, endpoints: str, http: Any, pool: Any) -> None:
        self._http, self._pool, self._port = http, pool, free_base_port(1) + 11
        self.workers, options = {
            "gunicorn": (2, f"--preload -k asgi -w 2 -t 120 -b 127.0.0.1:{self._port}"),
            "uvicorn": (1, f"--port {self._port} --no-access-log"),
        }[name]
        super().__init__(name, root, endpoints, "-m", name, *options.split(), "search:app")
        self.searches, self.failures = Counter[int](), list[object]()
        self.withdrawn = set[int]()
        self.quiet = threading.Lock()
        self._is_dying = threading.Event()

    def start(self) -> None:
        super().start()
        self._is_dying.clear()
        self._load = self._pool.submit(self._search)

    def kill(self, number: int = signal.SIGKILL) -> None:
        self._is_dying.set()
        try:
            self._load.result()
        finally:
            super().kill(number)

    def ask(self, path: str, method: str = "GET") -> Any:
        return self._http.request(method, f"http://127.0.0.1:{self._port}{path}")

    def state(self) -> Any:
        with contextlib.suppress(httpx.ConnectError):
            return self.ask("/ready").json()
        return {"version": None, "error": "it does not listen", "process": 0}

    def found(self, words: str) -> Any:
        return self.ask(f"/search?words={words}").json()["found"]

    def _search(self) -> None:
        is_ready = False
        while not self._is_dying.wait(0.1):
            if not is_ready:
                is_ready = self.state()["version"] is not None
                continue
            with self.quiet:
                withdrawn, answer = {*self.withdrawn}, self.ask("/search?words=needle").json()
            if answer.get("found") == ["0.md"] and answer["version"] not in withdrawn:
                self.searches[answer["version"]] += 1
            else:
                self.failures.append(answer)


def is_alive(process: int) -> bool:
    try:
        os.kill(process, 0)
    except ProcessLookupError:
        return False
    return True


def write_documents(root: Path) -> Path:
    documents, words = root / "documents", random.Random(1)
    for folder in (documents, root / "blobs"):
        folder.mkdir()
    (root / "blobs" / "coord-values").touch()
    for number in range(40):  # the index is larger than a key
        text = " ".join(f"w{words.randrange(10**5)}" for _ in range(5000))
        text += " needle" * (number == 0) + " " * (INDEX_MB * 25_000)
        (documents / f"{number}.md").write_text(text)
    return documents


class Site:
    """A member, two builders, and an instance under each server."""

    def __init__(self, root: Path, stack: contextlib.ExitStack) -> None:
        self._log, self.documents = root / "log", write_documents(root)
        options = {"timeout": WAIT_S, "trust_env": False, "headers": {"connection": "close"}}
        http = stack.enter_context(httpx.Client(**options))
        self.member = stack.enter_context(LoneMember(root))
        self.client = stack.enter_context(coord.connect(self.member.endpoints, timeout=WAIT_S))
        self._pool = stack.enter_context(ThreadPoolExecutor(4))
        place = (root, self.member.endpoints)
        self._builders = [Program(name, *place, "indexer.py") for name in ("b1", "b2")]
        self.servers = [Instance(it, *place, http, self._pool) for it in ("uvicorn", "gunicorn")]
        self.uvicorn, self.gunicorn = self.servers
        for program in (*self._builders, *self.servers):
            program.start()
            stack.callback(program.kill)

    def until(self, holds: Callable[[], object]) -> None:
        wait_for(lambda: bool(holds()), WAIT_S, lambda: self._log.read_text()[-5000:])

    def all_workers(self, server: Instance, holds: Callable[[Any], object]) -> set[int]:
        """Wait until each worker has answered with such a state, and return their processes."""

        def have_said_so() -> bool:
            states = self._pool.map(lambda _: server.state(), range(server.workers))
            seen.update(state["process"] for state in states if holds(state))
            return len(seen) >= server.workers

        seen = set[int]()
        self.until(have_said_so)
        return seen

    def all_serve(self, version: int) -> None:
        for each in self.servers:
            self.all_workers(each, lambda it: (it["version"], it["error"]) == (version, None))
        before = {each: each.searches[version] for each in self.servers}
        self.until(lambda: all(each.searches[version] > before[each] + 3 for each in before))

    def all_tell(self, error: str, problem: str) -> None:
        for each in self.servers:
            self.all_workers(each, lambda state: error in str(state["error"]))
        doctor = [sys.executable, "-m", "coord.cli", "doctor", "-w", "json"]
        said = subprocess.run(
            [*doctor, "--endpoints", self.member.endpoints], capture_output=True, check=False
        )
        findings = json.loads(said.stdout)["findings"]
        (found,) = (each for each in findings if each["about"] == "build search/index/")
        log.info("the doctor says: %s", found)
        assert found["problem"] == problem

    def attempt(self) -> Any:
        return next((json.loads(kv.value) for kv in self.client.get(ATTEMPT).kvs), {})

    def stuck_builder(self, number: int) -> Program:
        def is_stuck() -> bool:
            attempt, report = self.attempt(), self.uvicorn.ask("/progress").json().get("index", {})
            now = (attempt.get("number"), attempt.get("builder"), report.get("message"))
            return now == (number, report.get("by"), "slow.md")

        self.until(is_stuck)
        return next(each for each in self._builders if each.name == self.attempt()["builder"])


def crash_hang_and_fail(site: Site) -> None:
    client, slow = site.client, site.documents / "slow.md"
    os.mkfifo(slow)  # a builder waits here
    site.uvicorn.ask("/rebuild", "POST")
    for number in (1, 2, 3):
        builder = site.stuck_builder(number)
        leases = {kv.lease for kv in client.get("search/index/result/running").kvs}
        builder.kill()  # as the kernel does when memory runs out
        if not INDEX_MB:
            client.delete("search/index/progress/", prefix=True)
            client.revoke(*leases)
        builder.start()
    site.all_tell("was given up", "given_up")

    site.gunicorn.ask("/rebuild", "POST")
    builder = site.stuck_builder(1)
    if not INDEX_MB:
        client.put(ATTEMPT, json.dumps(site.attempt() | {"started_unix_ms": 1}))
    site.all_tell("seems to hang", "stalled")

    slow.unlink()
    slow.mkdir()
    builder.kill(signal.SIGTERM)
    builder.start()
    site.all_tell("IsADirectoryError", "failing")
    assert "crashes" not in site.attempt()
    (site.documents / "new.md").write_text("novelty")
    slow.rmdir()


def replace_workers_in_an_outage(site: Site) -> None:
    uvicorn, gunicorn = site.servers
    site.member.stop()
    old = site.all_workers(gunicorn, lambda state: state["error"])
    with gunicorn.quiet:  # a request that a worker has accepted would die with it
        for worker in old:
            os.kill(worker, signal.SIGKILL)
        site.until(lambda: not any(map(is_alive, old)))
    site.all_workers(gunicorn, lambda state: state["version"] and state["process"] not in old)
    uvicorn.kill()
    uvicorn.start()
    site.until(lambda: uvicorn.searches[0] > 3)  # from its copy on disk
    assert [each.found("novelty") for each in site.servers] == [[], []]
    assert [each.ask("/ready").status_code for each in site.servers] == [200, 200]
    site.member.start()


def test_through_a_killed_builder_an_outage_a_restart_in_it_and_a_restore(tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        site = Site(tmp_path, stack)
        site.all_serve(1)
        site.member.save()
        crash_hang_and_fail(site)
        site.all_serve(2)
        assert site.gunicorn.found("novelty") == ["new.md"]

        for each in site.servers:  # two people, who have seen the same fault
            assert each.ask("/roll-back?version=2", "POST").status_code == 202
        site.all_serve(3)
        for each in site.servers:
            each.withdrawn.add(2)
        replace_workers_in_an_outage(site)
        site.all_serve(3)

        for version in (4, 5):  # these delete the blob of the version in the backup
            (site.documents / "new.md").write_text(f"novelty {version}")
            site.uvicorn.ask("/rebuild", "POST")
            site.all_serve(version)
        for each in site.servers:
            each.withdrawn.clear()  # the numbers are used again
        site.member.restore()
        site.all_serve(2)
    log.info("searches: %s", {each.name: each.searches.total() for each in site.servers})
    assert [each.failures for each in site.servers] == [[], []]
