"""Declared tags are templates, and the jobs of a tag can be listed and cancelled."""

import random
from contextlib import suppress
from pathlib import Path
from unittest.mock import patch

import pytest

from coord import Misuse
from coord.client import ops
from coord.errors import Refused
from coord.testing.local import LocalCluster, in_loop
from coord.workers import (
    App,
    Context,
    Flow,
    Hooks,
    Job,
    JobStore,
    Kit,
    NoRetry,
    PipelineBuilder,
    State,
    Unique,
)
from coord.workers.functions.call import Call, apply_enqueue_hooks
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.tag_index import BUCKETS_MAX, buckets_of
from coord.workers.jobs.queries import newest
from coord.workers.worker.membership.tag_index_start import mark_tags_indexed

TAG = "customer:{customer}"
GOLDEN = Path(__file__).parents[2] / "golden/tag-index-9.txt"
app = App()
ran: list[str] = []


@app.job(tags=[TAG, "plain"])
def parse(customer: str, fails: bool = False) -> None:
    if fails:
        raise NoRetry("corrupt")


@app.job(queue="untagged")
def send(ctx: Context, customer: str, depth: int = 0) -> None:
    ran.append(customer)
    if depth:
        ctx.spawn(send.options(delay="1h").call(customer))


@app.job(tags=TAG)
def announce(ctx: Context, customer: str) -> None:
    ctx.spawn(send.options(delay="1h").call(customer, 1))


@app.job(tags=TAG, queue="sync")
def sync(flow: Flow, customer: str) -> None:
    calls = [job.options(delay="1h").call(customer) for job in (send, parse)]
    flow.fan_out(calls, concurrency=2)


@app.job(tags=TAG, unique=Unique(key="all", policy="debounce"), delay="1m")
def refresh(customer: str) -> None: ...


@app.job(tags=TAG, result_ttl=0)
def forgotten(customer: str) -> None: ...


@app.job
def spawn_all(ctx: Context, customer: str, count: int) -> None:
    ctx.spawn(refresh.call(customer))
    for _ in range(count):
        ctx.spawn(parse.call(customer))


@app.job
def list_customers() -> list[str]:
    return ["acme", "{odd}"]


@app.job(tags="{region}/{customer}")
def bill(customer: str, region: str) -> None: ...


def listed(tag: str) -> list[JobId]:
    return [status.id for status in app.jobs.every(tag=tag)]


def test_declared_tags_are_filled_in_and_those_of_a_call_are_literal() -> None:
    with Kit(app):
        assert parse.enqueue("a/{b}").status().tags == ("customer:a/{b}", "plain")
        assert parse.options(priority=9).enqueue("acme").status().tags[0] == "customer:acme"
        untagged = parse.options(tags=[])
        assert untagged.options(tags=["{user}"]).enqueue("acme").status().tags == ("{user}",)
        with pytest.raises(Misuse, match="non-empty"):
            app.jobs.cancel_tagged("")


def test_stages_and_schedules_fill_in_tags() -> None:
    builder = PipelineBuilder("bills")
    builder.stage(bill)(builder.stage(list_customers)().each(), region="{eu}")
    with Kit(app) as kit:
        app.pipelines.start(builder.build())
        app.schedule("nightly", "0 2 * * *", parse.call("before"))
        app.schedules.edit("nightly", args={"customer": "after"})
        kit.advance(days=1)
        counts = [len(listed(tag)) for tag in ("{eu}/acme", "{eu}/{odd}", "customer:after")]
        assert counts == [1, 1, 1]
        assert listed("schedule:nightly") == listed("customer:after")


def test_cancelling_a_tag_stops_what_its_jobs_have_started() -> None:
    ran.clear()
    with Kit(app) as kit:
        for customer in ("acme", "acme2"):
            announce.enqueue(customer)
            sync.enqueue(customer)
            parse.enqueue(customer)
        kit.run()
        delayed = parse.options(delay="1h").enqueue("acme")
        states = app.jobs.cancel_tagged("customer:acme", "deleted")
        kit.advance(hours=3)
        assert states[delayed.id] is State.CANCELLED
        assert len(states) == 4  # also `announce`, `sync` and its tagged child
        assert ran == ["acme2"] * 3
        assert not app.jobs.cancel_tagged("customer:acme")


def test_a_hook_that_builds_its_own_call_keeps_the_templates() -> None:
    class Rebuilding(Hooks):
        def before_enqueue(self, call):
            return Call(call.name, call.args, call.options)

    call = apply_enqueue_hooks(parse.call("acme"), [Rebuilding()])
    assert call.new_job(0).job.tags == ("customer:acme", "plain")


@pytest.mark.parametrize("seed", range(3))
def test_the_index_lists_exactly_the_stored_jobs(seed: int) -> None:
    draw = random.Random(seed)
    customers = ("a", "b", "c")

    async def read_index() -> set[bytes]:
        store = await app.store()
        reply = await store.client.get(store.places.queues, prefix=True)
        return {kv.key for kv in reply.kvs if b"/@tag/" in kv.key}

    def check() -> list[JobId]:
        statuses = [*app.jobs.every(queue, state) for queue in app.jobs.queues() for state in State]
        assert app.wait(read_index()) == {
            app.jobs.places.queue(status.id.queue).tags + bucket + status.id.item.encode()
            for status in statuses
            for bucket in buckets_of(status.tags)
        }
        return [status.id for status in statuses]

    def act() -> None:
        customer = draw.choice(customers)
        job_id = draw.choice(check() or [parse.enqueue(customer).id])
        actions = [
            lambda: parse.enqueue(customer, draw.random() < 0.5),
            lambda: parse.options(delay="1h", expires_after="2h").enqueue(customer),
            lambda: refresh.options(priority=draw.choice((4, 5))).enqueue(customer),
            lambda: app.enqueue_many(forgotten.call(name) for name in customers * 3),
            lambda: spawn_all.enqueue(customer, 8),
            lambda: app.jobs.cancel(job_id),
            lambda: app.jobs.move(job_id, queue="other"),
            lambda: app.jobs.replay(job_id),
            lambda: app.jobs.delete(job_id),
            lambda: app.jobs.cancel_tagged(f"customer:{customer}"),
            kit.run,
        ]
        with suppress(Refused):  # not in this state
            draw.choice(actions)()

    with Kit(app) as kit:
        kit.run()  # the first worker starts the index
        for _ in range(40):
            act()
        kit.advance(days=2)
        check()


async def enqueue(store: JobStore, count: int, *tags: str) -> list[JobId]:
    return await store.enqueue_many([NewJob("q", Job("work", tags=tags))] * count)


@in_loop
async def test_a_lookup_reads_only_the_matches_and_older_jobs(cluster: LocalCluster) -> None:
    store = JobStore(cluster.client())
    index = store.places.queue("q").tags
    older = await enqueue(store, 2, "acme")
    await store.client.txn(success=[ops.delete(index, prefix=True)])  # as 0.12.0 enqueues
    await mark_tags_indexed(store.client, store.places)
    await enqueue(store, 3_000, "other")
    newer = await enqueue(store, 600, "acme")
    many = await enqueue(store, 1, "acme", *map(str, range(BUCKETS_MAX)))
    await enqueue(store, 1, *map(str, range(BUCKETS_MAX + 1)))
    with patch.object(newest, "found_at", wraps=newest.found_at) as scanned:
        found = [status.id async for status in store.every(tag="acme")]
    assert found == [*older, *newer, *many][::-1]
    assert scanned.call_count == len(older)


@in_loop
async def test_the_stored_form_of_the_index(cluster: LocalCluster) -> None:
    store = JobStore(cluster.client())
    await mark_tags_indexed(store.client, store.places)
    await enqueue(store, 1, "customer:acme", "schedule:nightly")
    await enqueue(store, 1, *map(str, range(BUCKETS_MAX + 1)))
    keys = [kv.key.decode() for kv in (await store.client.get(b"coord/", prefix=True)).kvs]
    assert [key for key in keys if "tag" in key] == GOLDEN.read_text().split()
