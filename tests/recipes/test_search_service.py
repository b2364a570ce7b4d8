"""The search service example answers every search, whatever happens to builders and servers.

With INDEX_MB=300, the index has that size.
"""

import contextlib
import itertools
import json
import logging
import os
import signal
import socket
import subprocess
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import coord
from coord.recipes.builds.loader import CRASHES_MAX
from coord.testing.local_cluster import free_base_port
from tests.recipes.lone_member import LoneMember
from tests.violations import guaranteed
from tests.waiting import TIMEOUT_S, until

httpx = pytest.importorskip("httpx")
psutil = pytest.importorskip("psutil")
pytest.importorskip("flask")
pytest.importorskip("gevent")
pytest.importorskip("gunicorn")
pytest.importorskip("uvicorn")
pytest.importorskip("fastapi")
pytestmark = [
    pytest.mark.integration,
    pytest.mark.timeout(1500),
]

EXAMPLE = Path(__file__).parents[2] / "examples" / "search_service"
INDEX_MB = int(os.environ.get("INDEX_MB", "2"))
PREFIX = "coord/build/search_index/"
SERVERS = {"sync": "-w 2", "gevent": "-k gevent", "threads": "--threads 2", "uvicorn": ""}
PROCESSES = 5
# The example, with an index library that fails on certain words.
FRAGILE = """
import os, signal, indexer

class Searcher(indexer.Searcher):
    def __init__(self, path):
        super().__init__(path)
        if self.find("raises"):
            raise LookupError
        if self.find("crashes"):
            os.kill(os.getpid(), signal.SIGKILL)

indexer.Searcher = Searcher
"""
# The same service with asyncio, as in the manual.
ASGI = """
from contextlib import asynccontextmanager
from fastapi import FastAPI, Request

@asynccontextmanager
async def lifespan(web):
    view = await indexer.search_index.follow_async(into=os.environ["INDEX"], load=Searcher)
    async with view as index:
        await index.wait()
        yield {"index": index}

web = FastAPI(lifespan=lifespan)

@web.get("/search")
async def search(request: Request, words: str):
    return {"found": request.state.index.current.loaded.find(words)}
"""


class Site:
    """A member, workers, three gunicorn servers, uvicorn, and a user who keeps searching."""

    def __init__(self, root, stack):
        self.root = root
        self.stack = stack
        self.documents = root / "documents"
        for name in ("documents", "blobs", "tmp"):
            (root / name).mkdir()
        (root / "blobs/coord-values").touch()
        (root / "fragile.py").write_text(FRAGILE + "from search import web")
        (root / "fragile_asgi.py").write_text(FRAGILE + ASGI)
        for number in range(40):
            text = "needle" * (number == 0) + " " * (INDEX_MB * 25_000)
            (self.documents / f"{number}.md").write_text(text)
        self.member = stack.enter_context(LoneMember(root))
        self.client = stack.enter_context(coord.connect(self.member.endpoints, timeout=TIMEOUT_S))
        options = {"timeout": TIMEOUT_S, "trust_env": False, "headers": {"connection": "close"}}
        self.http = stack.enter_context(httpx.Client(**options))
        self.addresses = {name: f"127.0.0.1:{free_base_port(1) + 11}" for name in SERVERS}
        self.searches = Counter()
        self.variables = os.environ | {
            "DOCUMENTS": str(self.documents),
            "BLOBS": str(root / "blobs"),
            "TMPDIR": str(root / "tmp"),
            "HOME": str(root),
            "COORD_ENDPOINTS": self.member.endpoints,
        }

    def start(self, command, **variables):
        with (self.root / "log").open("ab") as log:
            process = psutil.Popen(
                [sys.executable, "-m", *command.split()],
                cwd=EXAMPLE,
                env=self.variables | variables,
                stdout=log,
                stderr=log,
            )
        self.stack.callback(kill, process)
        return process

    def start_worker(self):
        return self.start("coord.cli worker start -A indexer -Q index -c 1")

    def start_server(self, name, options=""):
        address = self.addresses[name]
        index = str(self.root / f"{name}.db")
        if name == "uvicorn":
            options = f"--port {address.partition(':')[2]} --app-dir {self.root} --no-access-log"
            return self.start(f"uvicorn {options} fragile_asgi:web", INDEX=index)
        options += f" {SERVERS[name]} -t 0 -b {address} --pythonpath {self.root}"
        return self.start(f"gunicorn {options} fragile:web", ADDRESS=address, INDEX=index)

    def coord(self, line):
        command = [sys.executable, "-m", "coord.cli", *line.split()]
        return subprocess.run(
            command, cwd=EXAMPLE, env=self.variables, stdout=subprocess.PIPE, text=True, check=False
        ).stdout

    def until(self, holds):
        return until(
            holds,
            lambda: f"{(self.root / 'log').read_text()[-5000:]} {self.reports()}",
            pause_s=0.1,
        )

    def keys(self, prefix):
        return self.client.get(prefix, prefix=True).kvs

    def reports(self):
        connected = (kv for kv in self.keys(PREFIX + "servers/") if b"/last-" not in kv.key)
        reports = (json.loads(kv.value) for kv in connected)
        return Counter((report["version"], report["problem"]) for report in reports)

    def all_serve(self, version, problem="", processes=PROCESSES):
        self.until(lambda: self.reports() == {(version, problem): processes})

    def rebuild(self, word):
        (self.documents / "new.md").write_text(word)
        assert self.coord("build rebuild search_index")

    def published(self, version):
        self.until(
            lambda: [kv.version for kv in self.client.get(PREFIX + "result").kvs] == [version]
        )

    def find(self, name, words):
        """Return what a server finds, or None if the connection fails."""
        with contextlib.suppress(httpx.NetworkError, httpx.RemoteProtocolError):
            response = self.http.get(f"http://{self.addresses[name]}/search?words={words}")
            return response.raise_for_status().json()["found"]
        return None

    def keep_searching(self, stop):
        """Like a load balancer, ask the next server if a connection fails."""
        names = itertools.cycle(SERVERS)
        while not stop.wait(0.1):
            for name in itertools.islice(names, len(SERVERS)):
                if (found := self.find(name, "needle")) is not None:
                    break
                self.searches["failed over"] += 1
            self.searches["answered" if found == ["0.md"] else "wrong"] += 1

    def block_builder(self):
        """Start a rebuild, and return the pipe from which its builder reads a document."""

        def open_pipe():
            with contextlib.suppress(OSError):
                return os.open(pipe, os.O_WRONLY | os.O_NONBLOCK)
            return None

        pipe = self.documents / "slow.md"
        os.mkfifo(pipe)
        self.rebuild("stale")
        descriptor = self.until(open_pipe)
        pipe.unlink()
        (self.documents / "new.md").write_text("fresh")
        return os.fdopen(descriptor, "w")

    def expire_builder(self):
        (claim,) = self.keys("coord/queue/index/held/")
        self.client.revoke(claim.lease)


def kill(process):
    if process.poll() is None:
        process.suspend()  # or it replaces its children
        for member in (*process.children(recursive=True), process):
            with contextlib.suppress(psutil.NoSuchProcess):
                member.kill()
        process.communicate()


def publish_two_bad_versions_and_roll_back(site, servers):
    site.rebuild("raises")
    site.published(3)
    site.all_serve(2, "LookupError")
    site.rebuild("crashes")
    site.published(4)
    for _ in range(CRASHES_MAX):  # a single uvicorn process needs a supervisor
        servers["uvicorn"].communicate(timeout=TIMEOUT_S)
        servers["uvicorn"] = site.start_server("uvicorn")
    site.all_serve(2, "LoadCrashed")
    assert site.coord("doctor -w json").count("on version 2 (LoadCrashed)") == PROCESSES
    servers["uvicorn"].suspend()
    assert "version 5" in site.coord("build rollback search_index --to 2")
    site.all_serve(5, processes=PROCESSES - 1)
    frozen = f"{socket.gethostname()}-{servers['uvicorn'].pid}"
    # Only that process is reported, and none of those that have crashed.
    assert f"withdrawn version: {frozen} on version 2;" in site.coord("doctor -w json")
    servers["uvicorn"].resume()
    site.all_serve(5)


def kill_one_builder_and_freeze_the_next(site, worker):
    with site.block_builder():
        kill(worker)
        site.expire_builder()
    worker = site.start_worker()
    site.published(6)
    site.all_serve(6)
    site.until(lambda: not site.keys("coord/queue/index/held/"))
    with site.block_builder():
        worker.suspend()  # its child continues, and nobody tells it of the lost lease
        site.expire_builder()
    site.until(lambda: not list(site.root.glob("tmp/coord-build-*")))
    with guaranteed():
        assert site.client.get(PREFIX + "result").kvs[0].version == 6
    worker.resume()
    site.published(7)
    site.all_serve(7)
    with guaranteed():
        assert [site.find(name, "fresh") for name in SERVERS] == [["new.md"]] * len(SERVERS)


def test_searches_stay_correct_through_bad_versions_restarts_and_outages(tmp_path, monkeypatch):
    def restart(name, options=""):
        servers[name].send_signal(signal.SIGTERM)
        servers[name].communicate(timeout=TIMEOUT_S)
        servers[name] = site.start_server(name, options)
        site.until(lambda: site.find(name, "fresh"))

    # One wait can include a whole build, whose duration grows with the index.
    monkeypatch.setattr("tests.waiting.TIMEOUT_S", TIMEOUT_S * (1 + INDEX_MB // 100))
    with contextlib.ExitStack() as stack:
        site = Site(tmp_path, stack)
        servers = {name: site.start_server(name) for name in SERVERS}
        worker = site.start_worker()
        site.all_serve(0)
        assert not site.keys("services/")
        assert site.coord("job submit search_index -A indexer")
        site.published(1)
        site.until(lambda: len(site.keys("services/")) == 3)  # the gunicorn servers
        site.until(lambda: site.find("uvicorn", "needle"))
        stop = threading.Event()
        user = stack.enter_context(ThreadPoolExecutor(1)).submit(site.keep_searching, stop)
        stack.callback(stop.set)

        site.rebuild("good")
        site.published(2)
        site.all_serve(2)
        assert not site.searches["failed over"]
        publish_two_bad_versions_and_roll_back(site, servers)
        kill_one_builder_and_freeze_the_next(site, worker)
        restart("sync", "--preload")
        restart("gevent")
        site.member.stop()
        restart("threads")
        restart("uvicorn")
        site.member.start()
        site.rebuild("after the outage")
        site.published(8)
        site.all_serve(8, processes=PROCESSES + 1)  # the master that preloads follows too
        stop.set()  # before the end of the block kills the servers
        user.result()
    logging.getLogger(__name__).info("searches: %s", site.searches)
    with guaranteed():
        assert site.searches["answered"] > 0
        assert not site.searches["wrong"]
