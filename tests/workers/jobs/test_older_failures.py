"""The jobs that 0.13.0 has set aside continue, and its workers give up on none of ours."""

import json
import logging
import subprocess
import sys
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

import pytest

from coord.client import ops
from coord.workers import Drained, Kit, PipelineBuilder, State
from coord.workers.jobs.fields.stored_fields import OLDEST_LEVEL
from coord.workers.jobs.fleet.format_level import announcing
from coord.workers.jobs.job import encode_job
from tests.releases.conftest import previous_release  # noqa: F401
from tests.workers.jobs.golden_aside_app import app, effects, missing_files, parse

CASES = json.loads((Path(__file__).parents[2] / "golden" / "set-aside-0.13.json").read_text())
JUDGE = """
import sys
from coord.workers.jobs.job import decode_job
from coord.workers.jobs.lifecycle.lone_failures import Failure, needs_verdict, note_failure
job = decode_job(sys.stdin.buffer.read())
failure = Failure(job.tries + 1, job.due_unix_ms, job.due_unix_ms + 3_600_000)
job = note_failure(job, failure)
print(needs_verdict(job, failure), job._failing.has_used_key)
"""


@pytest.fixture(autouse=True)
def _quiet(caplog):
    caplog.set_level(logging.CRITICAL, "workers")


@contextmanager
def upgraded(name, *, has_old_worker=False):
    case = CASES[name]
    effects[:] = case["effects"]
    missing_files.update(("late", "hour 2"))
    start = datetime.fromtimestamp(case["now_unix_ms"] / 1000, UTC)
    with Kit(app, start=start, check_flows=False, check_failures=False) as kit:
        for _ in range(case["revision"]):  # new jobs must get later numbers
            kit.client.put("revision")
        puts = [ops.put(key, bytes.fromhex(value)) for key, value in case["keys"].items()]
        if has_old_worker:
            puts += [
                ops.put(app.places.workers + b"old"),
                *announcing(app.places, "old", 0, OLDEST_LEVEL),
            ]
        kit.client.txn(success=puts)
        yield kit


def list_verdict_keys(kit):
    keys = (kv.key for kv in kit.client.get("coord/", prefix=True).kvs)
    return [key for key in keys if b"/@aside/" in key or b"/.last/failed/" in key]


@pytest.mark.parametrize("has_old_worker", [False, True])
def test_drained_waits_for_a_job_that_was_set_aside(has_old_worker):
    builder = PipelineBuilder("report")
    builder.stage(parse.options(queue="default"), gate=Drained("parse"))("report")
    with upgraded("queue", has_old_worker=has_old_worker) as kit:
        app.pipelines.start(builder.build())
        kit.advance(minutes=30)
        missing_files.clear()
        kit.advance(hours=1)
        assert len(list_verdict_keys(kit)) == 2 * has_old_worker
    assert effects == ["punctual", "late", "report"]


def test_a_run_that_was_set_aside_waits_for_its_turn():
    with upgraded("schedule") as kit:
        missing_files.clear()
        kit.advance(hours=1)
    assert effects == ["hour 1", "hour 3", "hour 4 has begun", "hour 4", "hour 2", "hour 5"]


def test_a_run_that_was_set_aside_keeps_its_turn_once_it_has_it():
    with upgraded("schedule") as kit:
        kit.advance(hours=2)
        assert effects[3:] == ["hour 4"]
        missing_files.clear()
        kit.advance(minutes=50)
    assert effects[3:] == ["hour 4", "hour 2", "hour 5", "hour 6"]


def test_a_child_that_would_have_been_given_up_keeps_its_retries():
    with upgraded("child") as kit:
        kit.advance(minutes=30)
        missing_files.clear()
        kit.advance(hours=1)
        assert not kit.jobs(state=State.LATER)
    assert effects == ["punctual", "late"]


@pytest.mark.integration
def test_a_worker_of_the_previous_release_does_not_judge_our_failures(previous_release):  # noqa: F811
    missing_files.add("late")
    with Kit(app, check_failures=False) as kit:
        handle = parse.enqueue("late")
        kit.advance(minutes=30)
        stored = encode_job(handle.status().job)
    command = [sys.executable, "-c", JUDGE]
    assert subprocess.check_output(command, input=stored, cwd=previous_release) == b"False True\n"
