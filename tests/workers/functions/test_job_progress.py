"""A durable function shows the progress of its children."""

import json

import pytest

from coord.errors import ErrorCode, Refused
from coord.testing.local import LocalClient
from coord.workers import App, AsyncFlow, Done, Flow, Kit, NoRetry
from coord.workers.steward import families
from tests.docs.command_lines import CommandLines

app = App(strict=True)


@app.job
def read_page(page: int) -> None:
    if page == 2:
        raise NoRetry("torn")


def summarize(job_id):
    progress = app.progress(job_id)
    return progress["state"], progress["done"], progress["total"]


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
        (fan_out, 2, 5),
        (fan_out_async, 2, 5),
        (in_two_groups, 2, 5),
        (reports_itself, 1, 2),
        (waits_for_a_signal, 2, 5),
    ],
)
def test_progress_after_three_of_five_children_have_ended(parent, done, total):
    with Kit(app) as kit:
        job_id = parent.enqueue(5).id
        fan_out.enqueue(4)  # its children must not count
        kit.advance(seconds=210)
        assert summarize(job_id) == ("waiting", done, total)
        counts = app.progress(job_id)["descendants"]
        assert (counts["done"], counts["failed"], counts["waiting"]) == (2, 1, 2)
        kit.advance(minutes=10)
        assert summarize(job_id) == ("done", 4, 5)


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
        assert summarize(handle.id) == ("waiting", 2, 3)
        handle.signal("approved")
        assert summarize(handle.id) == ("waiting", 2, 3)
        assert handle.result() == (2, 3)


def test_the_commands_show_it(monkeypatch):
    with Kit(app) as kit:
        job_id = fan_out.enqueue(5).id
        kit.advance(seconds=210)
        lines = CommandLines("", [f"job show {job_id}", f"job show {job_id} -w json"])
        lines.use_kit(lambda: kit, monkeypatch)
        assert "2 of 5 done, 2 waiting, 1 failed" in lines.run("json", job_id)
        assert json.loads(lines.run(job=job_id))["progress"]["done"] == 2
        lines.pending.append(f"job wait {job_id} --progress --wait 1")
        with pytest.raises(AssertionError, match="2/5 jobs done"):  # it times out
            lines.run(job=job_id)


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
    assert len(keys_read[3]) == len(keys_read[1_100])
    assert max(keys_read[1_100]) <= families.MERGED_RECORDS


def test_a_role_that_may_not_read_groups_still_gets_the_state(monkeypatch):
    async def refuse(*_, **__):
        raise Refused("permission denied", ErrorCode.PERMISSION_DENIED)

    monkeypatch.setattr("coord.workers.jobs.queries.descendants.count_family", refuse)
    with Kit(app) as kit:
        job_id = fan_out.enqueue(1).id
        kit.run()
        assert app.progress(job_id) == {"state": "waiting", "done": 0, "total": 0}
