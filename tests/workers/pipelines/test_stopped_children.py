"""A pipeline that stops a durable function stops its children too, and a retry continues them."""

import asyncio
import json
from contextlib import suppress
from pathlib import Path
from unittest.mock import patch

import pytest

from coord.workers import App, Context, Flow, Kit, Limit, Pipeline, PipelineStore, Stage, Unique
from coord.workers.flows import stopped_children
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.pipelines import JobTemplate

GOLDEN = Path(__file__).parents[2] / "golden" / "stopped-children-level-10.json"
app = App(strict=True)
app.declare_limit("warehouse", Limit(rate=1, period="25m"))
log = []
ids = {}


@pytest.fixture
def kit():
    log.clear()
    ids.clear()
    with Kit(app, check_failures=False) as kit:
        yield kit


@app.job(name="load", limits="warehouse")
async def load(ctx: Context, part: int) -> int:
    log.append(part)
    return part


@app.job(name="stopping")
async def stopping(ctx: Context) -> str:
    if "stopped" in ids:
        return "complete"
    ids["stopped"] = ctx.id
    with suppress(asyncio.CancelledError):
        await PipelineStore((await app.store()).job_space).cancel(ids["pipeline"])
        await asyncio.Event().wait()
    return "partial" if ctx.cancelled else "not cancelled"


def prepare() -> None:
    ids[len(ids)] = "step"


@app.job(name="export")
def export(flow: Flow, style: str) -> None:
    if style == "nested":
        flow.undo(log.append, "undone")
        export.enqueue("recorded").result()
    elif style == "running":
        flow.step(log.append, stopping.enqueue().result())
    elif style == "delayed":
        load.options(delay="9h").enqueue(0).result()
    elif style == "shared":
        load.options(delay="2h", unique=Unique(policy="keep")).enqueue(0).result()
    else:
        flow.step(prepare)
        for result in flow.fan_out(map(load.call, range(5)), concurrency=2):
            result.result()


def start(style):
    stage = Stage("export", (JobTemplate("export", {"style": style}),))
    ids["pipeline"] = app.pipelines.start(Pipeline("nightly", (stage,), timeout="1h"))
    return ids["pipeline"]


def state_of(pipeline):
    return app.pipelines.status(pipeline).state.value


@pytest.mark.parametrize("style", ["recorded", "nested"])
@pytest.mark.parametrize("is_cancelled", [False, True])
def test_children_stop_with_the_pipeline_and_continue_at_its_retry(kit, style, is_cancelled):
    pipeline = start(style)
    if is_cancelled:
        kit.advance(minutes=55)
        app.pipelines.cancel(pipeline)
    kit.advance(hours=5)
    assert (log, state_of(pipeline)) == ([0, 1, 2], "cancelled" if is_cancelled else "failed")
    app.pipelines.retry(pipeline)
    kit.advance(hours=1)
    assert (log, state_of(pipeline)) == ([0, 1, 2, 3, 4], "done")
    assert [*ids.values()].count("step") == 1


def test_a_running_child_that_returns_early_runs_again(kit):
    pipeline = start("running")
    kit.advance(minutes=1)
    assert state_of(pipeline) == "cancelled"
    app.pipelines.retry(pipeline)
    kit.advance(minutes=1)
    assert (log, state_of(pipeline)) == (["complete"], "done")


def test_a_retry_waits_for_a_child_that_is_still_stopping(kit):
    pipeline = start("delayed")
    kit.run()
    (child,) = (job.id for job in kit.jobs() if job.name == "load")
    request = app.jobs.places.cancel(child)
    with patch.object(stopped_children, "LEVEL", 99):  # the child stays unfinished
        kit.advance(hours=2)
    kit.client.put(request, "its pipeline was stopped: timeout")
    app.pipelines.retry(pipeline)
    kit.advance(seconds=5)
    (parent,) = (job for job in kit.jobs() if job.name == "export")
    assert parent.job is None
    kit.client.delete(request)
    kit.advance(seconds=5)
    assert app.handle(parent.id).status().job is not None


def test_a_retry_keeps_the_delay_of_a_child(kit):
    pipeline = start("delayed")
    kit.advance(hours=8.5)
    app.pipelines.retry(pipeline)
    kit.advance(minutes=20)
    assert not log
    kit.advance(minutes=20)
    assert (log, state_of(pipeline)) == ([0], "done")


def test_the_stored_form_is_stable(kit):
    async def leave_request(*_):
        pass

    places = app.jobs.places
    pipeline = start("delayed")
    with patch.object(stopped_children, "_answer", leave_request):
        kit.advance(hours=2)
    (request,) = kit.client.get(places.cancels, prefix=True).kvs
    kit.client.put(request.key, request.value)
    kit.run()
    ids_by_name = {job.name: job.id for job in kit.jobs()}
    children = FlowKeys(places, ids_by_name["export"]).children
    keys = (kv.key for kv in kit.client.get(children, prefix=True).kvs)
    stored = {
        "request": {request.key.decode(): request.value.decode()},
        "entries of the child": [b"/".join(key.split(b"/")[-2:]).decode() for key in keys],
    }
    golden = GOLDEN.read_text().replace("PIPELINE", pipeline).replace("CHILD", ids_by_name["load"])
    assert stored == json.loads(golden.replace("PARENT", ids_by_name["export"]))


def test_a_child_that_others_can_share_continues(kit):
    start("shared")
    kit.advance(hours=3)
    assert log == [0]


def test_deleting_the_pipeline_deletes_the_journals_of_stopped_children(kit):
    pipeline = start("nested")
    kit.advance(hours=2)
    app.pipelines.remove(pipeline)
    kit.run()
    places = app.jobs.places
    for prefix in (places.flows, places.histories, places.cancels):
        assert not kit.client.get(prefix, prefix=True).kvs
