"""Each task in the body of a chord is sent once, however large it is and whenever a worker dies."""

import asyncio
import itertools
import json
import signal
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from subprocess import Popen
from typing import Any

import kombu
import pytest
from celery import Celery, chord, group
from celery.app.task import Context

from coord.celery import unsent
from coord.celery.keys import Keys
from coord.celery.prefix_reads import list_keys, read_prefix
from coord.celery.publisher import OutgoingMessage, Publisher, QueueInfo
from coord.celery.stored_message import decode_message
from coord.errors import ErrorCode, Refused
from tests.violations import guaranteed
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.integration

GOLDEN = Path(__file__).parents[1] / "golden" / "celery-unsent-1.hex"
Start = Callable[..., "Popen[bytes]"]


@pytest.fixture
def app(space_url: str) -> Iterator[Celery]:
    with Celery("bodies", broker=space_url, backend=space_url) as app:
        yield app


def body(app: Celery, size: int, padding: int = 0, **options: Any) -> Any:
    """Return a group for a queue that no worker consumes; the IDs of its tasks count from 0."""
    options = options or {"queue": "bodies"}
    tasks = [
        app.signature("body", ("x" * padding,), app=app).set(task_id=str(number), **options)
        for number in range(size)
    ]
    return group(tasks, app=app)


def end_header(app: Celery, tasks: Any) -> None:
    app.backend.set_chord_size("g", 1)
    request = Context(id="a", group="g", group_index=0, chord=tasks)
    app.backend.on_chord_part_return(request, "SUCCESS", 1)


def sent(app: Celery, queue: str = "bodies") -> list[int]:
    cluster, keys = app.backend.cluster, Keys(app.backend.address.prefix)
    found = cluster.run(read_prefix(cluster.client, keys.ready(queue)))
    return [int(json.loads(decode_message(kv.value).head)["headers"]["id"]) for kv in found]


def keys_under(app: Celery, *folders: bytes) -> list[bytes]:
    cluster, prefix = app.backend.cluster, app.backend.address.prefix
    return [key for at in folders for key in cluster.run(list_keys(cluster.client, prefix + at))]


def wait_until_sent(app: Celery) -> None:
    def is_over() -> bool:
        has_ended = any(key.endswith(b"/joined") for key in keys_under(app, b"chord/"))
        return has_ended and not keys_under(app, b"unsent/", b"finisher/")

    until(is_over, lambda: f"{len(sent(app))} tasks were sent")


@pytest.mark.parametrize(
    ("moment", "header"),
    [("storing", "late"), ("committed", "early"), ("publishing", "early"), ("publishing", "late")],
)
@guaranteed()
def test_a_killed_worker_leaves_no_task_of_a_body_unsent_and_none_is_sent_twice(
    app: Celery, start: Start, monkeypatch: pytest.MonkeyPatch, moment: str, header: str
) -> None:
    def worker() -> "Popen[bytes]":
        return start("worker", "-P", "solo", "-l", "INFO", until="ready.", app="fan_out")

    with monkeypatch.context() as patch:
        patch.setenv("KILL_AT", moment)
        first = worker()
    chord([app.signature(header, app=app)], body(app, 900), app=app).delay()
    assert first.wait(TIMEOUT_S) == -signal.SIGKILL
    assert (0 < len(sent(app)) < 900) if moment == "publishing" else not sent(app)

    worker()
    wait_until_sent(app)
    until(lambda: not keys_under(app, b"held/"), "the header is held")
    assert sent(app) == list(range(900))


@pytest.mark.parametrize(("size", "padding"), [(2, 0), (600, 0), (5, 300_000), (2, 1_500_000)])
def test_a_body_is_sent_in_order_and_leaves_nothing_behind(
    app: Celery, monkeypatch: pytest.MonkeyPatch, size: int, padding: int
) -> None:
    monkeypatch.setattr(unsent, "NESTED_OPS", 3)
    end_header(app, body(app, size, padding))
    assert sent(app) == list(range(size))
    assert keys_under(app, b"unsent/", b"large/unsent/") == []
    with app.connection_for_read() as connection:
        message = kombu.Queue("bodies")(connection.default_channel).get(no_ack=True)
        assert message.payload[0] == [[1], "x" * padding]


@pytest.mark.parametrize("is_refused", [True, False], ids=["refused", "slow"])
def test_a_consumer_takes_over_from_a_sender_that_is_stuck(
    app: Celery, connection: Any, monkeypatch: pytest.MonkeyPatch, is_refused: bool
) -> None:
    """The copies of a task for several queues need more than one transaction, too."""
    exchange = kombu.Exchange("all", "fanout")
    queues = [kombu.Queue(f"copy-{number}", exchange) for number in range(8)]
    for queue in queues:
        queue(connection.default_channel).declare()
    send, calls = Publisher.send, itertools.count(1)
    is_stuck, may_go_on = threading.Event(), threading.Event()

    async def stuck(*args: Any) -> Any:
        if next(calls) == 2:
            is_stuck.set()
            if is_refused:
                raise Refused("no space", ErrorCode.NO_SPACE)
            await asyncio.to_thread(may_go_on.wait, 2 * TIMEOUT_S)
        return await send(*args)

    monkeypatch.setattr(Publisher, "send", stuck)
    monkeypatch.setattr(unsent, "STALLED_S", 0.05)
    with ThreadPoolExecutor(1) as threads:
        sender = threads.submit(end_header, app, body(app, 150, queue=queues[0]))
        assert is_stuck.wait(TIMEOUT_S)
        with connection.Consumer([kombu.Queue("other")]):
            wait_until_sent(app)
        may_go_on.set()
        sender.result(TIMEOUT_S)
    assert [sent(app, queue.name) for queue in queues] == [list(range(150))] * 8
    assert app.AsyncResult("149").state == "PENDING"


def test_a_stored_portion_keeps_its_format() -> None:
    portion = [
        OutgoingMessage(QueueInfo("mail"), b"9", b"first"),
        OutgoingMessage(QueueInfo("süd", True, 60_000), b".01", b"\xff", 5_000, 1_800_000_000_000),
    ]
    assert unsent.decode_portion(bytes.fromhex(GOLDEN.read_text())) == portion
