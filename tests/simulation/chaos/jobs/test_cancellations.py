"""The fault test notices a job that begins in spite of a stop."""

import pytest

from coord.protocol.model import Cause, Event, EventKind, KeyValue
from coord.workers.jobs.job import Job, JobId, encode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import State
from simulation.chaos.jobs.cancellations import StopLog
from simulation.chaos.jobs.checks import Effects
from simulation.jobs.job_keys import parse_job_key
from simulation.jobs.job_rules import Entry

ID, JOB = JobId("q", "5" + "0" * 20), Job("work", group="pipeline.7.work")


@pytest.mark.parametrize(
    ("claim_revision", "late_ms", "frozen", "errors"),
    [(9, 1, (), 0), (11, 1, (), 1), (11, 1, ("w",), 1), (9, 5000, (), 1), (9, 5000, ("w",), 0)],
)
def test_only_jobs_claimed_before_a_stop_may_start_until_the_worker_is_notified(
    claim_revision: int, late_ms: int, frozen: tuple[str, ...], errors: int
) -> None:
    log, held = StopLog(Places()), f"coord/queue/q/held/w/{ID.item}".encode()
    for kv in (
        KeyValue(held, encode_job(JOB), claim_revision, claim_revision, 1, claims=1),
        KeyValue(b"coord/pipeline/stop/7//", b"enough", 10, 10, 1),
    ):
        log.take(Event(EventKind.PUT, Cause.WRITTEN, kv), parse_job_key(Places(), kv.key), 100)
    _, wrong = log.verify({ID: Entry(State.DONE, JOB)}, Effects({ID: [(1, 100 + late_ms)]}), frozen)
    assert len(wrong) == errors


def test_an_acknowledged_pipeline_that_never_ends_is_reported() -> None:
    log = StopLog(Places())
    log.started("7")
    assert log.verify({}, Effects(), ())[1] == ["7 has not ended"]
