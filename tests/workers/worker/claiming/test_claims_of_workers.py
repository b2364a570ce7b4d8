"""What a worker claims, gives up, never claims: queues, pauses, cancels, losses, lost answers."""

import asyncio
import os
from collections.abc import Iterable
from pathlib import Path

import pytest

from coord.errors import MaybeDone
from coord.protocol.requests import Claim, Compare, LeaseRevoke, Txn, TxnOp, TxnReply
from coord.recipes.parts.claims import Claimer
from coord.testing.local import LocalClient, LocalCluster, in_loop, settle
from coord.workers.jobs.job import Backoff, Job, decode_job, encode_job
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.run_info import RunInfo, run_headers
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.testing.running_worker import DEADLINE_S, ended, result, shows, working
from coord.workers.worker.claiming.intake import Intake
from coord.workers.worker.claiming.run_periods import RunPeriods
from coord.workers.worker.held_job import HeldJob
from coord.workers.worker.running.runner import Runner
from coord.workers.worker.shutdown import Urgency

pytestmark = pytest.mark.integration

SOON = Backoff(base_ms=1, factor=1.0, jitter=0.0)


async def held(store: JobStore) -> int:
    return (await store.client.get("coord/queue/default/held/", prefix=True, count_only=True)).count


@in_loop
async def test_a_worker_claims_no_more_long_jobs_than_it_has_slots(
    app: str, store: JobStore, tmp_path: Path
) -> None:
    for number in range(5):
        await store.enqueue("default", Job("hang", {"started": str(tmp_path / str(number))}))
    async with working(store.client, app, slots=2):
        await shows(store, "hanging", times=2)
        await settle()
        assert await held(store) == 2


@in_loop
async def test_free_slots_are_used_alongside_a_job_that_has_waited_for_its_record(
    app: str, store: JobStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    on_recorded = Runner._on_recorded

    def answer_late(runner: Runner, results: list[tuple[HeldJob, bool]]) -> None:
        """As over a network: the worker has told its room before the record is answered."""
        asyncio.get_running_loop().call_later(0.05, on_recorded, runner, results)

    monkeypatch.setattr(Runner, "_on_recorded", answer_late)
    async with working(store.client, app, slots=2) as worker:
        while sum(child.is_ready for child in worker._pool._children) < 2:
            await ended(store, Job("noop"))  # a child that starts later would renew the claim
        last_attempt = Job("hang", {"started": str(tmp_path / "pid")}, attempts_max=1)
        await store.enqueue("default", last_attempt)
        await shows(store, "hanging")
        assert (await ended(store, Job("noop"))).state is State.DONE


@in_loop
async def test_queues_are_served_in_the_order_given(app: str, store: JobStore) -> None:
    late = [await store.enqueue("b", Job("double", {"number": n})) for n in range(3)]
    soon = [await store.enqueue("a", Job("double", {"number": n})) for n in range(3)]
    async with working(store.client, app, queues=("a", "b")):
        outcomes = [await store.wait(job) for job in (*soon, *late)]
    ends = [outcome.started_unix_ms for outcome in outcomes]
    assert ends == sorted(ends)


@in_loop
async def test_no_job_overtakes_an_older_one_whose_period_is_being_read(
    app: str, store: JobStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_reading = asyncio.Event()
    is_answered = asyncio.Event()
    queued = []
    queue = Intake.queue

    async def read_slowly(*_: object) -> None:
        is_reading.set()
        await is_answered.wait()

    def record(intake: Intake, jobs: Iterable[HeldJob]) -> None:
        jobs = list(jobs)
        queued.extend(held_job.id for held_job in jobs)
        queue(intake, jobs)

    monkeypatch.setattr(RunPeriods, "add_to", read_slowly)
    monkeypatch.setattr(Intake, "queue", record)
    headers = run_headers(RunInfo(9, 5, schedule="nightly"))
    scheduled = await store.enqueue("default", Job("noop", headers=headers))
    async with working(store.client, app, slots=2), asyncio.timeout(DEADLINE_S):
        await is_reading.wait()
        newer = await store.enqueue("default", Job("noop"))
        while not queued and await held(store) < 2:
            await settle()
        await settle()
        is_answered.set()
        await store.wait(scheduled)
        await store.wait(newer)
    assert queued == [scheduled, newer]


@in_loop
async def test_a_worker_that_waits_takes_what_comes_to_any_of_its_queues(
    app: str, store: JobStore
) -> None:
    async with working(store.client, app, queues=("a", "b"), fair=True):
        first = await ended(store, Job("noop"), queue="b")
        second = await ended(store, Job("noop"), queue="a")
        third = await ended(store, Job("noop"), queue="b")
    assert {outcome.state for outcome in (first, second, third)} == {State.DONE}


@in_loop
async def test_a_paused_queue_is_left_alone_until_it_is_resumed(app: str, store: JobStore) -> None:
    await store.pause("default")
    job = await store.enqueue("default", Job("noop"))
    async with working(store.client, app, queues=("default", "other")):
        await ended(store, Job("noop"), queue="other")
        found = await store.find(job)
        assert found is not None
        assert found.state is State.READY
        await store.resume("default")
        assert (await store.wait(job)).state is State.DONE


@in_loop
async def test_a_running_job_that_checks_for_cancellation_sees_it(
    app: str, store: JobStore, tmp_path: Path
) -> None:
    async with working(store.client, app):
        job = await store.enqueue("default", Job("fail_on_cancel"))
        await shows(store, "about to fail")
        await store.cancel(job, "not wanted")
        outcome = await store.wait(job)
        args: dict[str, object] = {"started": str(tmp_path / "pid")}
        done = await store.enqueue("default", Job("wait_for_cancel", args))
        await shows(store, "waiting")
        await store.cancel(done, "not wanted")
        finished = await store.wait(done)
    assert (outcome.state, outcome.cause) == (State.CANCELLED, "not wanted")
    assert (finished.state, result(finished)) == (State.DONE, "tidied up")


@in_loop
async def test_a_job_that_ignores_cancellation_is_killed_after_the_grace_period(
    app: str, store: JobStore, tmp_path: Path
) -> None:
    async with working(store.client, app, crew={"cancel_grace_ms": 30}) as worker:
        job = await store.enqueue("default", Job("hang", {"started": str(tmp_path / "pid")}))
        await shows(store, "hanging")
        await store.cancel(job, "not wanted")
        outcome = await store.wait(job)
        after = await ended(store, Job("noop"))
        assert worker.tally.cancelled == 1
    assert (outcome.state, outcome.cause) == (State.CANCELLED, "not wanted")
    assert after.state is State.DONE
    with pytest.raises(ProcessLookupError):
        os.kill(int((tmp_path / "pid").read_text()), 0)


@in_loop
async def test_a_coroutine_is_cancelled_at_once(app: str, store: JobStore) -> None:
    async with working(store.client, app, slots=2):
        job = await store.enqueue("default", Job("sleep_for_ever"))
        await shows(store, "sleeping")
        await store.cancel(job, "not wanted")
        outcome = await store.wait(job)
    assert outcome.state is State.CANCELLED


@in_loop
async def test_a_job_cancelled_before_its_worker_died_is_not_started_again(
    app: str, cluster: LocalCluster, store: JobStore
) -> None:
    job = await store.enqueue("default", Job("noop"))
    async with store.client.session() as session:
        at = store.places.queue("default")
        await Claimer(store.client, session, at.ready, at.held_by("gone")).try_claim()
        await store.cancel(job, "not wanted")
    async with working(store.client, app) as worker:
        outcome = await store.wait(job)
        assert worker.tally.done == 0
    assert (outcome.state, outcome.started_unix_ms) == (State.CANCELLED, 0)


async def start_and_lose(store: JobStore) -> None:
    """Claim the first job and record its start, as a worker with one slot that is then lost."""
    at = store.places.queue("default")
    async with store.client.session() as session:
        (kv,) = await Claimer(store.client, session, at.ready, at.held_by("gone")).try_claim()
        claimed = attempts.claimed(decode_job(kv.value) or Job(""), kv.claims)
        job = attempts.started(claimed.job, kv.claims, claimed.attempt, in_company=False)
        await store.client.put(kv.key, encode_job(job), lease=session.lease)


@in_loop
async def test_a_job_whose_workers_were_lost_too_often_is_dead_and_never_started(
    app: str, store: JobStore
) -> None:
    job = await store.enqueue("default", Job("double", {"number": 1}, attempts_max=2))
    for _ in range(2):
        await start_and_lose(store)
    async with working(store.client, app):
        outcome = await store.wait(job)
    assert (outcome.state, outcome.attempt) == (State.DEAD, 2)
    assert outcome.cause.startswith("its worker was lost 2 times")


@in_loop
async def test_an_attempt_lost_with_its_worker_counts_and_the_next_one_does_the_job(
    app: str, store: JobStore
) -> None:
    job = await store.enqueue("default", Job("double", {"number": 1}, attempts_max=2))
    await start_and_lose(store)
    async with working(store.client, app):
        outcome = await store.wait(job)
    assert (outcome.state, outcome.attempt) == (State.DONE, 2)


@in_loop
async def test_a_job_not_started_in_time_is_not_started(app: str, store: JobStore) -> None:
    async with working(store.client, app, steward=False):
        outcome = await ended(store, Job("noop", expires_unix_ms=1))
    assert (outcome.state, outcome.started_unix_ms) == (State.EXPIRED, 0)


@in_loop
async def test_a_worker_that_lost_its_session_kills_the_job_that_another_has_claimed(
    app: str, cluster: LocalCluster, store: JobStore, tmp_path: Path
) -> None:
    args: dict[str, object] = {"started": str(tmp_path / "pid")}
    await store.enqueue("default", Job("hang", args, attempts_max=1))
    async with working(store.client, app) as worker:
        await shows(store, "hanging")
        pid = int((tmp_path / "pid").read_text())
        at, other = store.places.queue("default"), await store.client.grant(ttl=60)
        cluster.write(LeaseRevoke(cluster.sessions[0].lease))
        cluster.write(Claim(at.ready, at.held_by("other"), other.lease))
        cluster.notice_lost_sessions()
        after = await ended(store, Job("noop"))
        assert (worker.tally.sessions_lost, worker.tally.stale) == (1, 1)
    assert after.state is State.DONE
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


@in_loop
async def test_a_stalled_worker_cannot_complete_a_job_that_another_has_claimed(
    app: str, cluster: LocalCluster, store: JobStore, tmp_path: Path
) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    job = await store.enqueue("default", Job("read", {"pipe": str(pipe)}))
    async with working(store.client, app, steward=False) as worker:
        await shows(store, "reading")
        writing = await asyncio.to_thread(os.open, pipe, os.O_WRONLY)
        (session,) = cluster.sessions
        session.stall()
        cluster.advance(by=10)
        at = store.places.queue("default")
        async with store.client.session() as other:
            claimer = Claimer(store.client, other, at.ready, at.held_by("other"))
            (kv,) = await claimer.try_claim()
            os.close(writing)  # the job ends, unless it was killed first
            while not worker.tally.sessions_lost:
                await settle()
            found = await store.find(job)
            assert found is not None
            assert found.state is State.RUNNING
            assert found.worker == "other"
            assert kv.claims == 2
    assert worker.tally.done == 0


class LosesAnOutcome(LocalClient):
    """Loses the answer to one transaction that settles a job, not what it did; or the request."""

    lost = 0
    done_first = True

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        steps = tuple(success)
        settles = b"/done/" in repr(steps).encode() and not self.lost
        if settles and not self.done_first:
            self.lost += 1
            raise MaybeDone
        reply = await super().txn(compare, steps, failure)
        if settles:
            self.lost += 1
            raise MaybeDone
        return reply


@pytest.mark.parametrize("done_first", [True, False])
@in_loop
async def test_a_completion_whose_answer_was_lost_counts_once_and_is_not_stale(
    app: str, cluster: LocalCluster, store: JobStore, done_first: bool
) -> None:
    client = LosesAnOutcome(cluster)
    client.done_first = done_first
    async with working(client, app) as worker:
        jobs = [await store.enqueue("default", Job("double", {"number": n})) for n in range(5)]
        outcomes = [await store.wait(job) for job in jobs]
        while worker.tally.done < len(jobs):
            await settle()
    assert client.lost == 1
    assert {outcome.attempt for outcome in outcomes} == {1}
    assert (worker.tally.done, worker.tally.stale) == (5, 0)


@in_loop
async def test_a_worker_that_drains_ends_its_jobs_and_claims_no_more(
    app: str, store: JobStore, tmp_path: Path
) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    job = await store.enqueue("default", Job("read", {"pipe": str(pipe)}))
    async with working(store.client, app, urgency=Urgency.DRAIN) as worker:
        await shows(store, "reading")
        worker.shutdown.request(Urgency.DRAIN)
        other = await store.enqueue("default", Job("noop"))
        await settle()
        await asyncio.to_thread(pipe.write_text, "read")
    outcome, left = await store.wait(job), await store.find(other)
    assert (outcome.state, result(outcome)) == (State.DONE, "read")
    assert left is not None
    assert left.state is State.READY
    assert worker.tally.handed_back == []


@in_loop
async def test_a_worker_asked_to_stop_hands_back_what_is_not_done_within_its_grace(
    app: str, store: JobStore, tmp_path: Path
) -> None:
    args: dict[str, object] = {"started": str(tmp_path / "pid")}
    job = await store.enqueue("default", Job("hang", args, attempts_max=1))
    async with working(store.client, app, urgency=Urgency.STOP, grace_s=0.05) as worker:
        await shows(store, "hanging")
    found = await store.find(job)
    assert found is not None
    assert found.state is State.READY
    assert found.job is not None
    assert found.job.tries == 0
    assert worker.tally.handed_back == [str(job)]
    assert (await store.client.get("coord/progress/", prefix=True)).count == 0


@in_loop
async def test_a_busy_worker_pays_at_most_a_claim_and_a_verdict_for_a_job(
    app: str, cluster: LocalCluster, store: JobStore
) -> None:
    assert await _paid(app, cluster, store) <= 2 * 40


async def _paid(app: str, cluster: LocalCluster, store: JobStore) -> int:
    """Have 40 jobs done, and return how many transactions claimed or settled some."""
    jobs = [await store.enqueue("default", Job("double", {"number": n})) for n in range(40)]
    before = len(cluster.applied)
    async with working(store.client, app, steward=False):
        for job in jobs:
            await store.wait(job)
        txns = [op for op in cluster.applied[before:] if isinstance(op, Txn)]
    assert sum(map(_settles, txns)) <= len(jobs)
    return sum(_settles(op) or _claims(op) for op in txns)


def _settles(op: Txn) -> bool:
    return any(isinstance(part, Txn) and b"/done/" in repr(part).encode() for part in op.success)


def _claims(op: Txn) -> bool:
    return any(
        isinstance(part, Txn) and any(isinstance(step, Claim) for step in part.success)
        for part in op.success
    )


@in_loop
async def test_jobs_prefetched_behind_a_long_job_run_on_another_worker(
    app: str, store: JobStore, tmp_path: Path
) -> None:
    async with working(store.client, app, name="a"):
        for job in [await store.enqueue("default", Job("noop")) for _ in range(300)]:
            await store.wait(job)
        at = store.places.queue("default")
        await store.pause("default")
        await store.enqueue("default", Job("hang", {"started": str(tmp_path / "pid")}), priority=9)
        short = [await store.enqueue("default", Job("noop")) for _ in range(30)]
        await store.resume("default")
        await shows(store, "hanging")
        ahead = await store.client.get(at.held_by("a"), prefix=True, count_only=True)
        async with working(store.client, app, name="b"), asyncio.timeout(DEADLINE_S):
            outcomes = [await store.wait(job) for job in short]
    assert ahead.count > 1
    assert {outcome.worker for outcome in outcomes} == {"b"}
    assert {outcome.attempt for outcome in outcomes} == {1}
