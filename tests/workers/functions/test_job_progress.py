"""A durable function shows the progress of its children."""

import json

import pytest

from coord.errors import ErrorCode, Refused
from coord.testing.local import LocalClient
from coord.workers import App, AsyncFlow, Done, Flow, Kit, NoRetry
from tests.docs.command_lines import CommandLines

pytestmark = pytest.mark.quick
app = App(strict=True)


@app.job
def read_page(page: int) -> None:
    if page == 2:
        raise NoRetry("torn")


def pages(count):
    """Return calls of which one ends each minute."""
    return [read_page.options(delay=f"{page}m").call(page) for page in range(1, count + 1)]


@app.job
def fan_out(flow: Flow, count: int) -> None:
    flow.fan_out(pages(count), concurrency=2)


@app.job
async def fan_out_async(flow: AsyncFlow, count: int) -> None:
    await flow.fan_out(pages(count), concurrency=2)


@app.job
def in_two_groups(flow: Flow, count: int) -> None:
    def one_round(flow, _):
        list(app.results(app.enqueue_many(pages(count)[1:])))
        return Done(None)

    app.enqueue_many(pages(1))
    flow.repeat(one_round, 0)


@app.job
def reports_itself(flow: Flow, count: int) -> None:
    flow.progress(1, 2)
    flow.fan_out(pages(count), concurrency=2)


@app.job
def waits_for_a_signal(flow: Flow, count: int) -> None:
    app.enqueue_many(pages(count))[0].result()
    flow.wait("approved", minutes=10, default=None)


@pytest.mark.parametrize(
    ("parent", "done", "total"),
    [
        (fan_out, 3, 5),
        (fan_out_async, 3, 5),
        (in_two_groups, 3, 5),
        (reports_itself, 1, 2),
        (waits_for_a_signal, 3, 5),
    ],
)
def test_progress_after_three_of_five_children_have_ended(parent, done, total):
    with Kit(app) as kit:
        job_id = parent.enqueue(5).id
        fan_out.enqueue(4)  # its children must not count
        kit.advance(seconds=210)
        assert app.progress(job_id) == {"state": "waiting", "done": done, "total": total}
        kit.advance(minutes=10)
        assert app.progress(job_id) == {"state": "done", "done": 0, "total": 0}


@app.job
def summarises(flow: Flow, count: int) -> tuple[int, int]:
    flow.fan_out(pages(count), concurrency=2)
    during_step = flow.step(read_progress, flow.id)
    flow.wait("approved")
    return during_step


def read_progress(job_id: str) -> tuple[int, int]:
    progress = app.progress(job_id)
    return progress["done"], progress["total"]


def test_progress_stays_complete_in_the_steps_and_waits_after_a_fan_out():
    with Kit(app) as kit:
        handle = summarises.enqueue(3)
        kit.advance(minutes=10)
        assert app.progress(handle.id) == {"state": "waiting", "done": 3, "total": 3}
        handle.signal("approved")
        assert app.progress(handle.id) == {"state": "waiting", "done": 3, "total": 3}
        assert handle.result() == (3, 3)


@pytest.mark.long
def test_the_commands_show_it(monkeypatch):
    with Kit(app) as kit:
        job_id = fan_out.enqueue(5).id
        kit.advance(seconds=210)
        lines = CommandLines("", [f"job show {job_id}", f"job show {job_id} -w json"])
        lines.use_kit(lambda: kit, monkeypatch)
        assert "progress  3 of 5 child jobs have ended" in lines.run("json", job_id)
        assert json.loads(lines.run(job=job_id))["progress"]["done"] == 3
        lines.pending.append(f"job wait {job_id} --progress --wait 1")
        with pytest.raises(AssertionError, match="3/5 child jobs have ended"):  # it times out
            lines.run(job=job_id)


@pytest.mark.long
def test_more_children_cost_no_more_reads(monkeypatch):
    real_txn = LocalClient.txn
    keys_read = {}

    async def counted_txn(*args, **kwargs):
        reply = await real_txn(*args, **kwargs)
        keys_read.setdefault(count, []).extend(len(part.kvs) for part in reply.replies)
        return reply

    for count in (3, 1_100):
        with Kit(app) as kit, monkeypatch.context() as patch:
            job_id = fan_out.enqueue(count).id
            kit.run()
            patch.setattr(LocalClient, "txn", counted_txn)
            assert app.progress(job_id)["total"] == count
    assert keys_read[3] == keys_read[1_100]


def test_a_role_that_may_not_read_groups_still_gets_the_state(monkeypatch):
    async def refuse(*_):
        raise Refused("permission denied", ErrorCode.PERMISSION_DENIED)

    monkeypatch.setattr("coord.workers.jobs.queries.child_progress._count_children", refuse)
    with Kit(app) as kit:
        job_id = fan_out.enqueue(1).id
        kit.run()
        assert app.progress(job_id) == {"state": "waiting", "done": 0, "total": 0}
