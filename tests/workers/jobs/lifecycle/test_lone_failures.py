"""The decision about a failing job keeps its invariants in generated histories."""

import random
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from coord.workers.jobs.calls.checks import DEFAULT_BACKOFF
from coord.workers.jobs.families.index import FamilyKeys
from coord.workers.jobs.fields.failing import Failing
from coord.workers.jobs.fields.stored_fields import OLDEST_LEVEL, level_of
from coord.workers.jobs.job import Attempt, Job, JobId
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import aside_jobs, lone_failures, retry_time
from coord.workers.jobs.lifecycle.lone_failures import HOLD_UP_MS, Dependents, Evidence, Failure
from coord.workers.pipelines.run import Run
from coord.workers.statistics.first_failures import FirstFailures

pytestmark = pytest.mark.quick
GOLDEN = Path(__file__).parents[3] / "golden" / "lone-failures-level-9.jsonl"
START_UNIX_MS = 1_800_000_000_000


def fail(job, now_unix_ms, evidence, dependents):
    """Return a job after one more failure, as its worker stores it."""
    attempt = job.tries + 1
    due_unix_ms = now_unix_ms + retry_time.backoff_wait_ms(job, attempt, now_unix_ms, lambda: 0)
    failure = Failure(attempt, now_unix_ms, due_unix_ms)
    job = retry_time.after_failure(job, attempt, now_unix_ms, due_unix_ms)
    job = lone_failures.note_failure(job, failure)
    if lone_failures.needs_verdict(job, failure):
        job, due_unix_ms = lone_failures.judge(job, failure, evidence, dependents)
    job = job.with_attempt(Attempt(attempt, "OSError", ended_unix_ms=now_unix_ms))
    return replace(job, due_unix_ms=due_unix_ms)


@pytest.mark.parametrize("seed", range(40))
def test_only_evidence_after_five_minutes_ends_the_waiting(seed):
    draw = random.Random(seed)
    dependents = Dependents(is_dispensable=seed % 2 == 0)
    success_rate = draw.choice([0, 0.02, 0.3])
    job = Job("send", backoff=DEFAULT_BACKOFF)
    evidence = Evidence()
    now_unix_ms = START_UNIX_MS
    wakeups = 0
    while job.tries + 1 < job.attempts_max:
        failed_unix_ms = now_unix_ms
        job = fail(job, now_unix_ms, evidence, dependents)
        if job._failing.verdict in ("aside", "last attempt"):
            assert now_unix_ms - START_UNIX_MS >= HOLD_UP_MS
            assert evidence.success_unix_ms
            assert len(evidence.other_failures_unix_ms) < lone_failures.OUTAGE_JOBS
        # Something happens during the wait.
        event_unix_ms = draw.randint(now_unix_ms, job.due_unix_ms)
        early_job = None
        if draw.random() < success_rate:
            evidence = Evidence(event_unix_ms, (event_unix_ms,) * draw.choice([0, 0, 3]))
            early_job = lone_failures.plan_wakeup(job, event_unix_ms, event_unix_ms)
            wakeups += early_job is not None
        elif draw.random() < 0.5:
            early_job = lone_failures.plan_early_retry(job, event_unix_ms, event_unix_ms)
        if early_job:
            assert failed_unix_ms + 60_000 <= early_job.due_unix_ms < job.due_unix_ms
        job = early_job or job
        now_unix_ms = job.due_unix_ms
    assert wakeups <= 1
    if job._failing.verdict == "last attempt":
        assert dependents.is_dispensable
    else:
        assert now_unix_ms - START_UNIX_MS == retry_time.PATIENCE_MS


def test_an_early_retry_does_not_postpone_the_regular_ones():
    def list_times(*, is_retried_early):
        job = replace(Job("send", backoff=DEFAULT_BACKOFF), due_unix_ms=START_UNIX_MS)
        times = []
        while job.tries + 1 < job.attempts_max:
            times.append(now_unix_ms := job.due_unix_ms)
            job = fail(job, now_unix_ms, Evidence(), Dependents())
            if is_retried_early and job.tries % 3:
                job = lone_failures.plan_early_retry(job, now_unix_ms + 1, now_unix_ms) or job
        return set(times)

    assert list_times(is_retried_early=False) < list_times(is_retried_early=True)


def test_the_records_and_keys_are_as_in_the_golden_file():
    places = Places()
    failing = Failing(1_000, "aside", 2_000, "used", 1, 3_000, 900, has_used_key=True)
    job = Job("send", _failing=failing, _catching_snooze=2)
    records = (
        job,
        FirstFailures({"mail:500000000000000020000": 1_000}),
        Run("night", {}, 1_000, _lacks_turn=True),
        aside_jobs.entry_key(places, JobId("mail", "500000000000000020000")).decode(),
        FamilyKeys(places).call("poll", "0" * 32).decode(),
        places.last_failed.decode(),
        places.last_outages.decode(),
        places.last_recoveries.decode(),
    )
    for record, line in zip(records, GOLDEN.read_bytes().splitlines(), strict=True):
        assert msgspec.json.encode(record) == line
        assert msgspec.json.decode(line, type=type(record)) == record
    assert level_of(job) == OLDEST_LEVEL
