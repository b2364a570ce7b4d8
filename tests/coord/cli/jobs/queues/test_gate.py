"""`coord gate`, against a store in this process."""

import asyncio
import json
import re
import time
from collections.abc import Callable, Iterator

import pytest

from coord.testing.local import settle
from coord.workers.gates.chore import GateChore
from coord.workers.gates.store import GateStore
from coord.workers.jobs.job import Job, JobId
from simulation.jobs.harness.steward_term import new_term
from tests.coord.cli.jobs.conftest import JobCommands


def _steward(coord_command: JobCommands) -> None:
    """Let the chore of gates do what there is to do."""

    async def work() -> None:
        store = coord_command.store
        term = await new_term(store.client, store.places)
        running = asyncio.create_task(GateChore(store.job_space.timer).run(term))
        await settle()
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)

    asyncio.run(work())


def test_a_gate_is_set_signalled_shown_and_removed(coord_command: JobCommands) -> None:
    set_it = ("gate", "set", "release", "--queue", "deploy", "--signal", "tested")
    said = coord_command(*set_it, "--size", "deploy=2", "--note", "nightly", "--by", "ann")
    assert said.output == "gate release is set\n"
    asyncio.run(coord_command.store.enqueue("deploy", Job("f")))
    coord_command("gate", "signal", "release", "tested", "--message", "green", "--by", "bob")
    shown = coord_command("gate", "show", "release").output
    assert "it holds queue deploy shut, 1 jobs ready" in shown
    assert "no  at least 2 jobs ready in queue deploy: 1 of 2" in shown
    assert "yes signal tested was given, since " in shown
    assert "Z (by bob: green)" in shown
    asyncio.run(coord_command.store.enqueue("deploy", Job("f")))
    _steward(coord_command)
    found = json.loads(coord_command("gate", "show", "release", "-w", "json", "--history").output)
    assert found["state"]["is_open"] is True
    assert [note["what"] for note in found["history"]] == ["set", "signal tested", "opened"]
    assert coord_command("gate", "wait", "release").exit_code == 0
    assert "release open" in coord_command("gate", "list", "-w", "simple").output
    refused = coord_command("gate", "remove", "release")
    assert refused.exit_code == 2
    assert "confirm with --yes" in refused.output
    assert coord_command("gate", "remove", "release", "--yes").output == "gate release is removed\n"
    assert json.loads(coord_command("gate", "list", "-w", "json").output) == []


def test_a_gate_waits_for_time_in_a_queue_a_drained_queue_and_pipelines(
    coord_command: JobCommands,
) -> None:
    options = "--waited q=1.5 --drained r --pipeline-done etl=60 --pipeline-ended old"
    assert coord_command("gate", "set", "g", *options.split()).exit_code == 0
    found = json.loads(coord_command("gate", "show", "g", "-w", "json").output)
    assert found["condition"]["of"] == [
        {"type": "waited", "queue": "q", "for_ms": 1500},
        {"type": "drained", "queue": "r"},
        {"type": "pipeline", "pipeline": "etl", "well": True, "within_ms": 60_000},
        {"type": "pipeline", "pipeline": "old", "well": False, "within_ms": 0},
    ]
    shown = coord_command("gate", "show", "g").output
    assert "no  a job has waited 1.5 s in queue q (no job waits)" in shown
    assert "yes queue r is drained" in shown
    for wrong in ("q", "q=soon"):
        assert coord_command("gate", "set", "g", "--waited", wrong).exit_code == 2


@pytest.fixture
def in_new_york(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Set the time zone of this machine for a test."""
    monkeypatch.setenv("TZ", "America/New_York")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.usefixtures("in_new_york")
def test_list_show_and_history_print_the_same_utc_time(coord_command: JobCommands) -> None:
    coord_command("gate", "set", "g", "--signal", "x")
    listed = coord_command("gate", "list", "-w", "table").stdout
    shown = coord_command("gate", "show", "g", "--history").stdout
    times = re.findall(r"[-0-9]{10} [:0-9]{8}Z", listed + shown)
    assert len(times) == 3
    assert len(set(times)) == 1


def test_gate_is_opened_and_closed_manually(coord_command: JobCommands) -> None:
    coord_command("gate", "set", "g", "--queue", "q", "--signal", "go")
    assert coord_command("gate", "open", "g", "--by", "ann").output == "gate g is open\n"
    assert "by hand (ann)" in coord_command("gate", "list").output
    assert coord_command("gate", "shut", "g").output == "gate g is shut\n"
    assert coord_command("gate", "signal", "g", "go", "--withdraw").output == "it was not given\n"
    waited = coord_command("gate", "wait", "g", "--wait", "0.01")
    assert (waited.exit_code, "did not open in time" in waited.output) == (4, True)


def test_what_show_prints_as_json_sets_the_same_gate_again(coord_command: JobCommands) -> None:
    coord_command(
        "gate", "set", "a", "--any", "--signal", "x", "--size", "q/dead=3", "--at", "2026-11-22Z"
    )
    assert coord_command("gate", "show", "a").exit_code == 1  # a day is no time
    parts = ("--any", "--signal", "x", "--size", "q/dead=3", "--at", "2026-11-22T18:00:00+01:00")
    coord_command("gate", "set", "a", *parts)
    first = json.loads(coord_command("gate", "show", "a", "-w", "json").output)
    coord_command("gate", "set", "b", "--when", json.dumps(first["condition"]))
    second = json.loads(coord_command("gate", "show", "b", "-w", "json").output)
    assert first["condition"] == second["condition"]
    assert first["condition"]["of"][2] == {"type": "time", "at_unix_ms": 1_795_366_800_000}


def test_watched_gate_list_is_reprinted_on_change(
    coord_command: JobCommands, told_to_end: Callable[[], None]
) -> None:
    gates = GateStore(coord_command.store.client)
    coord_command("gate", "set", "g", "--signal", "go")
    coord_command.steps += [
        lambda: None,
        lambda: asyncio.ensure_future(gates.open("g")),
        lambda: asyncio.get_running_loop().call_later(0.4, told_to_end),
    ]
    result = coord_command("gate", "list", "-w", "simple", "--watch")
    assert result.output == "g shut\ng open\n"
    assert result.exit_code == 143


@pytest.mark.parametrize(
    ("at", "unix_ms"),
    [
        ("2026-11-22T22:30", 1795404600000),  # in New York, five hours behind UTC
        ("2026-11-22 22:30:00.250", 1795404600250),
        ("2026-07-01", 1782878400000),  # summer: four hours
        ("2026-11-22T22:30Z", 1795386600000),
        ("2026-11-22T22:30+01:00", 1795383000000),
    ],
)
@pytest.mark.usefixtures("in_new_york")
def test_a_time_without_an_offset_is_local_as_for_jobs(
    coord_command: JobCommands, at: str, unix_ms: int
) -> None:
    coord_command("gate", "set", "g", "--at", at)
    found = json.loads(coord_command("gate", "show", "g", "-w", "json").output)
    assert found["condition"] == {"type": "time", "at_unix_ms": unix_ms}
    job = JobId.parse(coord_command("job", "submit", "f", "--at", at).stdout.strip())
    submitted = asyncio.run(coord_command.store.find(job))
    assert submitted is not None
    assert submitted.job is not None
    assert submitted.job.due_unix_ms == unix_ms


@pytest.mark.parametrize(
    ("args", "said", "code"),
    [
        (("set", "g"), "a condition is missing", 2),
        (("set", "g", "--size", "q"), "is not QUEUE=N", 2),
        (("set", "g", "--size", "q/nowhere=3"), "places are ready", 2),
        (("set", "g", "--size", "q=0"), "is always true", 2),
        (("set", "g", "--at", "noon"), "--at 'noon': expected a time such as 2026-12-31T23:00", 2),
        (("set", "g", "--at", "0001-01-01"), "too far in the past", 2),
        (("set", "g", "--when", "{"), "no condition", 2),
        (("set", "g", "--signal", "a", "--rearm", "empty"), "needs the `queue`", 2),
        (("set", "a/b", "--signal", "a"), "gate 'a/b'", 2),
        (("show", "g"), "no gate 'g'", 1),
        (("open", "g"), "no gate 'g'", 1),
        (("signal", "g", "go"), "no gate 'g'", 1),
        (("remove", "g", "--yes"), "no gate 'g'", 1),
        (("wait", "g"), "no gate 'g'", 1),
    ],
)
def test_invalid_gate_command_gives_a_one_line_error(
    coord_command: JobCommands, args: tuple[str, ...], said: str, code: int
) -> None:
    result = coord_command("gate", *args)
    assert result.exit_code == code
    assert said in result.stderr
    assert result.stderr.startswith("coord: ") or "Usage" in result.stderr


def test_a_gate_waits_for_a_job_to_come_within_a_time(coord_command: JobCommands) -> None:
    options = ["--queue", "q", "--arrived", "q=schema", "--none-dead", "r", "--fail-after", "2h"]
    assert coord_command("gate", "set", "g", *options).exit_code == 0
    shown = coord_command("gate", "show", "g").output
    for said in ("a job schema has arrived in queue q", "no job of queue r is dead", "it fails at"):
        assert said in shown
