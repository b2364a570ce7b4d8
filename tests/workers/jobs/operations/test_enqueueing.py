"""Enqueuing: where a job goes, and what a taken key or a limit does to it."""

from typing import Any

import msgspec
import pytest

from coord import ops
from coord.errors import CoordError, MaybeDone, Misuse
from coord.protocol.limits import VALUE_BYTES_MAX
from coord.protocol.requests import Txn
from coord.testing.local import LocalCluster, in_loop, settle
from coord.workers import Limit, LimitStore
from coord.workers.errors import BadArguments, DuplicateJob
from coord.workers.jobs.calls.new_job import NewJob, WhenTaken
from coord.workers.jobs.fields.names import NAME_CHARS_MAX
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.lifecycle.transitions import DueKind, read_due
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.testing.hand_timer import START_UNIX_MS, HandTimer
from simulation.jobs.harness.hand_worker import HandWorker

JOB = Job("send", {"to": "ann"})


def store_of(cluster: LocalCluster) -> JobStore:
    return JobStore(cluster.client(), timer=HandTimer())


async def state_of(store: JobStore, job_id: JobId) -> State | None:
    found = await store.find(job_id)
    return found.state if found else None


def unique(name: str = "h", until_unix_ms: int = 0) -> Job:
    return msgspec.structs.replace(JOB, unique=name, unique_until_unix_ms=until_unix_ms)


@in_loop
async def test_a_job_that_waits_for_nothing_is_ready_at_once() -> None:
    store = store_of(LocalCluster())
    job_id = await store.enqueue("mail", JOB, priority=7)
    found = await store.find(job_id)
    assert found is not None
    assert (found.state, found.job, job_id.priority) == (State.READY, JOB, 7)


@in_loop
async def test_more_urgent_jobs_stand_before_others_and_those_alike_in_order_of_arrival() -> None:
    store = store_of(LocalCluster())
    for name, priority in (("a", 4), ("b", 9), ("c", 4), ("d", 0)):
        await store.enqueue("mail", Job(name), priority)
    page = await store.list("mail", State.READY)
    assert [found.name for found in page.jobs] == ["b", "a", "c", "d"]


@in_loop
async def test_a_delayed_job_waits_and_gets_a_timer_entry() -> None:
    store = store_of(LocalCluster())
    due = START_UNIX_MS + 5
    job_id = await store.enqueue("mail", msgspec.structs.replace(JOB, due_unix_ms=due))
    assert await state_of(store, job_id) is State.LATER
    (kv,) = (await store.client.get(store.places.due, prefix=True)).kvs
    found = read_due(store.places, kv)
    assert (found.unix_ms, found.job, found.kind) == (due, job_id, DueKind.RUN)


@in_loop
async def test_in_a_queue_under_a_limit_jobs_are_parked_behind_it() -> None:
    cluster = LocalCluster()
    store = store_of(cluster)
    cluster.write(ops.put(store.places.queue("mail").limit, "queue.mail"))
    one = await store.enqueue("mail", JOB)
    two, three = await store.enqueue_many([NewJob("mail", JOB), NewJob("other", JOB)])
    assert await state_of(store, one) is State.PARKED
    assert await state_of(store, two) is State.PARKED
    assert await state_of(store, three) is State.READY
    waiting = await store.client.get(store.places.waiting("queue.mail"), prefix=True)
    assert [kv.key.rpartition(b"/")[2].decode() for kv in waiting.kvs] == [str(one), str(two)]


@in_loop
async def test_a_duplicate_unique_key_is_rejected_and_its_holder_is_named() -> None:
    store = store_of(LocalCluster())
    first = await store.enqueue("mail", unique())
    with pytest.raises(DuplicateJob, match=str(first)) as caught:
        await store.enqueue("other", unique())
    assert caught.value.job_id == first
    assert await store.queues() == ["mail"]


@in_loop
async def test_a_second_job_may_keep_the_first_instead() -> None:
    store = store_of(LocalCluster())
    first = await store.enqueue("mail", unique())
    assert await store.enqueue("mail", unique(), when_taken=WhenTaken.KEEP) == first
    assert (await store.counts("mail"))[State.READY] == 1


@pytest.mark.parametrize("until_unix_ms", [0, START_UNIX_MS + 1000])
@in_loop
async def test_a_second_job_may_replace_one_that_waits(until_unix_ms: int) -> None:
    store = store_of(LocalCluster())
    due = START_UNIX_MS + 60_000
    later = msgspec.structs.replace(unique("h", until_unix_ms), due_unix_ms=due)
    first = await store.enqueue("mail", later)
    second = await store.enqueue("mail", later, when_taken=WhenTaken.REPLACE)
    assert await state_of(store, first) is State.CANCELLED
    assert await state_of(store, second) is State.LATER
    taken = await store.client.get(store.places.unique("h"), prefix=True)
    assert [kv.key.rpartition(b"/")[2].decode() for kv in taken.kvs] == [str(second)]
    due_now = await store.client.get(store.places.due, prefix=True)
    assert {read_due(store.places, kv).job for kv in due_now.kvs} == {second}


@in_loop
async def test_a_running_job_is_never_replaced() -> None:
    store = store_of(LocalCluster())
    first = await store.enqueue("mail", unique())
    at = store.places.queue("mail")
    async with store.client.session() as session:
        await store.client.claim(at.ready, at.held_by("w"), session.lease)
        with pytest.raises(DuplicateJob, match=str(first)):
            await store.enqueue("mail", unique(), when_taken=WhenTaken.REPLACE)
    assert await state_of(store, first) is State.READY


@in_loop
async def test_repeating_an_enqueue_whose_answer_was_lost_is_safe_with_a_kept_key() -> None:
    cluster = LocalCluster()
    client = cluster.client()
    store = JobStore(client, timer=HandTimer())
    client.lose_answers()
    with pytest.raises(MaybeDone):
        await store.enqueue("mail", unique(), when_taken=WhenTaken.KEEP)
    job_id = await store.enqueue("mail", unique(), when_taken=WhenTaken.KEEP)
    assert await state_of(store, job_id) is State.READY
    assert (await store.counts("mail"))[State.READY] == 1


@pytest.mark.parametrize(
    ("queue", "job", "priority"),
    [
        ("a/b", JOB, 4),
        ("", JOB, 4),
        ("mail", JOB, 10),
        ("mail", JOB, -1),
        ("mail", Job("send", {"x": object()}), 4),
        ("mail", Job("send", group="a/b"), 4),
        ("mail", Job("send", group="pipeline.1.s"), 4),
        ("mail", Job("send", limits=("a/b",)), 4),
        ("mail", Job("send", {"x": "y" * 2_000_000}), 4),
    ],
)
@in_loop
async def test_an_invalid_enqueue_raises_misuse_and_stores_nothing(
    queue: str, job: Job, priority: int
) -> None:
    store = store_of(LocalCluster())
    with pytest.raises(Misuse):
        await store.enqueue(queue, job, priority)
    assert await store.queues() == []


@in_loop
async def test_many_jobs_go_in_few_transactions_and_keep_their_order() -> None:
    cluster = LocalCluster()
    store = store_of(cluster)
    ids = await store.enqueue_many(NewJob("mail", Job(str(n))) for n in range(2500))
    assert len(cluster.applied) == 3
    names = [found.name async for found in store.every("mail", State.READY)]
    assert names == [str(n) for n in range(2500)]
    assert [found.id async for found in store.every("mail", State.READY)] == ids


@in_loop
async def test_of_many_jobs_each_is_parked_where_their_queue_is_limited() -> None:
    cluster = LocalCluster()
    store = store_of(cluster)
    cluster.write(ops.put(store.places.queue("mail").limit, "queue.mail"))
    ids = await store.enqueue_many(NewJob("mail", Job(str(n))) for n in range(2500))
    assert (await store.counts("mail"))[State.PARKED] == len(set(ids)) == 2500
    assert [found.id async for found in store.every("mail", State.PARKED)] == ids


@in_loop
async def test_enqueue_many_enqueues_the_jobs_before_an_invalid_one() -> None:
    store = store_of(LocalCluster())
    news = [NewJob("mail", JOB)] * 1500 + [NewJob("mail", Job("send", {"x": object()}))]
    with pytest.raises(Misuse):
        await store.enqueue_many(news)
    assert (await store.counts("mail"))[State.READY] == 1024


@in_loop
async def test_large_jobs_are_spread_over_transactions_by_size() -> None:
    cluster = LocalCluster()
    store = store_of(cluster)
    large = Job("send", {"text": "x" * 400_000})
    ids = await store.enqueue_many([NewJob("mail", large)] * 5)
    assert len(cluster.applied) == 3
    assert len(set(ids)) == 5


@in_loop
async def test_one_taken_key_fails_its_whole_transaction_where_jobs_are_rejected() -> None:
    store = store_of(LocalCluster())
    first = await store.enqueue("mail", unique())
    with pytest.raises(DuplicateJob, match=str(first)):
        await store.enqueue_many([NewJob("mail", JOB), NewJob("mail", unique())])
    assert (await store.counts("mail"))[State.READY] == 1


@in_loop
async def test_among_many_each_taken_key_is_kept_or_replaced_and_the_rest_enqueued() -> None:
    store = store_of(LocalCluster())
    kept, replaced = await store.enqueue_many(
        [NewJob("mail", unique("a")), NewJob("mail", unique("b"))]
    )
    plain, same, anew, again = await store.enqueue_many(
        [
            NewJob("mail", JOB),
            NewJob("mail", unique("a"), when_taken=WhenTaken.KEEP),
            NewJob("mail", unique("b"), when_taken=WhenTaken.REPLACE),
            NewJob("mail", unique("a"), when_taken=WhenTaken.KEEP),
        ]
    )
    assert (same, again) == (kept, kept)
    assert await state_of(store, replaced) is State.CANCELLED
    assert await state_of(store, anew) is State.READY
    assert await state_of(store, plain) is State.READY


@in_loop
async def test_a_key_given_twice_in_one_call_is_taken_by_the_first() -> None:
    store = store_of(LocalCluster())
    twice = [NewJob("mail", unique(), when_taken=WhenTaken.KEEP)] * 2
    one, other = await store.enqueue_many(twice)
    assert one == other
    assert (await store.counts("mail"))[State.READY] == 1


@in_loop
async def test_no_jobs_at_all_cost_nothing() -> None:
    cluster = LocalCluster()
    assert await store_of(cluster).enqueue_many([]) == []
    assert cluster.applied == []


@in_loop
async def test_a_queue_with_the_longest_name_can_be_limited_as_a_whole() -> None:
    cluster = LocalCluster()
    store = store_of(cluster)
    queue = "q" * NAME_CHARS_MAX
    cluster.write(ops.put(store.places.queue(queue).limit, f"queue.{queue}"))
    await store.enqueue(queue, JOB)
    assert (await store.counts(queue))[State.PARKED] == 1


@pytest.mark.parametrize(
    ("last", "error"),
    [
        (Job("f", {"path": "\udce9"}), BadArguments),
        (Job("f", {"text": "x" * VALUE_BYTES_MAX}), Misuse),
        (unique(), DuplicateJob),
    ],
)
@in_loop
async def test_an_error_tells_how_many_jobs_were_enqueued_before(
    last: Job, error: type[CoordError]
) -> None:
    store = store_of(LocalCluster())
    await store.enqueue("other", unique())
    with pytest.raises(error) as raised:
        await store.enqueue_many([NewJob("mail", JOB)] * 2500 + [NewJob("mail", last)])
    count = (await store.counts("mail"))[State.READY]
    assert 0 < count < 2500
    assert raised.value.__notes__ == [f"{count} of the 2501 jobs were enqueued before this error"]


@in_loop
async def test_an_error_of_the_first_transaction_has_no_such_note() -> None:
    store = store_of(LocalCluster())
    with pytest.raises(BadArguments) as raised:
        await store.enqueue_many([NewJob("mail", JOB), NewJob("mail", Job("f", {"a": "\udce9"}))])
    assert not hasattr(raised.value, "__notes__")
    assert (await store.counts("mail"))[State.READY] == 0


@pytest.mark.parametrize("free_every", [2, 10, 10_000])
@in_loop
async def test_a_job_is_sent_at_most_twice_however_many_keys_are_taken(free_every: int) -> None:
    cluster = LocalCluster()
    store = JobStore(cluster.client(), timer=HandTimer())  # time would nest a check of quotas
    news = [NewJob("q", Job("f", unique=f"k{n}"), 4, WhenTaken.KEEP) for n in range(2_000)]
    old = await store.enqueue_many(new for n, new in enumerate(news) if n % free_every)
    cluster.applied.clear()
    ids = await store.enqueue_many(news)
    assert [job_id for n, job_id in enumerate(ids) if n % free_every] == old
    fresh = ids[::free_every]
    assert fresh == sorted(set(fresh) - set(old))
    sent = sum(len(op.success) // 2 for op in cluster.applied if isinstance(op, Txn))
    assert sent == len(news) + len(fresh)


@in_loop
async def test_a_job_is_replaced_also_in_a_queue_under_a_limit() -> None:
    store = JobStore(LocalCluster().client())
    await LimitStore(store.client).set("queue.q", Limit(1))
    ids = [await store.enqueue("q", Job("f", unique="k"), 4, WhenTaken.REPLACE) for _ in "12"]
    assert [found.id async for found in store.every("q", State.PARKED)] == ids[1:]


@in_loop
async def test_many_jobs_replace_others_in_a_few_round_trips_and_in_order(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    store = store_of(LocalCluster())
    news = [NewJob("mail", unique(f"u{n}"), when_taken=WhenTaken.REPLACE) for n in range(100)]
    old, txn, round_trips = await store.enqueue_many(news), store.client.txn, [0]

    async def slow(*args: Any, **options: Any) -> Any:
        sent_in = round_trips[0]
        await settle(20)
        round_trips[0] = sent_in + 1
        return await txn(*args, **options)

    monkeypatch.setattr(store.client, "txn", slow)
    new = await store.enqueue_many(news)
    monkeypatch.undo()
    assert round_trips[0] <= 6
    assert [found.id async for found in store.every("mail", State.READY)] == new
    assert {await state_of(store, each) for each in old} == {State.CANCELLED}


@in_loop
async def test_jobs_whose_limits_take_turns_each_keep_their_own() -> None:
    store = store_of(LocalCluster())
    jobs = [Job("send", {"n": n}, limits=(f"t.{n % 3}",)) for n in range(10)]
    ids = await store.enqueue_many(NewJob("mail", job) for job in jobs)
    assert [found.job async for found in store.every("mail", State.PARKED)] == jobs
    entries = (await store.client.get(store.places.waiting("t.1"), prefix=True)).kvs
    assert [kv.key.rpartition(b"/")[2] for kv in entries] == [it.encode() for it in ids[1::3]]


@pytest.mark.parametrize("policy", [WhenTaken.KEEP, WhenTaken.REJECT, WhenTaken.REPLACE])
@in_loop
async def test_no_call_is_left_to_a_job_that_is_being_cancelled(policy: WhenTaken) -> None:
    store = store_of(LocalCluster())
    new = NewJob("mail", unique(), 4, policy)
    (first,) = await store.enqueue_many([new])
    async with store.client.session() as session:
        worker = HandWorker(store.client, session.lease)
        (held,) = await worker.take("mail")
        assert await store.cancel(first) is State.RUNNING
        why = "is taken by" if policy is WhenTaken.REJECT else "cancelled but still running"
        with pytest.raises(DuplicateJob, match=why) as refusal:
            await store.enqueue("mail", unique(), 4, policy)
        assert refusal.value.job_id == first
        with pytest.raises(DuplicateJob, match=why):
            await store.enqueue_many([NewJob("mail", JOB), new])
        assert await worker.end(held, State.CANCELLED)
    (second,) = await store.enqueue_many([new])
    assert second != first
    assert await store.enqueue("mail", unique(), 4, WhenTaken.KEEP) == second


@in_loop
async def test_a_cancel_does_not_end_the_window_of_a_key() -> None:
    store = store_of(LocalCluster())
    job = unique(until_unix_ms=START_UNIX_MS + 1000)
    first = await store.enqueue("mail", job)
    async with store.client.session() as session:
        await HandWorker(store.client, session.lease).take("mail")
        assert await store.cancel(first) is State.RUNNING
        assert await store.enqueue("mail", job, 4, WhenTaken.KEEP) == first
