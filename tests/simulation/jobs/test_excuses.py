"""Where a check of the combinations makes an exception, it is no wider than its rule."""

from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.run import StageState
from coord.workers.schedules.scheduler.runs import RunRecord
from coord.workers.timetable.intervals import Cause
from simulation.cluster.violation import Violation
from simulation.jobs.combinations import job_checks
from simulation.jobs.combinations.history import History, run_ms
from simulation.jobs.combinations.intervals import Intervals
from simulation.jobs.combinations.plan import draw_plan
from simulation.jobs.combinations.record import EnqueueMethod


def check_durable_start(*, began_ms: int, started_ms: int) -> None:
    """Check the first start of a durable function that expires at 100 ms."""
    job = replace(Job("f", {}), expires_unix_ms=100 - run_ms(0))
    function = SimpleNamespace(is_durable=True, is_debounced=False, unique=None)
    request = SimpleNamespace(function=function, at_ms=0, delay_ms=0, expires_after_ms=100)
    start: Any = SimpleNamespace(
        job="j", label="l", attempt=1, number=0, worker="w", at_ms=started_ms, began_ms=began_ms
    )
    record: Any = SimpleNamespace(
        history=SimpleNamespace(traces={"j": SimpleNamespace(replayed=lambda _: 0)}),
        claim_of=lambda _: SimpleNamespace(job=job, label="l", revision=1, at_ms=90),
        requests={"l": request},
        starts=[start],
        suspended_ms=lambda *_: 0,
    )
    job_checks._check_start(record, start)


def test_a_durable_function_may_start_late_only_if_its_attempt_began_in_time() -> None:
    check_durable_start(began_ms=99, started_ms=105)
    with pytest.raises(Violation, match="after its expiry"):
        check_durable_start(began_ms=105, started_ms=105)


def test_a_report_may_miss_its_load_only_if_none_was_due_before_it() -> None:
    record: Any = SimpleNamespace(plan=draw_plan(0))
    story = Intervals(record)
    story._is_edited = True
    story._started[1] = RunInfo(1_000, previous_unix_ms=0, cause="due")

    def report(due_unix_ms: int) -> RunRecord:
        error = "it has no run for then, when it did not exist"
        job = JobId("default", "500000000000002c70001")
        return RunRecord(1, job, due_unix_ms, "UTC", Cause.DUE, due_unix_ms, "failed", error=error)

    assert story._has_no_load(report(999))
    assert not story._has_no_load(report(1_000))
    story._is_edited = False
    assert not story._has_no_load(report(999))


@pytest.mark.parametrize("stage", ["first", "last"])
def test_repair_may_cancel_only_jobs_of_a_rerun_stage(monkeypatch, stage):
    states = {"first": StageState.RUNNING, "last": StageState.CLEARING}
    run = SimpleNamespace(stages={name: SimpleNamespace(state=it) for name, it in states.items()})
    monkeypatch.setattr(job_checks, "decode_run", lambda _: run)
    request = SimpleNamespace(way=EnqueueMethod.STAGE)
    record: Any = SimpleNamespace(history=History(), requests={"l": request}, cancels=[])
    trace: Any = None
    stay: Any = SimpleNamespace(label="l", revision=1, job=Job("f", group=f"pipeline.2a.{stage}"))
    assert job_checks._is_cancelled(record, trace, stay) == (stage == "last")
