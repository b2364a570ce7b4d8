"""A producer admits its own job while the limits have room, and never exceeds or overtakes."""

import asyncio
from collections import Counter
from random import Random
from typing import Any

import pytest

from coord.client import ops
from coord.errors import ErrorCode, error_from
from coord.protocol.model import KeyValue
from coord.protocol.requests import Txn
from coord.testing.local import in_loop, settle
from coord.workers.jobs.admission import direct_admission
from coord.workers.jobs.admission.direct_admission import AGAIN_MS, SUMMED_MAX, invitation_op
from coord.workers.jobs.calls.new_job import NewJob, WhenTaken
from coord.workers.jobs.fields.names import ORDER_LIMITS
from coord.workers.jobs.job import Job, JobId, decode_job
from coord.workers.jobs.lifecycle.transitions import report_start
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits import mirror, rate_buckets
from coord.workers.limits.bucket import Bucket, decode_bucket, encode_bucket, filled, tokens
from coord.workers.limits.chore import SETTLE_MS, AdmissionChore
from coord.workers.limits.pauses import pause_limit
from coord.workers.limits.rule import Limit
from coord.workers.limits.store import LimitStore, count_limits
from coord.workers.limits.token_log import settlement_ops
from coord.workers.testing.hand_timer import HandTimer
from simulation.jobs.harness.job_world import JobWorld, at_work, read_held
from simulation.jobs.harness.steward_term import new_term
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

    async def add_costly(self, size: object, limit: str = "t.a") -> State:
        job = Job("f", {"size": size}, limits=(limit,))
        return await self.state(await self.jobs.enqueue("q", job))

    async def run_all(self) -> int:
        started = await self.start_all()
        for held in started:
            await self.end(held)
        await settle()
        return len(started)

    async def learn(self, *limits: str) -> None:
        await self.jobs.cancel(await self.jobs.enqueue("q", Job("f", limits=limits)))


async def _with_silent_steward() -> _Scene:
    scene = _Scene()
    tenure = await new_term(scene.client, scene.places)
    await scene.client.txn(success=[invitation_op(scene.places, tenure.guard())])
    await scene.learn("unknown")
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
    [
        "older job", "closed queue", "pause", "lower", "longer pattern", "unknown rule",
        "unknown cost", "no steward", "steward that does not invite",
    ],
)  # fmt: skip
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
        "unknown rule": lambda: scene.client.put(scene.places.rule("t.*"), b'{"rate":9,"new":1}'),
        "steward that does not invite": lambda: new_term(scene.client, scene.places),
        "unknown cost": lambda: scene.limits.set("t.*", Limit(5, cost="size")),
        "no steward": lambda: scene.client.delete(scene.places.steward, prefix=True),
    }[obstacle]()
    for _ in range(2):  # before and after the producer has read the rules again
        job_id = await scene.jobs.enqueue("q", Job("f", limits=("t.eu.a",)))
        assert await scene.state(job_id) is PARKED
        await scene.jobs.cancel(job_id)


@pytest.mark.parametrize(
    "rule", [Limit(10, cost="size"), Limit(rate=1, period_ms=60_000, burst=10, cost="size")]
)
@pytest.mark.parametrize(("last", "state"), [(2, READY), (2.5, PARKED)])
@in_loop
async def test_costs_of_all_producers_add_up(rule: Limit, last: float, state: State) -> None:
    scene = await _with_silent_steward()
    await scene.limits.set("t.*", rule)
    for size in (7, "1"):
        scene.jobs = scene.producer()
        await scene.learn("t.b")
        assert await scene.add_costly(size) is READY
    assert (await scene.limits.show("t.a")).room == 2
    assert await scene.add_costly(last) is state
    assert await scene.add_costly(10, "t.c") is READY


@in_loop
async def test_without_a_steward_at_work_no_time_gives_a_producer_more_than_one_burst() -> None:
    scene = await _with_silent_steward()
    await scene.limits.set("a", Limit(rate=1_000, burst=3))
    await scene.learn("a")
    for state in (READY, READY, READY, PARKED):
        assert await scene.add("a") is state
        await scene.run_all()
        await scene.advance(3_600_000)


@pytest.mark.parametrize("is_settled", [False, True])
@in_loop
async def test_a_new_steward_knows_the_tokens_that_producers_have_taken(is_settled: bool) -> None:
    scene = _Scene()
    await scene.limits.set("a", Limit(rate=1, period_ms=3_600_000, burst=10))
    async with at_work(scene, AdmissionChore):
        for _ in range(4):
            await scene.add("a")
            await scene.run_all()
        await scene.advance(SETTLE_MS * is_settled)
    assert len(await scene.items(scene.places.spent("a"))) == (1 if is_settled else 4)
    (listed,) = await count_limits(scene.client, scene.places, scene.timer.now_unix_ms())
    assert (listed.room, (await scene.limits.show("a")).room) == (6, 6)
    for _ in range(10):
        await scene.enqueue(Job("f", limits=("a",)))
    async with at_work(scene, AdmissionChore):
        assert await scene.run_all() == 6


@in_loop
async def test_a_steward_that_knows_no_token_log_finds_the_bucket_empty() -> None:
    scene, rule = await _with_silent_steward(), Limit(rate=1, burst=10)
    await scene.limits.set("a", rule)
    await scene.learn("a")
    assert await scene.add("a") is READY
    for has_heard in (False, True):
        (kv,) = (await scene.client.get(scene.places.bucket("a"))).kvs
        steps = settlement_ops(
            scene.places, "a", kv.mod_revision - (not has_heard), Bucket(9_000, 0), 1
        )
        await scene.client.txn(success=steps)
        (kv,) = (await scene.client.get(scene.places.bucket("a"))).kvs
        bucket = decode_bucket(kv.value)
        assert bucket is not None
        assert tokens(rule, filled(rule, bucket, scene.in_ms(0))) == (10 if has_heard else 0)


@in_loop
async def test_settling_keeps_the_tokens_that_the_steward_has_not_heard_of() -> None:
    scene = await _with_silent_steward()
    await scene.limits.set("a", Limit(rate=1, period_ms=3_600_000, burst=5))
    await scene.learn("a")
    assert [await scene.add("a") for _ in range(3)] == [READY] * 3
    *_, heard, _ = (await scene.client.get(scene.places.spent("a"), prefix=True)).kvs
    left = Bucket(3 * 3_600_000, scene.in_ms(0))
    await scene.client.txn(success=settlement_ops(scene.places, "a", heard.mod_revision, left, 2))
    assert [await scene.add("a") for _ in range(3)] == [READY, READY, PARKED]


@in_loop
async def test_producers_heed_a_bucket_that_was_stored_without_a_token_log() -> None:
    scene = _Scene()
    await scene.limits.set("t.*", Limit(rate=1, burst=5))
    await scene.client.put(scene.places.spent("t.a"), b"1", sequence=True)  # it is in the bucket
    left = encode_bucket(Bucket(2_000, scene.in_ms(0)))
    await scene.client.put(scene.places.bucket("t.a"), left)
    async with at_work(scene, AdmissionChore):
        (balance,) = (await scene.client.get(scene.places.spent("t.a"))).kvs
        (invitation,) = (await scene.client.get(scene.places.invitation)).kvs
        assert balance.create_revision < invitation.create_revision
    await scene.learn("t.b")
    assert [await scene.add("t.a") for _ in range(3)] == [READY, READY, PARKED]


@pytest.mark.parametrize("burst", [5, 10 * SUMMED_MAX])
@in_loop
async def test_a_rate_that_does_not_bind_parks_no_job_and_leaves_no_key(burst: int) -> None:
    scene, count = _Scene(), min(10 * burst, SUMMED_MAX + 10)
    await scene.limits.set("t.*", Limit(rate=1_000, burst=burst))
    async with at_work(scene, AdmissionChore):
        await scene.learn("t.b")
        entries = len(scene.cluster.applied)
        for _ in range(count):
            job_id = await scene.jobs.enqueue("q", Job("f", limits=("t.a",)))
            held = await scene.claim()
            assert held is not None, job_id
            await scene.end(held)
            await scene.advance(2)
        assert len(scene.cluster.applied) - entries < 3.5 * count
        for _ in range(2):
            await scene.advance(SETTLE_MS)
        assert await scene.items(scene.places.limits) == ["rule"]


@pytest.mark.parametrize("rule", [None, Limit(5), Limit(rate=1, burst=3)])
@in_loop
async def test_spent_tokens_end_with_their_rule(rule: Limit | None) -> None:
    scene = _Scene()
    await scene.limits.set("t.*", Limit(rate=1, period_ms=3_600_000, burst=3))
    async with at_work(scene, AdmissionChore):
        await scene.learn("t.b")
        assert [await scene.add("t.a") for _ in range(3)] == [READY] * 3
        await scene.run_all()
        await (scene.limits.set("t.*", rule) if rule else scene.limits.remove("t.*"))
        await settle()
        await scene.advance(SETTLE_MS)
        assert await scene.items(scene.places.limit("t.a")) == []


@in_loop
async def test_a_role_without_the_token_log_still_admits_under_other_limits(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    scene = await _with_silent_steward()
    await scene.limits.set("a", Limit(rate=1_000))
    await scene.learn("a")
    txn = scene.jobs.client.txn

    async def refusing(compare: Any = (), success: Any = (), failure: Any = ()) -> Any:
        if repr(scene.places.spent("a")) in repr(success):
            raise error_from(ErrorCode.PERMISSION_DENIED)
        return await txn(compare, success, failure)

    monkeypatch.setattr(scene.jobs.client, "txn", refusing)
    assert [await scene.add(each) for each in "aba"] == [PARKED, READY, PARKED]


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
async def test_a_debounced_job_waits_for_the_limit_of_its_key() -> None:
    scene = await _with_silent_steward()
    job = Job("f", limits=("a",), unique="key")
    job_id = await scene.jobs.enqueue("q", job, when_taken=WhenTaken.DEBOUNCE)
    assert await scene.state(job_id) is PARKED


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


RULES = {
    "all": Limit(rate=20, burst=12, cost="size"),
    "t.*": Limit(rate=5, burst=3),
    "memory": Limit(9, cost="size"),
}


class _Race(_Scene):
    """Producers with wrong clocks race with lagging stewards; every start is checked."""

    def __init__(self, seed: int) -> None:
        super().__init__()
        self.random, self.states = Random(seed), Counter[State]()
        self.clocks = [HandTimer() for _ in range(3)]
        self.producers = [JobStore(self.cluster.client(), self.places, it) for it in self.clocks]
        self.levels: dict[str, tuple[float, int]] = {}
        self.held: list[KeyValue] = []
        self.running: list[KeyValue] = []

    async def run(self) -> None:
        for name, rule in RULES.items():
            await self.limits.set(name, rule)
        for _ in range(5):
            lagging = LaggingClient(self.cluster, self.random.randrange(5, 30))
            async with at_work(self, AdmissionChore, client=lagging):
                for _ in range(6):
                    await self.calm_down()
                    for _ in range(self.random.randint(1, 4)):
                        await asyncio.gather(*(self.produce() for _ in "ab"))
                        for _ in range(self.random.randrange(4)):
                            await self.work()

    async def calm_down(self) -> None:
        for _ in range(400):
            if not await self.items(self.places.waiting("all")):
                break
            self.timer.advance(self.random.randrange(100))
            await self.work()
        for _ in range(self.random.randrange(8)):
            await self.work()
            await self.advance(self.random.randrange(700))

    async def produce(self) -> None:
        random = self.random
        random.choice(self.clocks).advance(random.randrange(3_600_000))
        limits = ("all", random.choice(["t.0", "t.1"]), "memory")
        job = Job("f", {"size": random.randint(1, 4)}, limits=limits)
        job_id = await random.choice(self.producers).enqueue("q", job)
        self.states[await self.state(job_id)] += 1
        if random.randrange(8) == 0:
            await self.jobs.cancel(job_id)

    async def work(self) -> None:
        random = self.random
        if random.randrange(4) and (claimed := await self.claim()):
            self.held.append(claimed)
        if self.held and random.randrange(4):
            self.running.append(kv := self.held.pop(0))
            job_id, _, job = read_held(self.places, kv)
            self.count_start(job)
            if job.metered and random.randrange(2):
                await self.take(report_start(self.places, job_id, kv, job))
        if self.running and random.randrange(4):
            await self.end(self.running.pop(0))
        ready, rule = (await self.client.get(self.q.ready, prefix=True)).kvs, RULES["memory"]
        jobs = [decode_job(kv.value) for kv in (*ready, *self.held, *self.running)]
        units = sum(rule.cost_of(job) or 0 for job in jobs if job)
        assert units <= rule.concurrency, "the jobs exceed the concurrency"
        await settle(random.randrange(8))

    def count_start(self, job: Job) -> None:
        now_ms = self.in_ms(0)
        for name, rule in (("all", RULES["all"]), (job.limits[1], RULES["t.*"])):
            level, at_ms = self.levels.get(name, (rule.burst, 0))
            level = min(rule.burst, level + (now_ms - at_ms) * rule.rate / rule.period_ms)
            self.levels[name] = (level - (rule.cost_of(job) or 0), now_ms)
            assert self.levels[name][0] > -1e-6, f"a start exceeds the rate of {name}"


@pytest.mark.parametrize("seed", range(4))
@in_loop
async def test_no_race_exceeds_a_rate_or_a_sum_of_costs(seed: int) -> None:
    await (race := _Race(seed)).run()
    assert min(race.states[READY], race.states[PARKED]) > 20


@pytest.mark.parametrize(
    ("owner", "name", "mistake"),
    [
        (direct_admission, "_at_most", lambda prefix, units: ()),
        (direct_admission, "_at_most", lambda prefix, units: [ops.count(prefix, "<", units + 1)]),
        (rate_buckets, "units_after", lambda entries, revision: 0),
        (rate_buckets, "missing_tokens", lambda rule, bucket: 0),
        (mirror, "bucket_in", lambda balance: None),
    ],
    ids=["no guard", "jobs for units", "no charge", "no balance", "balance is not read"],
)
@in_loop
async def test_the_races_notice_a_mistake(
    owner: object, name: str, mistake: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(owner, name, mistake)

    async def race_often() -> None:
        for seed in (28, *range(12)):  # the first finds the rarest mistake
            await _Race(seed).run()

    with pytest.raises(AssertionError, match="exceed"):
        await race_often()
