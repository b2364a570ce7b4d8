"""The agent of the guide, with a real web server and worker."""

import json
import shutil
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path

import httpx
import pytest

from coord.testing.local_cluster import free_base_port, started_cluster, stop
from coord.workers import App, State
from tests.waiting import TIMEOUT_S, until
from tests.workers.console.chromium import DRIVER, chromium

pytestmark = pytest.mark.integration
EXAMPLE = Path(__file__).resolve().parents[2] / "examples/fastapi_agent"
TRANSCRIPT = ["Let me check.", "I will refund it.", "Refund order 17?", "You have been refunded."]
UNRELIABLE_AGENT = '''
"""The agent, with a model that rambles while the file "ramble" exists, and fails after "fail"."""
import asyncio
from pathlib import Path

import model
from agent import app

complete = model.complete

async def complete_unreliably(history):
    while Path("ramble").exists():
        yield "um "
        await asyncio.sleep(0.05)
        if Path("fail").exists():
            Path("fail").unlink()
            Path("ramble").unlink()
            raise ConnectionError
    async for part in complete(history):
        yield part

model.complete = complete_unreliably
model.TOKEN_S = 0
'''


class Site:
    """The example in a folder, with its web server."""

    def __init__(self, start, folder: Path, client: httpx.Client) -> None:
        self._start = start
        self.folder = folder
        self.client = client
        self.start_server()

    def start_server(self) -> None:
        log = self.folder.parent / "log"
        starts = log.read_text().count("Uvicorn running") if log.exists() else 0
        options = f"--port {self.client.base_url.port} --timeout-graceful-shutdown 1"
        self.server = self._start("-m", "uvicorn", "chat:web", *options.split(), cwd=self.folder)
        until(lambda: log.read_text().count("Uvicorn running") > starts, log.read_text)

    def start_worker(self):
        command = "-m coord.cli worker start -A unreliable_agent -c 100 --ttl 3"
        return self._start(*command.split(), cwd=self.folder)

    def start_chat(self) -> str:
        return f"/chats/{self.post('/chats?request=help').json()}"

    def post(self, path: str) -> httpx.Response:
        return self.client.post(path).raise_for_status()

    def follow(self, chat: str, *, reconnects: bool = False) -> Iterator[dict]:
        """Yield events as a browser would; with `reconnects`, each from a new connection."""
        headers = {}
        while True:
            with self.client.stream("GET", f"{chat}/events", headers=headers) as response:
                response.raise_for_status()
                fields = {}
                for line in response.iter_lines():
                    if line:
                        name, _, fields[name] = line.partition(": ")
                        continue
                    if fields.get("event") == "end":
                        yield {"end": fields["data"]}
                        return
                    headers = {"Last-Event-ID": fields["id"]}
                    yield json.loads(fields["data"])
                    if reconnects:
                        break

    def allow_all(self, chat: str, events: Iterable[dict]) -> Iterator[dict]:
        for event in events:
            if "question" in event:
                self.post(f"{chat}/answers/{event['turn']}?allow=true")
            yield event


def render(events: Iterable[dict]) -> list[str]:
    """Return the paragraphs that the page shows."""
    page = {}
    for event in events:
        if "text" in event:
            earlier_text = page[event["turn"]] if event["index"] else ""
            page[event["turn"]] = earlier_text + event["text"]
        else:
            page["end", event.get("turn")] = event.get("question") or event["end"]
    return list(page.values())


@pytest.fixture
def endpoints(tmp_path):
    """Each test has its own cluster, because the example uses the default space."""
    with started_cluster(tmp_path, nodes=1) as cluster:
        yield cluster.endpoints


@pytest.fixture
def site(start, tmp_path):
    folder = shutil.copytree(EXAMPLE, tmp_path / "agent", ignore=shutil.ignore_patterns("*.db"))
    (folder / "unreliable_agent.py").write_text(UNRELIABLE_AGENT)
    url = f"http://127.0.0.1:{free_base_port(1) + 11}"
    with httpx.Client(base_url=url, trust_env=False, timeout=TIMEOUT_S) as client:
        yield Site(start, folder, client)


def test_a_reader_that_keeps_reconnecting_gets_each_event_once(site):
    site.start_worker()
    chat = site.start_chat()
    events = list(site.allow_all(chat, site.follow(chat, reconnects=True)))
    assert render(events) == [*TRANSCRIPT, "done"]
    assert events == list(site.follow(chat))
    assert site.client.post(f"{chat}/answers/2?allow=true").status_code == 409
    assert site.client.get(f"{chat}/events", headers={"Last-Event-ID": "7"}).status_code == 422
    site.client.cookies["customer"] = "other"
    assert site.client.get(f"{chat}/events").status_code == 404
    assert site.client.post(f"{chat}/cancel").status_code == 404


@pytest.mark.parametrize("fault", ["error", "kill"])
def test_a_repeated_model_call_replaces_its_partial_reply(site, fault):
    (site.folder / "ramble").touch()
    worker = site.start_worker()
    chat = site.start_chat()
    stream = site.allow_all(chat, site.follow(chat))
    events = [next(stream), next(stream)]
    assert render(events) == ["um "]
    if fault == "kill":
        worker.kill()
        worker.wait()
        (site.folder / "ramble").unlink()
        site.start_worker()
    else:
        (site.folder / "fail").touch()
    events += stream
    assert render(events) == [*TRANSCRIPT, "done"]
    assert [event["turn"] for event in events if event.get("index") == 0] == [0, 0, 1, 2]


def test_a_cancellation_stops_the_model_call_or_the_question(site):
    site.start_worker()
    for last_paragraph in ("Refund order 17?", "um "):
        chat = site.start_chat()
        with closing(site.follow(chat)) as stream:
            next(event for event in stream if last_paragraph in event.values())
            site.post(f"{chat}/cancel")
            assert list(stream)[-1] == {"end": "cancelled"}
        site.post(f"{chat}/cancel")
        assert list(site.follow(chat))[-1] == {"end": "cancelled"}
        (site.folder / "ramble").touch()


@pytest.mark.parametrize("cancelled_job", ["agent", "model call"])
def test_a_cancelled_model_call_does_not_return_its_partial_reply(site, endpoints, cancelled_job):
    (site.folder / "ramble").touch()
    site.start_worker()
    chat = site.start_chat()
    with closing(site.follow(chat)) as stream, App(endpoints) as app:
        assert render([next(stream), next(stream)]) == ["um "]
        (agent,) = app.flows.find("support")
        model_call = app.handle(next(app.handle(agent.id).stream()).value["call_id"])
        if cancelled_job == "agent":
            site.post(f"{chat}/cancel")
        else:
            model_call.cancel()
        assert model_call.wait(TIMEOUT_S).state is State.CANCELLED
        assert list(stream)[-1] == {"end": "cancelled" if cancelled_job == "agent" else "dead"}


def test_a_chat_that_is_cancelled_in_the_outbox_never_calls_the_model(site, endpoints):
    chat = site.start_chat()
    site.post(f"{chat}/cancel")
    with App(endpoints) as app:
        assert len([*app.jobs.every("default", State.CANCELLED)]) == 1
    site.start_worker()
    assert list(site.follow(chat)) == [{"end": "cancelled"}]


def test_a_customer_at_the_limit_does_not_delay_another(site, endpoints):
    (site.folder / "ramble").touch()
    site.start_worker()
    for _ in range(3):
        site.start_chat()
    with App(endpoints) as app:

        def count_calls() -> tuple[int, int]:
            counts = app.jobs.counts("default")
            return counts[State.RUNNING], counts[State.PARKED]

        until(lambda: count_calls() == (2, 1), count_calls)
        site.client.cookies["customer"] = "other"
        with closing(site.follow(site.start_chat())) as stream:
            assert render([next(stream), next(stream)]) == ["um "]
        until(lambda: count_calls() == (3, 1), count_calls)


@pytest.mark.skipif(DRIVER is None, reason="needs Chromium")
def test_the_page_shows_each_reply_once_after_a_retry_and_a_restart(site, tmp_path):
    (site.folder / "ramble").touch()
    site.start_worker()
    with chromium(tmp_path) as page:
        page.open(str(site.client.base_url))
        page.click("button", "Send")
        page.wait_for("#reply-0", "um um")
        stop(site.server)
        (site.folder / "fail").touch()
        site.start_server()
        page.click("button", "No")
        page.wait_for("output", "done")
        shown = page.run("return [...document.querySelectorAll('p')].map((p) => p.innerText)")
    assert shown == [*TRANSCRIPT[:-1], "I have refunded nothing."]
