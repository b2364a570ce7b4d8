"""`coord top`: what is going on, once or live."""

import asyncio
import json
from collections.abc import Callable

import pytest

from coord.cli.jobs.health.top import follow, screen
from coord.client.ops import Text
from coord.errors import Unavailable
from coord.protocol.requests import RangeReply
from coord.testing.local import LocalClient, LocalCluster, in_loop, settle
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.overview.text import Part, fit_tables
from coord.workers.overview.values import Overview, Rates
from coord.workers.testing.hand_timer import HandTimer
from simulation.jobs.harness.samples import entry, in_office, on_the_roll, ready
from tests.coord.cli.jobs.conftest import JobCommands
from tests.waiting import TIMEOUT_S
from tests.workers.console.served import bury


def test_top_prints_once_without_a_terminal(coord_command: JobCommands) -> None:
    asyncio.run(_filled(coord_command))
    printed = coord_command("top")
    assert printed.exit_code == 0
    lines = [line.split() for line in printed.output.splitlines()]
    assert ["mail", "1", "0", "0", "0", "0", "0"] in lines
    assert lines[1][2:] == ["steward", "w"]


def test_json_output_is_one_document(coord_command: JobCommands) -> None:
    asyncio.run(_filled(coord_command))
    told = json.loads(coord_command("top", "-w", "json").output)
    assert told["queues"][0]["ready"] == 1
    assert [worker["name"] for worker in told["workers"]] == ["w"]


def test_the_table_has_a_real_message_and_json_has_no_user_data(coord_command):
    frame = 'File "shop.py", line 7, in charge\n    rates("db://shop:hunter2@host")[code]'

    async def fail():
        for _ in range(2):
            await ready(coord_command.store, queue="mail")
        cause = f"Traceback (most recent call last):\n  {frame}\nKeyError: 'currency'"
        await bury(coord_command.store, cause, "mail")

    asyncio.run(fail())
    assert "KeyError: 'currency'" in coord_command("top").output
    for command in ("top", "doctor"):
        document = coord_command(command, "-w", "json").output
        assert "db://shop:(hidden)@host" in document
        assert "hunter2" not in document
        assert "'currency'" not in document


@pytest.mark.parametrize("job_count", [1, 2])
@pytest.mark.parametrize("secret", ["{'password': 'hunter2'}", "token=hunter"])
def test_messages_and_source_lines_have_no_secrets(coord_command, secret, job_count):
    frame = 'File "shop.py", line 7, in charge\n    rates("db://shop:hunter2@host")'

    async def fail():
        for _ in range(job_count):
            await ready(coord_command.store, queue="mail")
        cause = f"Traceback (most recent call last):\n  {frame}\nOSError: {secret}"
        await bury(coord_command.store, cause, "mail")

    asyncio.run(fail())
    for command in ("top", "errors"):
        table = coord_command(command).output
        assert "(hidden)" in table
        assert "hunter" not in table
    (group,) = json.loads(coord_command("errors", "-w", "json").output)
    assert "hunter" not in group["message"] + group["origin"]
    assert "(hidden)" not in group["text"]  # programs may compare it


def test_an_empty_store_is_shown_too(coord_command: JobCommands) -> None:
    assert "steward nobody" in coord_command("top", "--once").output


def test_error_is_shown_at_the_top_of_the_screen() -> None:
    lines = screen(None, Rates({}, {}), "no leader", 0).renderables
    assert [str(line) for line in lines][1:] == ["no leader"]


class _Screen:
    """What was drawn."""

    def __init__(self) -> None:
        self.drawn: list[tuple[Overview | None, str]] = []

    def draw(self, overview: Overview | None, ended: Rates, trouble: str) -> None:
        self.drawn.append((overview, trouble))

    @property
    def ready(self) -> int:
        """How many jobs the last one showed."""
        overview = self.drawn[-1][0]
        return 0 if overview is None else sum(q.counts[State.READY] for q in overview.queues)


@in_loop
async def test_top_refreshes_only_on_changes() -> None:
    client = _Counting(LocalCluster())
    store = JobStore(client, timer=HandTimer())
    shown = _Screen()
    following = asyncio.create_task(follow(store, shown.draw, 0))
    await _until(lambda: len(shown.drawn) > 20)
    looks = client.reads
    await _until(lambda: len(shown.drawn) > 60)
    assert client.reads == looks, "time passes on the screen, nobody asks the store"
    await ready(store)
    await _until(lambda: shown.ready == 1)
    await _end(following)


@in_loop
async def test_top_continues_after_a_cluster_outage() -> None:
    client = _Counting(LocalCluster())
    store = JobStore(client, timer=HandTimer())
    shown = _Screen()
    client.is_away = True
    following = asyncio.create_task(follow(store, shown.draw, 0))
    await _until(lambda: bool(shown.drawn))
    assert shown.drawn[-1] == (None, "no leader")
    client.is_away = False
    await _until(lambda: shown.drawn[-1][1] == "")
    await _end(following)


class _Counting(LocalClient):
    reads = 0
    is_away = False

    async def get(self, key: Text, **options: object) -> RangeReply:
        self.reads += 1
        if self.is_away:
            raise Unavailable("no leader")
        return await super().get(key, **options)


async def _until(so: Callable[[], bool]) -> None:
    async with asyncio.timeout(TIMEOUT_S):
        while not so():
            await settle(1)


async def _end(task: asyncio.Task[None]) -> None:
    task.cancel()
    await asyncio.wait((task,))


async def _filled(coord_command: JobCommands) -> None:
    client = coord_command.cluster.client()
    await in_office(client)
    await on_the_roll(client, entry("w", "mail"))
    await ready(coord_command.store, queue="mail")


@pytest.mark.parametrize("lines", [3, 10, 20])
def test_rows_that_do_not_fit_the_terminal_are_counted(lines):
    tables = [Part(title, (), ((),) * 12, 5) for title in ("queues", "running", "schedules")]
    shown, rest = fit_tables(tables, lines)
    assert sum(3 + len(each.rows) for each in shown) + bool(rest) <= lines
    assert all(len(each.rows) + each.more == 17 for each in shown)
    assert all(f"{each.title} 17" in rest for each in tables[len(shown) :])
