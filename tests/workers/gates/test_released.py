"""What a batch gate has released runs, also if it comes back after the gate has closed."""

import asyncio

import pytest

from coord.errors import Misuse, Refused
from coord.testing.local import in_loop, settle
from coord.workers import (
    AllOf,
    AnyOf,
    App,
    AsyncKit,
    Gate,
    Kit,
    Limit,
    NoRetry,
    QueueSize,
    Signal,
    Snooze,
    State,
    Waited,
)
from coord.workers.gates.chore import GateChore
from coord.workers.gates.store import GateStore
from coord.workers.jobs.fleet.functions import RELEASED
from coord.workers.jobs.job import Job
from coord.workers.worker.children.child_pool import RunTimes
from coord.workers.worker.running.dispatcher import Dispatcher
from simulation.jobs.harness.job_world import JobWorld, at_work


def _app(**options):
    app, ran, fates = App(), [], dict[int, Exception]()

    @app.job(queue="parse", **options)
    def parse(number: int) -> None:
        if fate := fates.pop(number, None):
            raise fate
        ran.append(number)

    return app, parse, ran, fates


def _batches(size, **more):
    return Gate("batch", QueueSize("parse", size), queue="parse", rearm="empty", **more)


def _is_open(app):
    return app.gates.explain("batch").state.is_open


@pytest.mark.parametrize("limit", [Limit(concurrency=2), Limit(rate=1, period_ms=60_000)])
def test_a_gate_counts_parked_jobs_and_releases_them_all(limit):
    app, parse, ran, _ = _app()
    with Kit(app) as kit:
        app.limits.set("queue.parse", limit)
        app.gates.set(_batches(5))
        app.enqueue_many(parse.call(number) for number in range(20))
        kit.advance(hours=1)
        assert sorted(ran) == list(range(20))
        parse.enqueue(20)
        kit.advance(hours=1)
        assert (len(ran), _is_open(app)) == (20, False)


@pytest.mark.parametrize("limits", [(), ("disk",)])
@pytest.mark.parametrize("fate", [ConnectionError(), Snooze(after=0.5)])
def test_a_retry_passes_the_closed_gate_and_a_new_job_does_not(fate, limits):
    app, parse, ran, fates = _app(limits=limits)
    fates[0] = fate
    with Kit(app) as kit:
        app.limits.set("disk", Limit(concurrency=1))
        app.gates.set(_batches(3))
        parse.options(delay=0.2).enqueue(8)
        app.enqueue_many(parse.call(number) for number in range(3))
        kit.run()
        assert (sorted(ran), _is_open(app)) == ([1, 2], False)
        kit.advance(hours=1)
        assert (sorted(ran), _is_open(app)) == ([0, 1, 2], False)
        assert app.gates.explain("batch").state.openings == 1


@pytest.mark.parametrize("closer", ["pause", "gate"])
def test_a_pause_or_another_gate_holds_released_jobs_back_too(closer):
    app, parse, ran, fates = _app()
    fates[0] = ConnectionError()
    with Kit(app) as kit:
        app.gates.set(_batches(2))
        app.enqueue_many(parse.call(number) for number in range(2))
        kit.run()
        if closer == "pause":
            app.jobs.pause("parse")
        else:
            app.gates.set(Gate("stop", Signal("go"), queue="parse"))
        kit.advance(hours=1)
        assert ran == [1]
        app.jobs.resume("parse") if closer == "pause" else app.gates.signal("stop", "go")
        kit.run()
        assert ran == [1, 0]


def test_a_replayed_job_and_on_request_a_retry_wait_for_the_next_batch():
    for hold_returned, fate in ((False, NoRetry("no")), (True, ConnectionError())):
        app, parse, ran, fates = _app()
        fates[0] = fate
        with Kit(app) as kit:
            app.gates.set(_batches(2, hold_returned=hold_returned))
            first, _ = app.enqueue_many(parse.call(number) for number in range(2))
            kit.run()
            if not hold_returned:
                app.jobs.replay(first.id)
            kit.advance(hours=1)
            assert ran == [1]
            parse.enqueue(2)
            kit.run()
            assert sorted(ran) == [0, 1, 2]


def test_a_program_that_sets_its_gate_at_each_start_strands_no_batch():
    app, parse, ran, _ = _app()
    with Kit(app) as kit:
        app.limits.set("queue.parse", Limit(rate=1))
        app.gates.set(_batches(5))
        app.enqueue_many(parse.call(number) for number in range(5))
        kit.advance(seconds=1)
        app.gates.set(_batches(5))
        kit.advance(hours=1)
        assert (ran, _is_open(app)) == (list(range(5)), False)


def test_only_a_batch_gate_has_the_option_to_hold_returned_jobs():
    app, *_ = _app()
    with Kit(app), pytest.raises(Misuse, match="hold_returned needs rearm 'empty'"):
        app.gates.set(Gate("g", Signal("go"), queue="parse", hold_returned=True))


def test_jobs_behind_a_dead_one_do_not_keep_the_gate_open():
    app, parse, ran, fates = _app(order="all")
    fates[0] = NoRetry("no")
    with Kit(app) as kit:
        app.gates.set(_batches(2))
        first, *_ = app.enqueue_many(parse.call(number) for number in range(3))
        kit.advance(hours=1)
        assert (ran, _is_open(app)) == ([], False)
        app.jobs.delete(first.id)
        kit.run()
        assert (ran, _is_open(app)) == ([1, 2], False)


@in_loop
async def test_prefetched_jobs_run_although_they_return_after_the_gate_has_closed(monkeypatch):
    monkeypatch.setattr("coord.workers.testing.kit_world.SLOTS", 2)
    monkeypatch.setattr(RunTimes, "ahead", lambda *_: 20)
    app, returned, put_back = App(), asyncio.Event(), Dispatcher.put_back

    def noting(*args):
        put_back(*args)
        returned.set()

    monkeypatch.setattr(Dispatcher, "put_back", noting)

    @app.job(queue="parse")
    async def parse(number: int) -> None:
        if number < 2:
            await returned.wait()

    async with AsyncKit(app) as kit:
        await kit.gates.set(_batches(10))
        await app.enqueue_many_async(parse.call(number) for number in range(10))
        await kit.run()
        assert (await kit.counts("parse"))[State.DONE] == 10
        assert (await kit.gates.explain("batch")).state.openings == 1


@in_loop
async def test_a_new_steward_finds_a_job_that_was_lost_with_its_worker():
    world = JobWorld()
    gates = GateStore(world.client, world.places, world.timer)
    async with at_work(world, GateChore):
        await gates.set(Gate("batch", Signal("go"), queue="q", rearm="empty"))
        lost = await world.enqueue(Job("f"))
        await gates.signal("batch", "go")
        await settle()
        await world.claim()
        await settle()
    await world.enqueue(Job("f"))
    world.sessions["w"].stall()
    world.cluster.advance(by=2)
    async with at_work(world, GateChore):
        assert not (await gates.explain("batch")).state.is_open
        assert await world.items(world.q.left(RELEASED.kind)) == [lost.item]


def test_a_retry_does_not_count_for_the_next_batch():
    app, parse, ran, fates = _app()
    fates[0] = ConnectionError()
    with Kit(app) as kit:
        app.gates.set(_batches(2))
        app.enqueue_many(parse.call(number) for number in range(2))
        kit.run()
        parse.enqueue(2)
        kit.advance(hours=1)
        assert ran == [1, 0]


def test_jobs_behind_a_dead_one_count_for_neither_size_nor_wait():
    app, parse, ran, fates = _app()
    fates[0] = NoRetry("no")
    condition = AnyOf((QueueSize("parse", 3), Waited("parse", for_ms=60_000)))
    with Kit(app) as kit:
        app.gates.set(Gate("batch", condition, queue="parse", rearm="empty"))
        app.enqueue_many(parse.options(order="a").call(number) for number in range(3))
        kit.advance(hours=1)
        parse.enqueue(7)
        kit.advance(seconds=59)
        assert ran == []
        assert "1 of 3 (excluding 2 already" in "".join(app.gates.explain("batch").lines())
        kit.advance(seconds=1)
        assert ran == [7]


def test_an_explanation_counts_the_next_batch_also_while_it_is_far_from_full():
    app, parse, _, fates = _app()
    fates[0] = NoRetry("no")
    with Kit(app) as kit:
        app.gates.set(_batches(5))
        app.enqueue_many(parse.options(order="a").call(number) for number in range(5))
        kit.run()
        found = app.gates.explain("batch")
        assert (found.verdict.value, found.parked) == (0, 4)
        assert found.state.by == ("it has released its last batch",)


@pytest.mark.parametrize("rearm", ["never", "empty"])
def test_jobs_that_a_gate_keeps_parked_count_as_claimable_for_it(rearm):
    app, parse, ran, _ = _app(limits=("disk",))
    with Kit(app) as kit:
        app.gates.set(Gate("batch", QueueSize("parse", 2, "claimable"), "parse", rearm))
        for number, expected in enumerate(([], [0, 1])):
            parse.enqueue(number)
            kit.run()
            assert sorted(ran) == expected


def test_an_explanation_tells_that_a_parked_job_keeps_the_gate_open_for_late_ones():
    app, parse, ran, _ = _app()
    with Kit(app) as kit:
        app.gates.set(_batches(2, admit_late=True))
        parse.options(order="a", delay=60).enqueue(0)
        app.enqueue_many([parse.options(order="a").call(1), parse.call(2)])
        kit.run()
        assert "only parked jobs keep it open" in "".join(app.gates.explain("batch").lines())
        kit.advance(minutes=1)
        assert (ran, _is_open(app)) == ([2, 0, 1], False)


@pytest.mark.parametrize("admit_late", [False, True])
def test_one_batch_by_hand_releases_the_waiting_jobs_and_uses_up_their_approvals(admit_late):
    app, parse, ran, _ = _app()
    with Kit(app) as kit:
        both = AllOf((Signal("tested"), Signal("approved")))
        app.gates.set(Gate("batch", both, queue="parse", rearm="empty", admit_late=admit_late))
        with pytest.raises(Refused, match="has no waiting jobs"):
            app.gates.open("batch", one_batch=True)
        app.enqueue_many(map(parse.call, (1, 2)))
        app.gates.signal("batch", "tested")
        app.gates.open("batch", "ann", one_batch=True)
        kit.run()
        parse.enqueue(3)
        app.gates.signal("batch", "approved")
        kit.run()
        assert (sorted(ran), _is_open(app)) == ([1, 2], False)
        app.gates.signal("batch", "tested")
        kit.run()
        assert sorted(ran) == [1, 2, 3]


def test_a_gate_without_batches_refuses_to_open_for_one():
    app, parse, _, _ = _app()
    with Kit(app):
        app.gates.set(Gate("batch", Signal("go"), queue="parse"))
        parse.enqueue(1)
        with pytest.raises(Refused, match="does not release batches"):
            app.gates.open("batch", one_batch=True)
        assert not _is_open(app)
