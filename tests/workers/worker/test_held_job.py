"""What follows from an attempt, chosen without a store."""

import re
from pathlib import Path

import msgspec

from coord.protocol.model import KeyValue
from coord.workers.child_protocol import Failed, Finished, Outcome, Snoozed
from coord.workers.jobs.job import FLOW, Backoff, Job, JobId
from coord.workers.jobs.states import State
from coord.workers.worker import held_job
from coord.workers.worker.held_job import (
    Decision,
    End,
    HeldJob,
    Phase,
    PutBack,
    RetryLater,
    SnoozeUntil,
    before_start,
    decide_next_step,
)

NOW = 1_700_000_000_000
ID = JobId("mail", "500000000000000120000")


def held(job: Job, *, claims: int = 1) -> HeldJob:
    kv = KeyValue(b"key", b"", 7, 7, 1, 3, claims)
    return HeldJob(ID, kv, job, job.tries + claims, started_unix_ms=NOW - 5)


def judged(found: HeldJob, outcome: Outcome) -> Decision:
    return decide_next_step(found, outcome, "w", NOW, lambda: 0.5)


def test_a_return_is_an_ending_with_the_result_and_the_claims_token() -> None:
    job = Job("f", tags=("a",), created_unix_ms=NOW - 9)
    decision = judged(held(job), Finished(1, 10, b"42", log="said"))
    assert isinstance(decision, End)
    outcome = decision.ending
    assert (outcome.state, outcome.token, outcome.attempt, outcome.worker) == (
        State.DONE,
        7,
        1,
        "w",
    )
    assert (bytes(outcome.result), outcome.log, outcome.tags) == (b"42", "said", ("a",))
    times = (outcome.created_unix_ms, outcome.started_unix_ms, outcome.ended_unix_ms)
    assert times == (NOW - 9, NOW - 5, NOW)


def test_a_failure_waits_for_its_backoff_with_jitter_before_the_next_attempt() -> None:
    job = Job("f", tries=1, backoff=Backoff(base_ms=1000, factor=3.0, jitter=0.2))
    decision = judged(held(job), Failed(1, 10, "why", log="said"))
    assert isinstance(decision, RetryLater)
    assert decision.due_unix_ms == NOW + 2700
    assert (decision.attempt.number, decision.attempt.cause, decision.attempt.log) == (
        2,
        "why",
        "said",
    )


def test_the_last_attempts_failure_is_the_jobs_death() -> None:
    decision = judged(held(Job("f", attempts_max=3, tries=2)), Failed(1, 10, "why"))
    assert isinstance(decision, End)
    assert (decision.ending.state, decision.ending.cause) == (State.DEAD, "why")
    assert decision.attempt is not None
    assert decision.attempt.number == 3


def test_a_permanent_error_makes_the_job_dead_at_the_first_attempt() -> None:
    decision = judged(held(Job("f")), Failed(1, 10, "no such name", again=False))
    assert isinstance(decision, End)
    assert decision.ending.state is State.DEAD


def test_a_job_chooses_its_own_retry_or_snooze_time() -> None:
    again = judged(held(Job("f")), Failed(1, 10, "why", after_ms=0))
    later = judged(held(Job("f")), Snoozed(1, 10, 250))
    assert isinstance(again, RetryLater)
    assert again.due_unix_ms == NOW
    assert later == SnoozeUntil(NOW + 250)


def test_a_failure_after_a_request_to_end_is_a_cancellation_but_a_return_is_not() -> None:
    found = held(Job("f"))
    found.cancel_reason = "not wanted"
    failed = judged(found, Failed(1, 10, "interrupted"))
    put_off = judged(found, Snoozed(1, 10, 5))
    done = judged(found, Finished(1, 10))
    assert isinstance(failed, End)
    assert isinstance(put_off, End)
    assert isinstance(done, End)
    states = [each.ending.state for each in (failed, put_off, done)]
    assert states == [State.CANCELLED, State.CANCELLED, State.DONE]
    assert failed.ending.cause == "not wanted"


def test_a_job_lost_with_too_many_workers_is_dead_before_it_starts() -> None:
    found = held(Job("f", attempts_max=2, tries=1, started_claim=1), claims=2)
    found.started_unix_ms = 0
    found.record_losses()
    decision = before_start(found, "w", NOW)
    assert decision is not None
    assert (decision.ending.state, decision.ending.attempt) == (State.DEAD, 2)
    assert (
        decision.ending.cause == "its worker was lost once, and it may have run in part or in full"
    )


def test_only_a_job_never_tried_can_be_too_late_to_start() -> None:
    job = Job("f", expires_unix_ms=NOW)
    late, tried = held(job), held(msgspec.structs.replace(job, tries=1))
    put_off = held(msgspec.structs.replace(job, snoozes=1))
    decision = before_start(late, "w", NOW)
    assert decision is not None
    assert decision.ending.state is State.EXPIRED
    assert before_start(tried, "w", NOW) is None
    assert before_start(put_off, "w", NOW) is None
    assert before_start(late, "w", NOW - 1) is None


def test_only_a_durable_function_that_dies_outside_its_code_warns_of_its_undos() -> None:
    durable: dict[str, object] = {FLOW: [1, 0, 1]}
    for args in ({}, durable):
        lost = before_start(held(Job("f", args, attempts_max=1, tries=1)), "w", NOW)
        late = judged(held(Job("f", args, total_limit_ms=10)), Failed(1, 10, "why", log="said"))
        assert isinstance(lost, End)
        assert isinstance(late, End)
        assert late.ending.log.startswith("said")
        assert {"undos" in each.ending.log for each in (lost, late)} == {bool(args)}


def test_the_phase_follows_the_job_through_the_worker() -> None:
    held = HeldJob(ID, KeyValue(b"k", b"", 1, 1, 1), Job("f"), 1)
    steps = (
        lambda: held.assign(1),
        lambda: held.start(NOW),
        held.reset_run,
        lambda: held.decide(PutBack()),
    )
    phases = [step() or held.phase for step in steps]
    assert phases == [Phase.ASSIGNED, Phase.STARTED, Phase.WAITING, Phase.DECIDED]


def test_the_worker_changes_a_held_job_only_through_its_methods() -> None:
    folder = Path(held_job.__file__).parent
    assignment = re.compile(
        rf"\b(held|call|member|job)\.({'|'.join(HeldJob.__struct_fields__)}) [-+|]?= "
    )
    paths = [*folder.rglob("*.py"), *folder.with_name("flows").glob("*.py")]
    assert [path.name for path in paths if assignment.search(path.read_text())] == []
