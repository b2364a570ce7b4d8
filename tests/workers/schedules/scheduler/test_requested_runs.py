"""A role for some schedules sends a test through the steward, and gains no other right."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import pytest

import coord
import coord.aio
from coord.client import ops
from coord.errors import Refused, Unavailable
from coord.recipes.parts.timer import WallTimer
from coord.testing.local_cluster import started_cluster
from coord.workers import Cron, Job, Pipeline, QueueSize, Schedule, Stage, roles
from coord.workers.console.overview_cache import OverviewCache
from coord.workers.doctor.facts import quick_facts
from coord.workers.doctor.findings import findings
from coord.workers.errors import NotEnded
from coord.workers.jobs import concurrently
from coord.workers.jobs.calls.order import first_in_line
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore
from coord.workers.overview.reader import read_overview
from coord.workers.pipelines.chore import PipelineChore
from coord.workers.pipelines.spec import JobTemplate
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.bulk_actions.abandoned_actions import settle_abandoned
from coord.workers.schedules.scheduler import requested_runs, unfinished_runs
from coord.workers.schedules.scheduler.requested_runs import (
    RunRequest,
    RunRequestChore,
    StopRequest,
)
from coord.workers.schedules.scheduler.starting import read_schedule
from coord.workers.schedules.scheduler.unfinished_runs import ALL_RUNS
from coord.workers.schedules.store import ScheduleStore
from coord.workers.timetable.intervals import Cause, Interval
from simulation.cluster.actors.users import user_ops, users_on
from simulation.jobs.harness.steward_term import new_term
from tests.dates import far_cron, far_day
from tests.workers.schedules.stopped_run import add_stopped_run

pytestmark = pytest.mark.integration
GOLDEN = Path(__file__).parents[3] / "golden" / "run-request-1.json"
ROLES = {
    "mia": roles.operator(b"coord/", (), ["push-*"]),
    "operator": roles.operator(b"coord/"),
    "worker": roles.worker(b"coord/"),
    "signaller": roles.signaller(b"coord/"),
}


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with started_cluster(tmp_path_factory.mktemp("requests"), nodes=1) as cluster:
        with coord.connect(cluster.endpoints) as client:
            people = (op for name, role in ROLES.items() for op in user_ops(name, name, *role))
            request = users_on(0, *people)
            assert client.txn(request.compare, request.success).succeeded
        yield cluster.endpoints


@asynccontextmanager
async def acting(endpoints: str, user: str, *new: str) -> AsyncIterator[ScheduleStore]:
    async with coord.aio.connect(endpoints, user=user, password=user) as client:
        store = ScheduleStore(client)
        for name in new:
            await store.set(Schedule(name, Job("push"), Cron(far_cron(9)), params={"to": "all"}))
        yield store


@asynccontextmanager
async def steward(endpoints: str) -> AsyncIterator[None]:
    async with coord.aio.connect(endpoints, user="worker", password="worker") as client:
        tenure = await new_term(client, Places())
        chore = asyncio.create_task(RunRequestChore().run(tenure))
        yield
        assert not chore.done()
        chore.cancel()
        await asyncio.wait((chore,))


def test_the_role_runs_its_own_schedules_once_and_nothing_else(endpoints: str) -> None:
    async def work() -> None:
        async with (
            steward(endpoints),
            acting(endpoints, "operator", "payout"),
            acting(endpoints, "mia", "push-a") as store,
        ):
            first = await store.run("push-a", params={"to": "me"}, idempotency_key="k")
            assert await store.run("push-a", params={"to": "me"}, idempotency_key="k") == first
            with pytest.raises(NotEnded):
                await store.run("push-a")
            second = await store.run("push-a", overlap=True)
            fired = await store.firings("push-a")
            assert [(it.job_id, it.firing.params) for it in fired] == [
                (first, {"to": "me"}),
                (second, {}),
            ]
            with pytest.raises(Refused, match=r"may not|permission"):
                await store.run("payout")
            with pytest.raises(Refused, match=r"may not|permission"):
                await JobStore(store.client).enqueue("default", Job("push"))  # type: ignore[arg-type]

    asyncio.run(work())


def test_counting_begins_with_the_edit_unless_the_role_must_leave_it_to_the_steward(
    endpoints: str,
) -> None:
    stage = Stage("send", (JobTemplate("push"),), gate=QueueSize("uploads", 2, "done"))

    async def is_counted_after_an_edit_by(user: str) -> bool:
        night = Schedule.of_pipeline(f"push-{user}", Pipeline("night", (stage,)), Cron(far_cron(9)))
        async with acting(endpoints, user) as store:
            await store.set(night)
            return bool((await store.client.get(Places().count_total("uploads"))).kvs)

    assert not asyncio.run(is_counted_after_an_edit_by("mia"))
    assert asyncio.run(is_counted_after_an_edit_by("operator"))


@pytest.mark.parametrize(
    ("user", "has_steward", "is_warned"),
    [("mia", False, True), ("mia", True, False), ("operator", False, False)],
)
def test_an_edit_warns_if_nobody_can_begin_its_count(
    endpoints: str, user: str, has_steward: bool, is_warned: bool, caplog: pytest.LogCaptureFixture
) -> None:
    name = f"push-{user}-{has_steward}".lower()
    stage = Stage("send", (JobTemplate("push"),), gate=QueueSize(name, 2, "done"))
    night = Schedule.of_pipeline(name, Pipeline("night", (stage,)), Cron(far_cron(9)))

    async def work() -> None:
        async with (
            coord.aio.connect(endpoints, user="worker", password="worker") as worker,
            acting(endpoints, user) as store,
        ):
            await worker.delete(Places().steward, prefix=True)
            if has_steward:
                await new_term(worker, Places())
            await store.set(night)

    asyncio.run(work())
    assert caplog.text.count("may not start counting") == is_warned


def test_a_request_counts_only_from_an_editor_of_the_schedule(endpoints: str) -> None:
    async def work() -> None:
        async with (
            steward(endpoints),
            acting(endpoints, "mia", "push-b", "push-c") as store,
            acting(endpoints, "signaller") as other,
        ):
            key = store.places.receipts_of("push-b") + b"request.1"
            await other.client.put(key, GOLDEN.read_bytes())
            await store.run("push-c")  # requests are answered in order
            assert await store.firings("push-b") == ()
            assert not (await store.client.get(key)).kvs

    asyncio.run(work())


def test_the_role_continues_a_failed_pipeline_but_no_other(endpoints: str) -> None:
    async def work() -> None:
        async with acting(endpoints, "operator") as operator:
            pipelines, failed = PipelineStore(operator.client), {}  # type: ignore[arg-type]
            night = Pipeline("night", (Stage("send", (JobTemplate("push"),)),))
            for name in ("push-e", "wages"):
                await operator.set(Schedule.of_pipeline(name, night, Cron(far_cron(9))))
                failed[name] = await operator.run(name, due=far_day(2020))
                await pipelines.cancel(failed[name])
            chore = PipelineChore(WallTimer())
            tenure = await new_term(operator.client, Places())  # type: ignore[arg-type]
            stepping = asyncio.create_task(chore.run(tenure))
            for each in failed.values():
                await pipelines.wait(each, timeout=30)
            stepping.cancel()
            await asyncio.wait((stepping,))
        async with steward(endpoints), acting(endpoints, "mia") as store:
            known = await read_schedule(store.client, store.places, "push-e")
            assert known is not None
            (fired,) = await store.firings("push-e")
            other = msgspec.structs.replace(fired.firing, continues=failed["wages"])
            job_space = store.job_space
            assert await requested_runs.request_run(job_space, known, other, overlap=True) is None
            assert await store.run("push-e", due=far_day(2020)) == failed["push-e"]
            assert [it.job_id for it in await store.firings("push-e")] == [failed["push-e"]] * 2

    asyncio.run(work())


def test_without_a_steward_the_request_is_withdrawn(
    endpoints: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def work() -> None:
        async with acting(endpoints, "mia", "push-d") as store:
            with pytest.raises(Unavailable, match="nothing was done"):
                await store.run("push-d")
            assert not (await store.client.get(store.places.receipts_of("push-d"), prefix=True)).kvs

    monkeypatch.setattr(requested_runs, "ANSWER_S", 0.05)
    asyncio.run(work())


def test_a_request_is_read_as_it_was_written() -> None:
    assert msgspec.json.decode(GOLDEN.read_bytes(), type=RunRequest) == RunRequest(
        Interval(5, Cause.RUN, params={"to": "me"}), True, "http.a.", "http.a.b"
    )


def test_a_request_to_replace_a_run_is_read_and_written_as_it_was_stored() -> None:
    stored = GOLDEN.with_name("run-request-level-8.json").read_bytes()
    request = msgspec.json.decode(stored, type=RunRequest)
    assert request.cancels == "mail:500000000000000010000"
    assert msgspec.json.encode(request) == stored


def test_the_role_replaces_a_waiting_run_in_one_transaction(endpoints: str) -> None:
    async def work() -> None:
        async with steward(endpoints), acting(endpoints, "mia", "push-resent") as store:
            old = await store.run("push-resent")
            new = await store.resend("push-resent", old)
            runs = await store.runs("push-resent")
            assert [(run.id, run.state) for run in runs] == [(old, "cancelled"), (new, "waiting")]
            outcome, start = [
                (await store.client.get(key("push-resent", number), prefix=True)).kvs[0]
                for key, number in ((Places().run_outcome, 1), (Places().fired_run, 2))
            ]
            assert outcome.mod_revision == start.mod_revision

    asyncio.run(work())


def test_the_role_stops_the_runs_of_its_own_schedules_and_undoes_that(endpoints: str) -> None:
    async def work() -> None:
        async with (
            steward(endpoints),
            acting(endpoints, "mia") as mia,
            acting(endpoints, "operator", "push-wrong", "push-too", "invoices") as operator,
        ):
            names = ["push-wrong", "push-too", "invoices"]
            await operator.act_on_many("run", names)
            done = await mia.act_on_many("remove", names, stop_runs=True)
            assert (done.done, [*done.failed], done.warnings) == ((*names[:2],), names[2:], ())
            with pytest.raises(Refused):
                await mia.stop_runs("invoices")
            assert [len(await mia.unended(name)) for name in names] == [0, 0, 1]
            assert (await mia.undo_action(done.id)).done == done.done

    asyncio.run(work())


def test_the_role_continues_the_runs_of_its_own_schedules(endpoints: str) -> None:
    async def work() -> None:
        async with (
            steward(endpoints),
            acting(endpoints, "mia") as mia,
            acting(endpoints, "operator", "push-rest", "rest") as operator,
        ):
            for name in ("push-rest", "rest"):
                await add_stopped_run(operator, name)
            await mia.continue_run("push-rest")
            with pytest.raises(Refused, match="rest"):
                await mia.continue_run("rest")
            runs = [(await mia.runs(name))[-1] for name in ("push-rest", "rest")]
            assert [run.progress.stopped for run in runs] == [0, 1]

    asyncio.run(work())


def test_a_request_to_stop_counts_only_from_an_editor(endpoints: str) -> None:
    async def work() -> None:
        async with (
            steward(endpoints),
            acting(endpoints, "operator", "payroll", "push-later") as operator,
            acting(endpoints, "signaller") as signaller,
            acting(endpoints, "mia") as mia,
        ):
            await operator.act_on_many("run", ["payroll", "push-later"])
            request = msgspec.json.encode(StopRequest(ALL_RUNS, "no editor"))
            await signaller.client.put(signaller.places.receipts_of("payroll") + b"stop.x", request)
            assert (await mia.stop_runs("push-later")).cancelled == 1  # answered after that one
            assert len(await operator.unended("payroll")) == 1

    asyncio.run(work())


def test_the_role_has_only_its_own_records_and_previews(endpoints: str) -> None:
    async def work() -> None:
        async with (
            acting(endpoints, "operator", "push-x", "push-y", "ledger") as operator,
            acting(endpoints, "mia") as mia,
        ):
            theirs = await operator.act_on_many("skip", ["push-x", "push-y"])
            with pytest.raises(Refused):
                await mia.client.txn(success=[ops.delete(mia.places.actions + theirs.id.encode())])
            plans = await mia.plan_action("pause", ["ledger", "push-x"])
            own = await mia.act_on_many("pause", ["ledger", "push-x"])
            for error in (plans[0].error, own.failed["ledger"]):
                assert str(error).endswith("your role may not change schedule ledger")
            assert plans[1].error is None
            plan = await mia.plan_edit(["ledger", "push-x"], {"title": "New"})
            assert [each.name for each in plan.bad_rows] == ["ledger"]
            assert [it.id async for it in operator.actions()][:2] == [own.id, theirs.id]
            assert (await mia.undo_action(theirs.id)).done == theirs.done
            assert (await operator.undo_action(own.id)).done == ("push-x",)

    asyncio.run(work())


@pytest.mark.parametrize(
    ("user", "way"), [("mia", "undo"), ("mia", "console"), ("operator", "import")]
)
def test_a_killed_import_waits_for_an_editor_if_the_steward_is_none(
    endpoints: str, user: str, way: str
) -> None:
    def die(done: int, total: int) -> None:
        raise asyncio.CancelledError

    async def work() -> None:
        name = f"push-killed-{way}"
        file = f"name,job,cron\n{name},push,{far_cron(9)}".encode()
        async with acting(endpoints, user) as store, acting(endpoints, "worker") as worker:
            removed = (await store.removed()).count
            with pytest.raises(asyncio.CancelledError):
                await store.apply_plan(await store.plan_import(file), progress=die)
            assert "may be rolled back" in (await store.plan_import(file)).bad_rows[0].error
            action = await anext(store.actions())
            await store.client.txn(success=[ops.delete(store.places.live_action(action.id))])
            await settle_abandoned(worker._context, worker._actions("undo").planner)
            assert (await anext(store.actions())).state == "interrupted"
            await OverviewCache(JobStore(worker.client)).read()  # type: ignore[arg-type]
            jobs = JobStore(store.client)  # type: ignore[arg-type]
            found = findings(await quick_facts(jobs, await read_overview(jobs)))
            assert [it.severity.value for it in found if action.id in it.text] == ["error"]
            if way == "undo":
                assert (await store.undo_action(action.id)).done == (name,)
            elif way == "console":
                await OverviewCache(jobs).read()
                assert await store.get(name) is None
            assert [it.is_new for it in (await store.plan_import(file)).changes] == [True]
            assert (await anext(store.actions())).state == "rolled back"
            assert (await store.get(name), (await store.removed()).count) == (None, removed)

    asyncio.run(work())


@pytest.mark.parametrize("user", ["mia", "operator"])
@pytest.mark.parametrize("has_spawned", [False, True])
def test_stopping_schedules_that_share_an_order_key_lets_no_job_advance(
    endpoints: str, user: str, has_spawned: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    limit = f"@order.{user}.{has_spawned}"
    names = [f"push-{user}-{has_spawned}-{n}" for n in range(5)]
    monkeypatch.setattr(concurrently, "AT_ONCE", 2)
    monkeypatch.setattr(unfinished_runs, "LINE_JOBS", 3)

    async def work() -> None:
        async with (
            steward(endpoints),
            acting(endpoints, "operator") as owner,
            acting(endpoints, user) as store,
        ):
            jobs = JobStore(owner.client)  # type: ignore[arg-type]
            for name in names:
                await owner.set(Schedule(name, Job("push", limits=(limit,)), Cron(far_cron(9))))
            ids = [await owner.run(name, overlap=True) for name in names * 2]
            if has_spawned:  # a job of a run that is in no history
                parent = await jobs.find(ids[-1])
                assert parent
                assert parent.job
                ids.append(await jobs.enqueue("other", parent.job))
            foreign = await jobs.enqueue("other", Job("push", limits=(limit,)))
            done = await store.act_on_many("pause", names, stop_runs=True)
            assert not done.failed
            assert not done.warnings
            first, *others = [it.kv.mod_revision for each in ids if (it := await jobs.find(each))]
            assert first > max(others)
            assert await first_in_line(owner.client, Places(), limit) == foreign
            await jobs.cancel(foreign)

    asyncio.run(work())
