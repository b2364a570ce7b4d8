"""A stop reaches the jobs that a keyed job has started, or counts them as spared."""

import json
from asyncio import Event
from collections import Counter
from pathlib import Path
from unittest.mock import patch

import pytest

from coord.workers import App, AsyncFlow, Context, Kit, State, Unique
from coord.workers.child import spawned_jobs
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.steward import family_stops

GOLDEN = Path(__file__).parents[3] / "golden" / "shared-ancestors-level-10.json"
app = App(strict=True)
sent = Counter()
ids = {}
each_size = pytest.mark.parametrize("inline_jobs", [900, 3], indirect=True)


@pytest.fixture
def kit():
    sent.clear()
    ids.clear()
    with Kit(app) as kit:
        yield kit


@pytest.fixture
def inline_jobs(request, monkeypatch):
    monkeypatch.setattr(spawned_jobs, "INLINE_JOBS_MAX", request.param)


@app.job(delay="1h")
async def send(to: int) -> None:
    sent[to] += 1


@app.job
async def relay(ctx: Context, depth: int) -> None:
    ctx.spawn([relay.call(depth - 1)] if depth else map(send.call, range(3)))


@app.job(unique=Unique(key="all", policy="keep"), delay="1m")
async def segment(ctx: Context, how: str = "", depth: int = 0) -> None:
    ids["segment"] = ctx.id
    if how == "fails once" and ctx.attempt == 1:
        raise OSError
    if how == "window, stopped while running":
        await (await app.handle_async(ids["mailing"])).cancel()
    if how == "joined while running":
        await segment.enqueue_async()
    ctx.spawn([relay.call(depth)] if depth else map(send.call, range(3)))


@app.job(unique=Unique(key="all", policy="keep"), delay="1m")
async def waiting_segment(flow: AsyncFlow) -> None:
    for handle in [await send.enqueue_async(to) for to in range(3)]:
        await handle.result()


@app.job(tags="acme")
async def mailing(ctx: Context, how: str = "", depth: int = 0) -> None:
    ids["mailing"] = ctx.id
    keyed = segment
    if how.startswith("window"):
        keyed = segment.options(unique=Unique(key="all", policy="keep", window="1d"))
    elif how == "tagged":
        keyed = segment.options(tags=["acme"])
    ctx.spawn(waiting_segment.call() if how == "durable" else keyed.call(how, depth))


@app.job(tags="acme", unique=Unique(key="all", policy="keep"))
async def repeat(ctx: Context, count: int) -> None:
    ctx.spawn([repeat.call(count - 1)] if count else map(send.call, range(3)))


@app.job
async def campaign(ctx: Context, depth: int = 0) -> None:
    ctx.spawn(mailing.call("", depth))


@app.job(tags="acme")
async def order(flow: AsyncFlow) -> None:
    await (await segment.enqueue_async()).result()
    await flow.sleep("1d")


@each_size
@pytest.mark.parametrize("how", ["", "fails once"])
def test_they_stop_and_continue_if_nobody_has_joined_it(kit, inline_jobs, how, caplog):
    job = mailing.enqueue(how)
    kit.advance(minutes=10)
    job.cancel()
    kit.advance(hours=2)
    assert not sent
    assert "spared" not in caplog.text
    assert str(job.descendants()) == "1 of 4 done, 3 stopped"
    job.continue_descendants()
    kit.advance(hours=2)
    assert sent == Counter(range(3))


@each_size
def test_they_stop_if_it_succeeds_although_it_was_stopped(kit, inline_jobs, monkeypatch):
    async def hang(*_):
        await Event().wait()

    monkeypatch.setattr(family_stops, "_sweep", hang)  # so that nobody asks it to end
    job = mailing.enqueue("window, stopped while running")
    kit.advance(hours=2)
    assert str(job.descendants()) == "1 of 4 done, 3 stopped"
    job.continue_descendants()
    kit.advance(hours=2)
    assert sent == Counter(range(3))


def test_a_chain_with_one_key_stops(kit):
    job = repeat.enqueue(3)
    kit.run()
    job.cancel()
    kit.advance(hours=2)
    assert not sent


@pytest.mark.parametrize("is_joined", [False, True])
def test_the_same_holds_for_the_child_of_a_function(kit, is_joined):
    order.enqueue()
    kit.run()
    if is_joined:
        segment.enqueue()
    kit.advance(minutes=10)
    result = app.jobs.cancel_tagged("acme")
    kit.advance(hours=2)
    assert (result.descendants, result.spared) == ((0, 3) if is_joined else (3, 0))
    assert sent.total() == result.spared


@each_size
@pytest.mark.parametrize("how", ["joined", "joined while running", "window"])
def test_they_are_spared_and_counted_if_others_may_need_them(kit, inline_jobs, how, caplog):
    job = mailing.enqueue(how)
    kit.run()
    if how == "joined":
        segment.enqueue()
    kit.advance(minutes=10)
    job.cancel()
    assert "has spared 3 of its descendants" in caplog.text
    result = app.jobs.cancel_tagged("acme")
    assert (result.descendants, result.spared) == (0, 3)
    kit.advance(hours=2)
    assert sent == Counter(range(3))


@pytest.mark.parametrize("is_joined", [False, True])
def test_a_keyed_function_keeps_its_children_only_if_it_is_spared(kit, is_joined):
    mailing.enqueue("durable")
    kit.advance(minutes=10)
    if is_joined:
        waiting_segment.enqueue()
    result = app.jobs.cancel_tagged("acme")
    kit.advance(hours=2)
    assert (result.descendants, result.spared) == ((0, 4) if is_joined else (4, 0))
    assert sent.total() == 3 * is_joined


def test_a_tag_on_the_joined_job_itself_stops_them(kit):
    mailing.enqueue("tagged")
    kit.run()
    segment.enqueue()
    kit.advance(minutes=10)
    result = app.jobs.cancel_tagged("acme")
    kit.advance(hours=2)
    assert (result.descendants, result.spared, sent.total()) == (3, 0, 0)


@pytest.mark.parametrize("depth", [0, 5, 6, 12])
@pytest.mark.parametrize("cancelled", ["mailing", "segment"])
def test_only_the_joined_job_stops_them_at_any_depth(kit, depth, cancelled):
    campaign.enqueue(depth)
    kit.run()
    segment.enqueue()
    kit.advance(minutes=10)
    app.handle(ids[cancelled]).cancel()
    kit.advance(hours=2)
    assert sent.total() == (3 if cancelled == "mailing" else 0)


def test_an_older_worker_gets_no_mark(kit):
    async def is_reached(_, level):
        return level < 10

    with patch.object(FormatLevel, "is_reached", is_reached):
        order.enqueue()
        kit.advance(minutes=10)
    assert {
        job.job._lineage.ancestors for job in kit.jobs(state=State.LATER) if job.name == "send"
    } == {()}


def test_the_stored_form_is_stable(kit):
    job = mailing.enqueue("window")
    kit.advance(minutes=10)
    stored = json.loads(kit.jobs(state=State.LATER)[0].kv.value)
    golden = json.loads(GOLDEN.read_text().replace("ROOT", job.id).replace("KEYED", ids["segment"]))
    assert {"family": stored["_spawned_in"], "ancestors": stored["_lineage"][0]} == golden
