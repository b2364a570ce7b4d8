"""A cancellation by tag reaches the jobs that a fan-out has not enqueued yet."""

import json
from asyncio import Event
from collections import Counter
from pathlib import Path
from unittest.mock import patch

import pytest

from coord.workers import App, Context, Kit
from coord.workers.actions.jobs import JobAction, plan_for_tag
from coord.workers.child import spawned_jobs
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.jobs.operations import fan_out_tags, fan_outs
from coord.workers.jobs.operations.tag_cancellation import TagCancellation

GOLDEN = Path(__file__).parents[3] / "golden" / "fan-out-tags-level-10.json"
app = App(strict=True)
sent = Counter()


@app.job(tags="customer:{customer}")
async def send(customer: str) -> None:
    sent[customer] += 1


@app.job
async def mailing(ctx: Context, customers: list[str]) -> None:
    ctx.spawn(map(send.call, customers * 3))


@pytest.fixture
def kit(monkeypatch):
    sent.clear()
    monkeypatch.setattr(spawned_jobs, "INLINE_JOBS_MAX", 1)
    monkeypatch.setattr(fan_outs, "BATCH_JOBS", 4)
    with Kit(app, start="2026-03-02T00:00:01Z") as kit:
        yield kit


@pytest.fixture
def release(monkeypatch):
    """Delay the steward just before it commits a batch; the result lets it continue."""
    is_released = Event()
    drop_cancelled = fan_out_tags.drop_cancelled

    async def delayed(*args):
        result = await drop_cancelled(*args)
        await is_released.wait()
        return result

    async def set_event():
        is_released.set()

    monkeypatch.setattr(fan_out_tags, "drop_cancelled", delayed)
    return lambda: app.wait(set_event())


@pytest.mark.parametrize("name", ["a", 'Zoë "z"'])
def test_only_the_tagged_jobs_are_dropped(kit, release, name):
    job = mailing.enqueue([name, name + "b"])
    kit.run()
    tag = f"customer:{name}"
    cancellation = TagCancellation.of_tag(app.wait(app.store()).job_space, tag)
    plan = app.wait(plan_for_tag(JobAction("cancel"), cancellation, tag, 0))
    assert (plan.refusal, plan.details["descendants"]) == ("", 3)
    result = app.jobs.cancel_tagged(tag)
    assert (result.descendants, result.spared) == (3, 0)
    release()
    kit.run()
    assert sent == {name + "b": 3}
    assert str(job.descendants()) == "3 of 6 done, 3 cancelled"
    assert not kit.client.get(app.jobs.places.spawned + b"page/", prefix=True).kvs


def test_a_later_fan_out_is_not_affected(kit, release):
    mailing.enqueue(["a"])
    kit.run()
    app.jobs.cancel_tagged("customer:a")
    mailing.enqueue(["a"])
    release()
    kit.run()
    assert sent == {"a": 3}


def test_continuing_the_parent_does_not_bring_them_back(kit, release):
    job = mailing.enqueue(["a", "b"])
    kit.run()
    job.cancel()
    app.jobs.cancel_tagged("customer:a")
    job.continue_descendants()
    release()
    kit.run()
    assert sent == {"b": 3}


def test_the_jobs_of_a_tagged_parent_are_counted_once(kit, release):
    mailing.options(tags=["customer:a"]).enqueue(["a", "b"])
    kit.run()
    assert app.jobs.cancel_tagged("customer:a").descendants == 6


def test_a_run_whose_jobs_are_all_dropped_does_not_fail(kit, release):
    app.schedule("sale", "1 0 * * *", mailing.call(["a"]))
    kit.advance(minutes=1)
    app.jobs.cancel_tagged("customer:a")
    release()
    kit.advance(minutes=1)
    assert not sent
    assert [run.state for run in app.schedules.runs("sale")] == ["done"]


def test_they_are_counted_as_spared_alongside_an_older_worker(kit, release):
    async def is_reached(_, level):
        return level < 10

    mailing.enqueue(["a"])
    kit.run()
    with patch.object(FormatLevel, "is_reached", is_reached):
        result = app.jobs.cancel_tagged("customer:a")
    assert (result.descendants, result.spared) == (0, 3)


def test_the_stored_form_is_stable(kit, release):
    mailing.enqueue(["a"])
    kit.run()
    app.jobs.cancel_tagged("customer:a")
    kv = kit.client.get(app.jobs.places.spawned + b"page/", prefix=True).kvs[-1]
    name = "/".join(kv.key.decode().split("/")[-2:])
    assert {name: kv.value.decode()} == json.loads(GOLDEN.read_text())
