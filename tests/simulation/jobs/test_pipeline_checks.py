"""The check that no job of a pipeline begins after its stop."""

import pytest

from coord.protocol.model import Cause, Event, EventKind, KeyValue
from coord.workers.jobs.job import JobId, JobOutcome, encode_outcome
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import PipelinePlaces, group_of
from coord.workers.pipelines.run import Run, encode, encode_run
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.pipelines.stops import Stop
from simulation.cluster.violation import Violation
from simulation.jobs.pipelines import PipelineLog

SPACE = Places(b"jobs/")
PLACES = PipelinePlaces(SPACE)
JOB = "default:500000000000002c70001"


def read_log(*, retries_before_stop: int, retries_after_stop: int) -> None:
    """Read the log of a pipeline whose notice of a stop is deleted, and whose job then runs."""
    notice = Stop("p", "a job is dead", "only").notice(PLACES, JOB)
    outcome = JobOutcome(State.DONE, "f", token=6, worker="w", started_unix_ms=1)
    changes = [
        (PLACES.spec("p"), encode(Pipeline("p", (Stage("only", (JobTemplate("f"),)),)))),
        (PLACES.run("p"), encode_run(Run("p", {}, 0, retries=retries_before_stop))),
        (notice.key, notice.value),
        (PLACES.run("p"), encode_run(Run("p", {}, 0, retries=retries_after_stop))),
        (notice.key, b""),
        (SPACE.groups + f"{group_of('p', 'only')}/ended/{JOB}".encode(), encode_outcome(outcome)),
    ]
    log = PipelineLog(SPACE, may_overlap=False)
    for revision, (key, value) in enumerate(changes, 1):
        kind, cause = (EventKind.PUT, Cause.WRITTEN) if value else (EventKind.DELETE, Cause.DELETED)
        log.take(Event(kind, cause, KeyValue(key, value, 1, revision, 1)))


@pytest.mark.parametrize("retries", [0, 1])
def test_only_a_later_retry_lifts_the_stop_of_a_running_pipeline(retries: int) -> None:
    read_log(retries_before_stop=retries, retries_after_stop=retries + 1)
    with pytest.raises(Violation, match="began after"):
        read_log(retries_before_stop=retries, retries_after_stop=retries)


def read_outage(*, claimed: int, began: int) -> None:
    """Read a log with a stop at 4, a claim that is lost with its lease at 6, and a new one at 7."""
    notice, job = Stop("p", "a job is dead", "only").notice(PLACES, JOB), JobId.parse(JOB)
    held = SPACE.queue(job.queue).held + f"w/{job.item}".encode()
    outcome = JobOutcome(State.DONE, "f", token=7, worker="w", started_unix_ms=1)
    changes = [
        (1, PLACES.spec("p"), encode(Pipeline("p", (Stage("only", (JobTemplate("f"),)),)))),
        (2, SPACE.workers + b"w", b"alive"),
        (claimed, held, b"job"),
        (4, notice.key, notice.value),
        (6, held, b""),
        (6, SPACE.workers + b"w", b""),
        (7, held, b"job"),
        (
            8,
            SPACE.groups + f"{group_of('p', 'only')}/ended/{JOB}".encode(),
            encode_outcome(outcome),
        ),
    ]
    log = PipelineLog(SPACE, may_overlap=False, began={(job, "w"): began})
    for revision, key, value in sorted(changes):
        kind, cause = (EventKind.PUT, Cause.WRITTEN) if value else (EventKind.DELETE, Cause.DELETED)
        log.take(Event(kind, cause, KeyValue(key, value, 1, revision, 1)))


@pytest.mark.parametrize(("claimed", "began"), [(5, 5), (3, 7)])
def test_a_lost_lease_excuses_only_a_job_that_was_running(claimed: int, began: int) -> None:
    read_outage(claimed=3, began=3)
    with pytest.raises(Violation, match="began after"):
        read_outage(claimed=claimed, began=began)
