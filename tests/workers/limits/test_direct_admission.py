"""A producer admits its own job while the limits have room, and never exceeds or overtakes."""

from collections import Counter
from random import Random
from typing import Any

import pytest

from coord.errors import ErrorCode, error_from
from coord.protocol.requests import Txn
from coord.simulation.jobs.harness.job_world import JobWorld, at_work
from coord.simulation.jobs.harness.steward_term import new_term
from coord.testing.local import in_loop, settle
from coord.workers.jobs.direct_admission import AGAIN_MS
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.names import ORDER_LIMITS
from coord.workers.jobs.new_job import NewJob
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.chore import AdmissionChore
from coord.workers.limits.pauses import pause_limit
from coord.workers.limits.rule import Limit
from coord.workers.limits.store import LimitStore
from tests.recipes.partitioned import LaggingClient

READY, PARKED = State.READY, State.PARKED


class _Scene(JobWorld):
    def __init__(self) -> None:
        super().__init__()
        self.jobs = self.producer()
        self.limits = LimitStore(self.client, self.places, self.timer)

    def producer(self) -> JobStore:
        return JobStore(self.cluster.client(), self.places, self.timer)

    async def state(self, job_id: JobId) -> State:
        found = await self.jobs.find(job_id)
        assert found is not None
        return found.state

    async def add(self, *limits: str, queue: str = "q") -> State:
        return await self.state(await self.jobs.enqueue(queue, Job("f", limits=limits)))

    async def learn(self, *limits: str) -> None:
        await self.jobs.cancel(await self.jobs.enqueue("q", Job("f", limits=limits)))


async def _with_silent_steward() -> _Scene:
    scene = _Scene()
    await new_term(scene.client, scene.places)
    return scene


@pytest.mark.parametrize(
    ("rule", "limits"),
    [("a", ("a",)), ("tenant.*", ("tenant.eu.b", "no.rule")), ("queue.q", ())],
)
@in_loop
async def test_jobs_are_ready_after_one_entry_until_the_limit_is_full(
    rule: str, limits: tuple[str, ...]
) -> None:
    scene = await _with_silent_steward()
    await scene.limits.set(rule, Limit(2))
    await scene.learn(*limits)
    entries = len(scene.cluster.applied)
    assert [await scene.add(*limits) for _ in range(3)] == [READY, READY, PARKED]
    assert len(scene.cluster.applied) == entries + 3
    assert (await scene.limits.show(limits[0] if limits else rule)).admitted == 2


@pytest.mark.parametrize(
    "obstacle",
    ["older job", "closed queue", "pause", "lower", "longer pattern", "rate", "cost", "no steward"],
)
@in_loop
async def test_the_steward_decides_whatever_is_in_doubt(obstacle: str) -> None:
    scene = await _with_silent_steward()
    await scene.limits.set("t.*", Limit(5))
    await scene.learn("t.eu.a")
    assert await scene.add("t.eu.a") is READY
    await {
        "older job": lambda: scene.enqueue(Job("f", limits=("t.eu.a",)), "other"),
        "closed queue": lambda: scene.jobs.pause("q"),
        "pause": lambda: pause_limit(scene.client, scene.places, "t.eu.a", 1_000),
        "lower": lambda: scene.limits.set("t.*", Limit(1)),
        "longer pattern": lambda: scene.limits.set("t.eu.*", Limit(1)),
        "rate": lambda: scene.limits.set("t.*", Limit(5, rate=100)),
        "cost": lambda: scene.limits.set("t.*", Limit(5, cost="size")),
        "no steward": lambda: scene.client.delete(scene.places.steward, prefix=True),
    }[obstacle]()
    for _ in range(2):  # before and after the producer has read the rules again
        job_id = await scene.jobs.enqueue("q", Job("f", limits=("t.eu.a",)))
        assert await scene.state(job_id) is PARKED
        await scene.jobs.cancel(job_id)


@pytest.mark.parametrize("limits", [(), ("other",)])
@in_loop
async def test_jobs_from_before_the_limit_of_a_queue_are_not_overtaken(
    limits: tuple[str, ...],
) -> None:
    scene = await _with_silent_steward()
    await scene.enqueue(Job("f", limits=limits))
    await scene.limits.set("queue.q", Limit(5))
    await scene.learn()
    assert await scene.add() is PARKED


@in_loop
async def test_an_order_key_admits_a_job_only_if_its_line_is_empty() -> None:
    scene, a, b = await _with_silent_steward(), ORDER_LIMITS + "a", ORDER_LIMITS + "b"
    await scene.jobs.enqueue("q", Job("f", limits=(b,), due_unix_ms=scene.in_ms(1_000)))
    assert [await scene.add(each) for each in (a, a, b)] == [READY, PARKED, PARKED]


@pytest.mark.parametrize("many", [False, True])
@in_loop
async def test_a_producer_remembers_the_limit_of_a_queue_until_it_is_removed(many: bool) -> None:
    scene = _Scene()

    async def enqueued() -> tuple[State, int]:
        entries, new = len(scene.cluster.applied), NewJob("q", Job("f"))
        sending = scene.jobs.enqueue_many([new] * 3) if many else scene.jobs.enqueue("q", new.job)
        found: Any = await sending
        return await scene.state(found[-1] if many else found), len(scene.cluster.applied) - entries

    await scene.limits.set("queue.q", Limit(rate=10))
    assert [await enqueued() for _ in range(3)] == [(PARKED, 2), (PARKED, 1), (PARKED, 1)]
    await scene.limits.remove("queue.q")
    assert [await enqueued() for _ in range(2)] == [(READY, 2), (READY, 1)]


@pytest.mark.parametrize(
    "code", [ErrorCode.MALFORMED, ErrorCode.MEMBERS_TOO_OLD, ErrorCode.PERMISSION_DENIED]
)
@in_loop
async def test_after_a_refusal_jobs_are_parked_for_a_while(
    code: ErrorCode, monkeypatch: pytest.MonkeyPatch
) -> None:
    scene = await _with_silent_steward()
    await scene.add(queue="other")  # has read the quotas
    txn, refused = scene.jobs.client.txn, []

    async def refusing(compare: Any = (), success: Any = (), failure: Any = ()) -> Any:
        if any(isinstance(each, Txn) and each.compare for each in success):
            refused.append(success)
            raise error_from(code)
        return await txn(compare, success, failure)

    monkeypatch.setattr(scene.jobs.client, "txn", refusing)
    assert ([await scene.add(each) for each in "ab"], len(refused)) == ([PARKED, PARKED], 1)
    monkeypatch.undo()
    await scene.advance(AGAIN_MS)
    assert await scene.add("c") is READY


@in_loop
async def test_the_steward_takes_such_an_admission_back_when_the_queue_closes() -> None:
    scene = _Scene()
    await scene.limits.set("a", Limit(1))
    async with at_work(scene, AdmissionChore):
        await scene.learn("a")
        job_id = await scene.jobs.enqueue("new", Job("f", limits=("a",)))
        assert await scene.state(job_id) is READY
        await settle()
        await scene.jobs.pause("new")
        await settle()
        assert await scene.state(job_id) is PARKED


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
@in_loop
async def test_producers_and_changing_stewards_that_lag_never_exceed_a_limit(seed: int) -> None:
    scene, random = _Scene(), Random(seed)
    most = {"all": 4, "t.0": 2, "t.1": 2, "queue.q": 3}
    for name, slots in (("all", 4), ("t.*", 2), ("queue.q", 3)):
        await scene.limits.set(name, Limit(slots))
    producers, states = [scene.producer() for _ in range(3)], Counter[State]()

    async def go_on() -> None:
        await settle(random.randrange(8))
        for name, slots in most.items():
            assert len(await scene.items(scene.places.admitted(name))) <= slots

    async def end_one() -> None:
        if held := await scene.claim(queue=random.choice("qr")):
            await scene.end(held)

    for _ in range(4):
        lagging = LaggingClient(scene.cluster, random.randrange(10, 30))
        async with at_work(scene, AdmissionChore, client=lagging):
            for _ in range(6):
                for _ in range(400):
                    if not await scene.items(scene.places.waiting("all")):
                        break
                    await end_one()
                    await go_on()
                for _ in range(12):
                    job = Job("f", limits=("all", random.choice(["t.0", "t.1"])))
                    job_id = await random.choice(producers).enqueue(random.choice("qr"), job)
                    states[await scene.state(job_id)] += 1
                    await end_one()
                    await go_on()
    assert min(states[READY], states[PARKED]) > 30


@in_loop
async def test_beside_a_worker_of_the_previous_release_only_the_steward_admits() -> None:
    scene = await _with_silent_steward()
    await scene.client.put(scene.places.workers + b"old", b"{}")
    await scene.limits.set("a", Limit(2))
    await scene.learn("a")
    await scene.learn("a")
    assert await scene.add("a") is PARKED
