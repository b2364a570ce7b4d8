"""Names typed by a person that nothing knows: done and told, or refused."""

import asyncio
from typing import Any

import msgspec
import pytest

from coord.process.exit_codes import ExitCode
from coord.workers import App, Once, Schedule
from coord.workers.jobs.fleet.functions import (
    KnownFunctions,
    Parameters,
    encode_functions,
    wanted_by,
)
from coord.workers.jobs.job import Job
from coord.workers.jobs.lifecycle.transitions import announce_left
from coord.workers.jobs.states import State
from coord.workers.overview.unrunnable import find_unrunnable
from coord.workers.schedules.schedule import ScheduleState
from coord.workers.schedules.store import Listed
from coord.workers.worker_registry import WorkerEntry, read_live_workers

KNOWN = KnownFunctions(functions={"send": Parameters(("to",))})


def lives(command: Any, known: KnownFunctions | None = KNOWN) -> None:
    """Put a worker of the queue mail on the roll."""
    places, client = command.store.places, command.store.client
    entry = WorkerEntry("box", "h", 1, "v", ("mail",), 1, functions=known.hash if known else "")
    asyncio.run(client.put(places.workers + b"box", msgspec.json.encode(entry)))
    if known is not None:
        key = places.functions_of(known.hash, "box")
        asyncio.run(client.put(key, encode_functions(known)))


def test_misspelled_queue_is_paused_and_similar_names_are_suggested(coord_command: Any) -> None:
    lives(coord_command)
    done = coord_command("queue", "pause", "mial")
    assert done.stdout == "mial is paused\n"
    assert "unknown queue 'mial'; similar names: mail" in done.stderr
    assert coord_command("queue", "pause", "mail").stderr == ""


def test_only_known_names_are_taken_where_that_is_asked_for(coord_command: Any) -> None:
    refused = coord_command("queue", "pause", "mial", "--known")
    assert refused.exit_code == ExitCode.NOT_DONE
    assert asyncio.run(coord_command.store.queues()) == []


def test_a_limit_is_known_by_its_rule_its_jobs_or_its_queue(coord_command: Any) -> None:
    lives(coord_command)
    set_ = ("limit", "set", "--concurrency", "1")
    assert coord_command(*set_, "queue.mail").stderr == ""
    assert "similar names: queue.mail" in coord_command(*set_, "queue.mial").stderr
    assert "unknown limit 'smtp'" in coord_command(*set_, "smtp").stderr
    assert coord_command(*set_, "smtp").stderr == ""


def test_a_limit_is_known_by_the_template_of_a_declared_job(coord_command: Any) -> None:
    app = App()

    @app.job(name="fetch", limits=("provider", "tenant.{tenant}"))
    def fetch(tenant: str) -> None: ...

    function = app._find("fetch")
    assert function is not None
    lives(coord_command, KnownFunctions(functions={"fetch": function.parameters}))
    set_ = ("limit", "set", "--concurrency", "1", "--known")
    for name in ("provider", "tenant.acme", "tenant.*"):
        assert coord_command(*set_, name).stderr == ""
    assert "similar names: tenant.*" in coord_command(*set_, "tenat.*").stderr


def test_unknown_signal_is_set_and_similar_names_are_suggested(coord_command: Any) -> None:
    coord_command("gate", "set", "release", "--signal", "tested")
    done = coord_command("gate", "signal", "release", "testde")
    assert done.stdout == "signal testde is set\n"
    assert "similar names: tested" in done.stderr
    refused = coord_command("gate", "signal", "release", "testde", "--known")
    assert refused.exit_code == ExitCode.NOT_DONE
    assert "similar names: release" in coord_command("gate", "open", "relaese").stderr


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (("send", "to=a", "--queue", "mail"), ""),
        (("sedn", "to=a", "--queue", "mail"), "no job function named 'sedn'; similar names: send"),
        (("send", "too=a", "--queue", "mail"), "missing a required argument: 'to'"),
        (("send", "to=a"), "no live worker runs queue default"),
    ],
)
def test_submit_warns_when_no_worker_runs_the_job(
    coord_command: Any, arguments: tuple[str, ...], told: str
) -> None:
    lives(coord_command)
    done = coord_command("job", "submit", *arguments)
    assert done.exit_code == ExitCode.OK
    assert told in done.stderr
    assert bool(told) is ("will wait" in done.stderr)


def test_worker_without_a_job_list_is_assumed_to_run_any_job(coord_command: Any) -> None:
    lives(coord_command, None)
    assert (
        coord_command("job", "submit", "anything", "--queue", "mail").stderr.count("will wait") == 0
    )


def test_doctor_reports_jobs_that_no_worker_runs(coord_command: Any) -> None:
    lives(coord_command)
    store = coord_command.store

    async def left() -> None:
        at, job = store.places.queue("mail"), Job("added")
        job_id = await store.enqueue("mail", job)
        wanted = wanted_by(job, why="no job function named 'added'")
        [ready] = (await store.client.get(at.ready, prefix=True)).kvs
        item = job_id.item.encode()
        await store.client.delete(ready.key)
        await store.client.put(at.parked + item, ready.value)
        await store.client.put(at.left(wanted.kind) + item, b"")
        await store.client.txn(success=announce_left(store.places, [("mail", wanted)]))
        assert (await store.find(job_id)).state is State.PARKED

    asyncio.run(left())
    said = coord_command("doctor").stdout
    assert "no live worker runs added (no job function named 'added'); jobs waiting: 1" in said


def test_only_schedules_that_will_start_a_job_are_unrunnable(coord_command: Any) -> None:
    lives(coord_command)
    store = coord_command.store

    def listed(name: str, job: Job, next_unix_ms: int | None, waiting: int = 0) -> Listed:
        state = ScheduleState(0, buffered_unix_ms=waiting)
        return Listed(Schedule(name, job, Once(1), "mail"), 1, state, next_unix_ms)

    schedules = [
        listed("coming", Job("added"), 1),
        listed("over", Job("added"), None),
        listed("owing", Job("added"), None, waiting=1),
        listed("misfit", Job("send", {"too": "a"}), 1),
    ]
    workers = asyncio.run(read_live_workers(store.client, store.places))
    found = asyncio.run(find_unrunnable(store, workers, (), schedules))
    assert {each.about: each.text.partition("its jobs ")[2] for each in found} == {
        "schedule coming": "will wait",
        "schedule owing": "will wait",
        "schedule misfit": "will fail, or wait for a worker that accepts it",
    }
