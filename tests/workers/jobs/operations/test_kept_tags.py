"""Continuing a mailing does not bring back the jobs of a cancelled tag."""

import json
from collections import Counter
from pathlib import Path

import pytest

from coord.workers import App, Context, Kit, Unique
from coord.workers.actions.jobs import JobAction, plan_for_tag
from coord.workers.child import spawned_jobs
from coord.workers.jobs.job import JobId
from coord.workers.jobs.operations.tag_cancellation import TagCancellation
from coord.workers.steward import family_stops

GOLDEN = Path(__file__).parents[3] / "golden" / "exclusions-level-10.json"
app = App(strict=True)
sent = Counter()


@app.job(delay="1h")
async def send(customer: str) -> None:
    sent[customer] += 1


@app.job(tags="customer:{customer}")
async def prepare(ctx: Context, customer: str, key: str) -> None:
    job = send.options(unique=Unique(key=key, policy="keep")) if key else send
    ctx.spawn([job.call(customer)])


@app.job
async def mailing(ctx: Context, is_nested: bool, key: str = "", result_ttl: str = "1d") -> None:
    for customer in "ab":
        if is_nested:
            ctx.spawn([prepare.options(result_ttl=result_ttl).call(customer, key)])
        else:
            job = send.options(tags=[f"customer:{customer}"], result_ttl=result_ttl)
            ctx.spawn([job.call(customer)])


@app.job(tags="customer:a")
async def refresh(ctx: Context, policy: str) -> None:
    ctx.spawn([send.options(unique=Unique(key="{customer}", policy=policy)).call("a")])


@pytest.fixture
def kit():
    sent.clear()
    with Kit(app) as kit:
        yield kit


@pytest.mark.parametrize("result_ttl", ["0s", "1d"])
@pytest.mark.parametrize("is_nested", [False, True])
def test_a_continued_mailing_omits_the_cancelled_customer(kit, is_nested, result_ttl):
    job = mailing.enqueue(is_nested, result_ttl=result_ttl)
    kit.run()
    job.cancel()
    kit.run()
    cancellation = TagCancellation.of_tag(app.wait(app.store()).job_space, "customer:a")
    plan = app.wait(plan_for_tag(JobAction("cancel"), cancellation, "customer:a", 0))
    counts = [app.jobs.cancel_tagged("customer:a").descendants for _ in range(2)]
    job.continue_descendants()
    kit.advance(hours=2)
    assert sent == {"b": 1}
    assert (plan.refusal, plan.details["descendants"], counts) == ("", 1, [1, 0])
    assert job.descendants().cancelled == 1


@pytest.mark.parametrize("inline_jobs_max", [0, 900])
def test_it_omits_the_descendants_that_the_tag_has_stopped(kit, monkeypatch, inline_jobs_max):
    monkeypatch.setattr(spawned_jobs, "INLINE_JOBS_MAX", inline_jobs_max)
    job = mailing.enqueue(True)
    kit.run()
    app.jobs.cancel_tagged("customer:a")
    job.cancel()
    kit.run()
    job.continue_descendants()
    kit.advance(hours=2)
    assert sent == {"b": 1}


def test_it_omits_a_keyed_job_that_only_that_customer_has_asked_for(kit):
    job = mailing.enqueue(True, key="{customer}")
    kit.run()
    job.cancel()
    kit.run()
    assert app.jobs.cancel_tagged("customer:a").descendants == 1
    job.continue_descendants()
    kit.advance(hours=2)
    assert sent == {"b": 1}


def test_it_omits_the_descendants_that_the_steward_has_not_cancelled_yet(kit, monkeypatch):
    cancel = family_stops._cancel

    async def skip_first_customer(tenure, stops, status):
        if "b" in status.job.args.values():
            await cancel(tenure, stops, status)

    monkeypatch.setattr(family_stops, "_cancel", skip_first_customer)
    job = mailing.enqueue(True)
    kit.run()
    job.cancel()
    kit.run()
    app.jobs.cancel_tagged("customer:a")
    job.continue_descendants()
    kit.advance(hours=2)
    assert sent == {"b": 1}


def test_a_job_that_another_customer_has_asked_for_returns(kit):
    job = mailing.enqueue(True, key="shared")
    kit.run()
    job.cancel()
    kit.run()
    app.jobs.cancel_tagged("customer:a")
    job.continue_descendants()
    kit.advance(hours=2)
    assert sent.total() == 1


def test_the_stored_form_is_stable(kit):
    job = mailing.enqueue(True, key="shared")
    kit.run()
    job.cancel()
    kit.run()
    app.jobs.cancel_tagged("customer:a")
    prefix = app.jobs.places.spawned + f"job/={job.id}/0/".encode()
    stored = {
        kind: [
            [JobId.parse(kv.key.rpartition(b"/")[2].decode()).queue, kv.value.decode()]
            for kv in kit.client.get(prefix + f"{kind}/".encode(), prefix=True).kvs
        ]
        for kind in ("excluded", "shared")
    }
    assert stored == json.loads(GOLDEN.read_text())


def test_continuing_a_tagged_root_brings_its_descendants_back(kit):
    job = mailing.options(tags=["customer:a"]).enqueue(True)
    kit.run()
    app.jobs.cancel_tagged("customer:a")
    kit.run()
    job.continue_descendants()
    kit.advance(hours=2)
    assert sent == {"a": 1, "b": 1}


@pytest.mark.parametrize("policy", ["replace", "debounce"])
def test_a_job_that_later_calls_replace_is_counted_as_spared(kit, caplog, policy):
    refresh.enqueue(policy)
    kit.run()
    job = refresh.enqueue(policy)
    kit.run()
    job.cancel()
    assert "has spared 1 of its descendants" in caplog.text
    assert app.jobs.cancel_tagged("customer:a").spared == 1
    kit.advance(hours=3)
    assert sent == {"a": 1}
    assert str(job.descendants()) == "1 of 1 done"
