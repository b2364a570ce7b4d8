"""The example of a search service: no instance that has reported itself ready fails a search."""

import contextlib
import os
import random
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from coord.testing.local_cluster import free_base_port, wait_for
from tests.recipes.lone_member import LoneMember

httpx = pytest.importorskip("httpx")
pytest.importorskip("uvicorn")
pytestmark = [pytest.mark.integration, pytest.mark.long, pytest.mark.timeout(900)]

EXAMPLE = Path(__file__).parents[2] / "examples" / "search_service"
WAIT_S = 180.0


class Instance:
    """A server, and a user who searches it from the moment at which it is ready until it dies."""

    def __init__(self, name: str, root: Path, endpoints: str, http: Any) -> None:
        self.name, self._root, self._http = name, root, http
        self._port = free_base_port(1) + 11
        self._variables = {"DOCUMENTS": str(root / "documents"), "BLOBS": str(root / "blobs")}
        self._variables |= {"INDEX": str(root / f"{name}.db"), "COORD_ENDPOINTS": endpoints}
        self.searches, self.failures = Counter[int](), list[object]()
        self._is_dying = threading.Event()

    def start(self, pool: ThreadPoolExecutor) -> None:
        command = [sys.executable, "-m", "uvicorn", "--port", str(self._port), "--no-access-log"]
        with (self._root / "log").open("ab") as log:
            self._process = subprocess.Popen(
                [*command, "search:app"],
                cwd=EXAMPLE,
                env=os.environ | self._variables,
                stdout=log,
                stderr=log,
            )
        self._is_dying.clear()
        self._load = pool.submit(self._search)

    def kill(self) -> None:
        self._is_dying.set()
        try:
            self._load.result()
        finally:
            self._process.kill()
            self._process.wait()

    def ask(self, path: str, method: str = "GET") -> Any:
        return self._http.request(method, f"http://127.0.0.1:{self._port}{path}")

    def state(self) -> Any:
        with contextlib.suppress(httpx.ConnectError):
            return self.ask("/ready").json()
        return {"version": None, "error": "it does not listen"}

    def found(self, words: str) -> Any:
        return self.ask(f"/search?words={words}").json()["found"]

    def _search(self) -> None:
        is_ready = False
        while not self._is_dying.wait(0.05):
            if not is_ready:
                is_ready = self.state()["version"] is not None
            elif (answer := self.ask("/search?words=needle")).json().get("found") == ["0.md"]:
                self.searches[answer.json()["version"]] += 1
            else:
                self.failures.append(answer.text)


def test_through_a_killed_builder_an_outage_a_restart_in_it_and_a_restore(tmp_path: Path) -> None:
    documents, words = tmp_path / "documents", random.Random(1)
    for folder in (documents, tmp_path / "blobs"):
        folder.mkdir()
    (tmp_path / "blobs" / "coord-values").touch()
    for number in range(40):  # the index is larger than a key
        text = " ".join(f"w{words.randrange(10**5)}" for _ in range(5000))
        (documents / f"{number}.md").write_text(text + " needle" * (number == 0))

    def until(holds: Callable[[], object]) -> None:
        wait_for(lambda: bool(holds()), WAIT_S, (tmp_path / "log").read_text)

    def all_serve(version: int) -> None:
        until(lambda: all(each.state() == {"version": version, "error": None} for each in servers))
        before = {each: each.searches[version] for each in servers}
        until(lambda: all(each.searches[version] > before[each] + 5 for each in servers))

    with contextlib.ExitStack() as stack:
        options = {"timeout": WAIT_S, "trust_env": False, "headers": {"connection": "close"}}
        http = stack.enter_context(httpx.Client(**options))
        member = stack.enter_context(LoneMember(tmp_path))
        pool = stack.enter_context(ThreadPoolExecutor(3))
        servers = [Instance(name, tmp_path, member.endpoints, http) for name in "abc"]
        for each in servers:
            each.start(pool)
            stack.callback(each.kill)
        all_serve(1)
        member.save()

        os.mkfifo(documents / "slow.md")  # the builder waits here until it is killed
        servers[0].ask("/rebuild", "POST")
        for each in servers:
            until(lambda each=each: "slow.md" in each.ask("/progress").text)  # type: ignore[misc]
        report = servers[0].ask("/progress").json()["index"]
        assert (report["done"], report["total"]) == (40, 41)
        (builder,) = (each for each in servers if each.name == report["by"])
        (documents / "slow.md").unlink()
        (documents / "new.md").write_text("novelty")
        builder.kill()
        builder.start(pool)
        all_serve(2)
        assert servers[1].found("novelty") == ["new.md"]
        servers[1].ask("/roll-back", "POST")
        all_serve(3)
        assert servers[2].found("novelty") == []
        for version in (4, 5):  # these delete the blob of the version in the backup
            servers[2].ask("/rebuild", "POST")
            all_serve(version)

        member.stop()
        servers[0].kill()
        servers[0].start(pool)
        until(lambda: servers[0].searches[0] > 5)  # from its copy on disk
        until(lambda: all(each.state()["error"] for each in servers))
        assert [each.ask("/ready").status_code for each in servers] == [200] * 3
        member.start()
        all_serve(5)

        member.restore()
        all_serve(2)
    assert [each.failures for each in servers] == [[], [], []]
