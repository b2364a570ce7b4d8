"""Verdicts as transactions, carried out on a local store."""

import asyncio

import msgspec
import pytest
from structlog.testing import capture_logs

from coord.errors import ErrorCode, error_from
from coord.protocol.limits import REQUEST_BYTES_MAX, VALUE_BYTES_MAX
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnReply
from coord.recipes.parts.claims import Claimer
from coord.recipes.parts.timer import WallTimer
from coord.testing.local import LocalCluster, in_loop, settle
from coord.workers.child_protocol import Failed, Finished, Spawned
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.job import (
    Attempt,
    Job,
    JobId,
    JobOutcome,
    decode_job,
    decode_outcome,
    encode_job,
)
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import ask_to_end
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.worker.committing import committer as committer_module
from coord.workers.worker.committing.committer import FULL_IN_FLIGHT_MAX, IN_FLIGHT_MAX, Committer
from coord.workers.worker.committing.settlement import settlement_result, settlement_txn
from coord.workers.worker.held_job import (
    Decision,
    HeldJob,
    PutBack,
    Settled,
    SnoozeUntil,
    decide_next_step,
)

NOW = 1_700_000_000_000
PLACES = Places()
AT = PLACES.queue("mail")


async def claimed(store: JobStore, job: Job) -> HeldJob:
    """Enqueue a job and claim it; its session is never ended."""
    job_id = await store.enqueue("mail", job)
    session = await store.client.session().__aenter__()
    (kv,) = await Claimer(store.client, session, AT.ready, AT.held_by("w")).try_claim()
    found = decode_job(kv.value)
    assert found is not None
    return HeldJob(job_id, kv, found, found.tries + kv.claims, started_unix_ms=NOW)


async def carried_out(store: JobStore, held: HeldJob, decision: Decision) -> Settled:
    lease = (await store.client.grant(ttl=60)).lease
    step = settlement_txn(PLACES, "w", held, decision, lease, NOW)
    reply = await store.client.txn(success=[step])
    return settlement_result(reply.replies[0], held)


def done(held: HeldJob, result: bytes = b"1", spawned: tuple[Spawned, ...] = ()) -> Decision:
    return decide_next_step(held, Finished(1, 1, result, spawned=spawned), "w", NOW, lambda: 0.0)


def failed(held: HeldJob, cause: str = "why", log: str = "") -> Decision:
    return decide_next_step(held, Failed(1, 1, cause, log=log), "w", NOW, lambda: 0.0)


@pytest.fixture
def store() -> JobStore:
    return JobStore(LocalCluster().client())


async def outcome_of(store: JobStore, job: JobId) -> JobOutcome:
    reply = await store.client.get(AT.done + job.item.encode())
    outcome = decode_outcome(reply.kvs[0].value)
    assert outcome is not None
    return outcome


@in_loop
async def test_committing_a_verdict_twice_is_idempotent(
    store: JobStore,
) -> None:
    held = await claimed(store, Job("f"))
    decision = done(held)
    assert await carried_out(store, held, decision) is Settled.DONE
    assert await carried_out(store, held, decision) is Settled.DONE


@in_loop
async def test_committing_a_retry_twice_is_idempotent(store: JobStore) -> None:
    held = await claimed(store, Job("f"))
    decision = failed(held)
    assert await carried_out(store, held, decision) is Settled.DONE
    assert await carried_out(store, held, decision) is Settled.DONE
    waiting = await store.client.get(AT.later, prefix=True)
    assert waiting.count == 1


@in_loop
async def test_a_stale_claim_changes_nothing(store: JobStore) -> None:
    held = await claimed(store, Job("f"))
    await store.client.give_back(held.kv.key, held.token)
    before = (await store.client.get("coord/", prefix=True)).kvs
    for decision in (done(held), failed(held), SnoozeUntil(NOW), PutBack()):
        assert await carried_out(store, held, decision) is Settled.STALE
    assert (await store.client.get("coord/", prefix=True)).kvs == before


@pytest.mark.parametrize("snoozes", [False, True])
@pytest.mark.parametrize("code", [cause_codes.OTHER, cause_codes.PIPELINE_STOPPED])
@in_loop
async def test_a_cancellation_that_races_a_retry_keeps_its_reason(store, code, snoozes):
    held = await claimed(store, Job("f"))
    decision = SnoozeUntil(NOW) if snoozes else failed(held, log="output")
    move = ask_to_end(PLACES, held.id, held.kv, "not wanted", code)
    await store.client.txn(move.compare, move.ops)
    owner = Owner()
    async with store.client.session() as session, asyncio.TaskGroup() as group:
        committer = Committer(store.client, session, PLACES, "w", WallTimer(), owner)
        committer.open(group)
        committer.settle(held, decision)
        await committer.wait_idle()
    outcome = await outcome_of(store, held.id)
    assert outcome.state is State.CANCELLED
    assert outcome.cause.endswith("not wanted")
    assert (outcome.cause_code or cause_codes.OTHER) == code
    assert outcome.log == ("" if snoozes else "output")
    assert owner.settlements == [Settled.DONE]
    assert not (await store.client.get(PLACES.cancels, prefix=True)).kvs


@in_loop
async def test_a_returned_job_is_unchanged_except_for_its_claim_record(store: JobStore) -> None:
    held = await claimed(store, Job("f", {"a": 1}))
    assert await carried_out(store, held, PutBack()) is Settled.DONE
    (kv,) = (await store.client.get(AT.ready, prefix=True)).kvs
    assert (kv.claims, kv.key) == (0, AT.ready + held.id.item.encode())
    assert decode_job(kv.value) == Job("f", {"a": 1}, was_claimed=True)


@in_loop
async def test_spawned_jobs_come_with_the_ending_even_behind_a_limit_of_their_queue(
    store: JobStore,
) -> None:
    await store.client.put(PLACES.queue("other").limit, b"queue.other")
    held = await claimed(store, Job("f"))
    spawned = (
        Spawned("mail", 4, encode_job(Job("g"))),
        Spawned("other", 4, encode_job(Job("h"))),
    )
    assert await carried_out(store, held, done(held, spawned=spawned)) is Settled.DONE
    assert (await store.client.get(AT.ready, prefix=True)).count == 1
    assert (await store.client.get(PLACES.queue("other").parked, prefix=True)).count == 1
    assert (await store.client.get(PLACES.waiting("queue.other"), prefix=True)).count == 1


@in_loop
async def test_an_oversized_outcome_drops_its_least_important_parts_first(store: JobStore) -> None:
    history = tuple(Attempt(n, "c" * 100, log="l" * 16_000) for n in range(1, 10))
    job = Job("f", {"a": "x" * (VALUE_BYTES_MAX - 150_000)}, tries=9, history=history)
    held = await claimed(store, msgspec.structs.replace(job, attempts_max=10))
    assert await carried_out(store, held, failed(held, log="l" * 16_000)) is Settled.DONE
    (kv,) = (await store.client.get(AT.dead, prefix=True)).kvs
    kept = decode_job(kv.value)
    assert kept is not None
    assert kept.args == job.args
    assert [attempt.log for attempt in kept.history] == [""] * 10
    assert (await outcome_of(store, held.id)).cause == "why"


@in_loop
async def test_a_result_there_is_no_room_for_is_the_cause_of_the_jobs_death(
    store: JobStore,
) -> None:
    held = await claimed(store, Job("f", group="g"))
    result = b'"' + b"x" * (VALUE_BYTES_MAX - 10) + b'"'
    assert await carried_out(store, held, done(held, result)) is Settled.DONE
    outcome = await outcome_of(store, held.id)
    assert outcome.state is State.DEAD
    assert "cannot be kept" in outcome.cause


def test_an_answer_that_reports_another_claims_ending_is_stale() -> None:
    held = HeldJob(
        JobId("mail", "500000000000000120000"), KeyValue(b"k", b"", 7, 7, 1), Job("f"), 1
    )
    assert settlement_result(TxnReply(9, False, ()), held) is Settled.STALE


class Owner:
    """Notes what became of the verdicts."""

    def __init__(self, is_busy=False):
        self.settlements = []
        self.is_busy = is_busy

    def on_sending(self):
        pass

    def release_ops(self, jobs):
        return []

    def on_settled(self, results):
        self.settlements += [how for _, _, how in results]


class TwiceRefusing:
    """A client whose first two transactions are under way together, and are refused."""

    def __init__(self, client, code=ErrorCode.LEASE_NOT_FOUND):
        self._code = code
        self._client = client
        self._calls = 0
        self._both = asyncio.Event()

    def __getattr__(self, name):
        return getattr(self._client, name)

    async def txn(self, *args, **kwargs):
        self._calls += 1
        if self._calls > 2:
            return await self._client.txn(*args, **kwargs)
        if self._calls == 2:
            self._both.set()
        await self._both.wait()
        raise error_from(self._code)


@in_loop
async def test_two_refusals_for_one_ended_lease_of_results_do_not_end_the_session(
    store: JobStore,
) -> None:
    jobs = [await claimed(store, Job("f")) for _ in range(2)]
    owner = Owner()
    async with store.client.session() as session, asyncio.TaskGroup() as group:
        client = TwiceRefusing(store.client)
        committer = Committer(client, session, PLACES, "w", WallTimer(), owner)
        committer.open(group)
        for held in jobs:
            committer.settle(held, done(held))
            for _ in range(20):
                await asyncio.sleep(0)  # until it is sent, by itself
        await committer.wait_idle()
    assert owner.settlements == [Settled.DONE, Settled.DONE]


@in_loop
async def test_leases_of_results_that_end_one_after_another_do_not_end_the_session(
    store: JobStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(committer_module, "RETRY_S", 0)
    held, owner, txn = await claimed(store, Job("f")), Owner(), store.client.txn
    refusals = [error_from(ErrorCode.LEASE_NOT_FOUND) for _ in range(3)]

    async def refusing(*args, **kwargs):
        if refusals:
            raise refusals.pop()
        return await txn(*args, **kwargs)

    monkeypatch.setattr(store.client, "txn", refusing)
    async with store.client.session() as session, asyncio.TaskGroup() as group:
        committer = Committer(store.client, session, PLACES, "w", WallTimer(), owner)
        committer.open(group)
        with capture_logs() as logs:
            committer.settle(held, done(held))
            await committer.wait_idle()
    assert (refusals, owner.settlements) == ([], [Settled.DONE])
    assert {line["event"] for line in logs} == {"a lease has ended; sending the outcomes again"}


@pytest.mark.parametrize(
    ("full", "is_busy", "sent"),
    [(100, False, IN_FLIGHT_MAX), (100, True, 1), (2, True, FULL_IN_FLIGHT_MAX)],
)
@in_loop
async def test_only_full_transactions_are_sent_far_ahead(
    store: JobStore, monkeypatch: pytest.MonkeyPatch, full: int, is_busy: bool, sent: int
) -> None:
    monkeypatch.setattr(committer_module, "SETTLEMENTS_MAX", full)
    jobs = [await claimed(store, Job("f")) for _ in range(12)]
    owner, calls, answering, txn = Owner(is_busy), [], asyncio.Event(), store.client.txn

    async def slow(*args):
        calls.append(args)
        await answering.wait()
        return await txn(*args)

    monkeypatch.setattr(store.client, "txn", slow)
    async with store.client.session() as session, asyncio.TaskGroup() as group:
        committer = Committer(store.client, session, PLACES, "w", WallTimer(), owner)
        committer.open(group)
        for held in jobs:
            committer.settle(held, done(held))
            await settle()
        under_way = len(calls)
        answering.set()
        await committer.wait_idle()
    assert under_way == sent
    assert owner.settlements == [Settled.DONE] * len(jobs)


@in_loop
async def test_rows_that_fail_in_bulk_learn_why_and_hold_no_others_back(store: JobStore) -> None:
    lost, ended, *others = jobs = [await claimed(store, Job("f")) for _ in range(6)]
    await store.client.give_back(lost.kv.key, lost.token)
    await carried_out(store, ended, done(ended))
    owner = Owner()
    async with store.client.session() as session, asyncio.TaskGroup() as group:
        committer = Committer(store.client, session, PLACES, "w", WallTimer(), owner)
        committer.open(group)
        for held in jobs:
            committer.settle(held, done(held))
        await committer.wait_idle()
    assert owner.settlements == [*[Settled.DONE] * 4, Settled.STALE, Settled.DONE]
    assert (await store.client.get(AT.ready, prefix=True)).count == 1
    for held in others:
        assert (await outcome_of(store, held.id)).token == held.token


@in_loop
async def test_large_spawns_of_two_jobs_are_not_sent_in_one_request(store, monkeypatch) -> None:
    jobs = [await claimed(store, Job("f")) for _ in range(2)]
    spawned = (Spawned("large", 0, encode_job(Job("f", {"text": "x" * 450_000}))),)
    owner, sizes, txn = Owner(), [], store.client.txn

    async def measured(*args):
        sizes.append(len(msgspec.msgpack.encode(args)))
        return await txn(*args)

    monkeypatch.setattr(store.client, "txn", measured)
    async with store.client.session() as session, asyncio.TaskGroup() as group:
        committer = Committer(store.client, session, PLACES, "w", WallTimer(), owner)
        committer.open(group)
        for held in jobs:
            committer.settle(held, done(held, spawned=spawned))
        await committer.wait_idle()
    assert owner.settlements == [Settled.DONE] * 2
    assert max(sizes) <= REQUEST_BYTES_MAX
