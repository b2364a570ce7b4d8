"""What a cancellation by tag stores, costs and tells people. `tests/models/stops` has its rules."""

from collections import Counter
from functools import partial, partialmethod
from pathlib import Path

import pytest

from coord.testing.local import LocalClient
from coord.workers import App, CancelledJobs, Context, Flow, Kit, NoRetry, ProblemStore, State
from coord.workers.actions.jobs import JobAction, plan_for_ids, plan_for_tag
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.fleet.format_level import writing_for_worker
from coord.workers.jobs.operations.tag_cancellation import TagCancellation, cancel_each
from coord.workers.jobs.queries.error_groups import error_groups

GOLDEN = Path(__file__).parents[3] / "golden/tag-cancellation-10.txt"
app = App()
sent = []
broken = set()


@pytest.fixture
def kit():
    sent.clear()
    broken.clear()
    with Kit(app, check_failures=False) as entered:
        yield entered


@app.job
async def mail(to: str) -> None:
    if to in broken:
        raise NoRetry("gone")
    sent.append(to)


@app.job(tags="customer:{customer}")
async def notify(customer: str) -> None:
    await mail.function(customer)


@app.job(tags="customer:{customer}", result_ttl="1h")
async def welcome(ctx: Context, customer: str, delay: str = "3d") -> None:
    ctx.spawn(mail.options(delay=delay).call(customer) for _ in range(2))


@app.job(tags="customer:{customer}", result_ttl=0)
async def poll(ctx: Context, customer: str) -> None:
    sent.append(customer)
    ctx.spawn(poll.options(delay="1h").call(customer))


@app.job
def campaign(flow: Flow) -> None:
    flow.fan_out([mail.options(delay="1h").call(name) for name in "ab"], concurrency=2)


@app.job
async def notify_all(ctx: Context) -> None:
    ctx.spawn(map(notify.call, ("acme", "zenith")))


@app.job
async def run_each(count: int, tags: list[str]) -> None:
    for _ in range(count):
        await (await mail.options(tags=tags).enqueue_async("ann")).result(timeout=60)


def with_space(work):
    async def call():
        return await work((await app.store()).job_space)

    return app.wait(call())


def list_records(kit):
    return kit.client.get(b"coord/group/@spawned/tagged/", prefix=True).kvs


def read_problems():
    async def read():
        return [problem.text for problem in await ProblemStore(await app.store()).list()]

    return [text for text in app.wait(read()) if "dead" in text]


def test_a_call_that_replaces_a_declared_tag_warns(kit):
    with pytest.warns(UserWarning, match=r"replace the declared tag 'customer:\{customer\}'"):
        notify.options(tags="spring")
    notify.options(tags="customer:other")
    notify.options(tags=[]).options(tags="spring")
    both = notify.options(tags=["customer:{customer}", "spring"])
    assert both.enqueue("acme").status().tags == ("customer:acme", "spring")


def test_dead_jobs_stay_dead_and_only_a_forced_retry_runs_them(kit):
    broken.update(("acme", "zenith"))
    left, staying = notify.enqueue("acme"), notify.enqueue("zenith")
    kit.run()
    assert "2 jobs are dead" in read_problems()[0]
    assert app.jobs.cancel_tagged("customer:acme").dead == 1
    assert app.jobs.cancel_tagged("customer:acme").dead == 0
    assert left.status().state is State.DEAD
    groups = with_space(error_groups)
    assert [(it.sample, it.is_stopped) for it in groups] == [(staying.id, False), (left.id, True)]
    assert "1 job is dead" in read_problems()[0]
    app.jobs.delete(staying.id)
    assert read_problems() == []
    with pytest.raises(NotReplayable, match="cancelled by tag"):
        app.jobs.replay(left.id)
    app.jobs.replay(left.id, force=True)
    kit.run()
    assert [group.is_stopped for group in with_space(error_groups)] == [False]


def test_the_doctor_reports_a_cancelled_dead_job_that_blocks_new_ones(kit):
    broken.add("acme")
    ordered = notify.options(order="{customer}")
    ordered.enqueue("acme")
    kit.run()
    app.jobs.cancel_tagged("customer:acme")
    ordered.enqueue("acme")
    assert "blocked by an order key" in read_problems()[0]


def test_retrying_the_failed_jobs_of_a_family_skips_a_cancelled_tag(kit):
    broken.update(("acme", "zenith"))
    handle = notify_all.enqueue()
    kit.run()
    app.jobs.cancel_tagged("customer:acme")
    broken.clear()
    handle.continue_descendants(failed=True)
    kit.run()
    assert sent == ["zenith"]


def test_dead_jobs_count_as_spared_while_an_older_worker_runs(kit):
    async def cancel(space):
        with writing_for_worker(9):
            return await TagCancellation.of_tag(space, "customer:acme").cancel_all("")

    broken.add("acme")
    notify.enqueue("acme")
    kit.run()
    result = with_space(cancel)
    assert (result.dead, result.spared) == (0, 1)
    assert "a bulk retry can still run 1" in result.warnings[0]


def test_the_jobs_of_a_caller_that_crashes_are_only_delayed(kit):
    async def cancel_one(space):
        cancel = partial(cancel_each, space, reason="", now=False, by="")
        cancellation = TagCancellation.of_tag(space, "customer:acme")
        return await cancellation.cancel_page(CancelledJobs(), 1, "", "", cancel)

    app.enqueue_many(map(notify.call, ("acme", "acme", "acme", "zenith")))
    assert with_space(cancel_one)
    kit.run()
    assert sent == ["zenith"]
    kit.advance(seconds=90)
    assert sent == ["zenith", "acme", "acme"]


def test_deleting_a_parent_tells_of_its_descendants_and_keeps_their_tag(kit):
    parent = welcome.enqueue("acme")
    kit.run()
    kit.client.delete(list_records(kit)[0].key)  # as if 0.13.0 had run it
    plan = with_space(lambda space: plan_for_ids(space, JobAction("delete"), [parent.id]))
    assert "Unfinished: 2 descendants." in plan.notes
    warnings = []
    app.jobs.delete(parent.id, warn=warnings.append)
    assert f"`coord job cancel {parent.id}` stops them" in warnings[0]
    result = app.jobs.cancel_tagged("customer:acme")
    assert (result, result.descendants) == ({parent.id: State.DONE}, 2)
    kit.advance(days=4)
    assert sent == []


def test_a_preview_offers_to_continue_only_what_can_be_continued(kit):
    def describe(job_id):
        plan = with_space(lambda space: plan_for_ids(space, JobAction("cancel"), [job_id]))
        assert plan.details["descendants"] == 2
        return " ".join(plan.effects)

    def describe_tag(space):
        cancellation = TagCancellation.of_tag(space, "customer:acme")
        return plan_for_tag(JobAction("cancel"), cancellation, "", 0)

    parent, function = welcome.enqueue("acme"), campaign.enqueue()
    kit.run()
    assert "continue those" in describe(parent.id)
    assert "continue those" not in describe(function.id)
    kit.advance(hours=2)
    plan = with_space(describe_tag)
    assert plan.details == {"count": 1, "descendants": 2, "spared": 0, "dead": 0}
    assert "continue those" not in " ".join(plan.effects)


def test_records_last_only_as_long_as_descendants(kit):
    welcome.enqueue("acme")
    broken.add("zenith")
    welcome.enqueue("zenith", "0s")
    kit.advance(days=2)
    assert len(list_records(kit)) == 2
    app.jobs.purge("default", State.DEAD)
    kit.advance(days=3)
    assert kit.client.get(b"coord/group/@spawned/", prefix=True).kvs == ()


def test_an_endless_chain_keeps_few_records_and_is_stopped(kit):
    poll.enqueue("acme")
    kit.advance(hours=30)
    kit.run()
    assert len(list_records(kit)) <= 9  # of the root, and of the ancestors that a job lists
    app.jobs.cancel_tagged("customer:acme")
    sent.clear()
    kit.advance(hours=3)
    assert sent == []


def test_a_job_costs_the_same_requests_with_and_without_a_tag(kit, monkeypatch):
    def count_requests(count, tags):
        requests.clear()
        run_each.enqueue(count, tags)
        kit.run()
        return requests.total()

    def counted(self, *args, name, send, **options):
        requests[name] += 1
        return send(self, *args, **options)

    requests = Counter()
    for name in ("get", "put", "delete", "txn", "watch"):
        method = partialmethod(counted, name=name, send=getattr(LocalClient, name))
        monkeypatch.setattr(LocalClient, name, method)
    count_requests(1, [])
    for tags in ([], ["acme"]):
        # As in 0.13.0: the enqueue, the claim, the outcome, and the caller's watch.
        assert round((count_requests(25, tags) - count_requests(5, tags)) / 20) == 4


def test_the_stored_forms(kit):
    broken.add("acme")
    parent = welcome.enqueue("acme")
    dead = notify.enqueue("acme")
    kit.run()
    app.jobs.cancel_tagged("customer:acme")
    (record,) = list_records(kit)
    mark = dead.status().kv.value.rpartition(b",")[2]
    request = app.jobs.places.postponed_tag("customer:acme")
    stored = b"\n".join((record.key, record.value, mark, request, b""))
    assert stored.replace(parent.id.encode(), b"ID") == GOLDEN.read_bytes()
