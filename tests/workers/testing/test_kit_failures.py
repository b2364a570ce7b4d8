"""Both kits show the errors of jobs, and wait and run eagerly in the same way."""

import asyncio
import traceback

import pytest

from coord.testing.local import in_loop
from coord.workers import (
    App,
    AsyncFlow,
    AsyncKit,
    Encryption,
    Flow,
    JobFailed,
    Kit,
    Pipeline,
    RunState,
    Stage,
    State,
    Stuck,
    UnnoticedFailure,
    listed,
)

app = App()


def look_up(item: str) -> int:
    return {"coffee": 3}[item]


@app.job
def invoice(item: str) -> int:
    return look_up(item)


@app.job
def order(flow: Flow, item: str) -> int:
    return flow.step(look_up, item)


@app.job
def misspelt(flow: Flow) -> int:
    return int(lookup("tea"))  # type: ignore[name-defined]  # noqa: F821


@app.job
def twice(item: str) -> int:
    return 2 * invoice.enqueue(item).result()


@app.job
async def staged(flow: AsyncFlow) -> None:
    flow.set_state("stage", "packed")
    await flow.wait("go", str)


def shown(error):
    return "".join(traceback.format_exception(error))


@pytest.mark.parametrize("job", [invoice, order])
def test_a_result_that_waits_for_a_retry_names_the_error(job):
    with Kit(app, check_failures=True), pytest.raises(Stuck, match="KeyError: 'tea'") as raised:
        job.enqueue("tea").result()
    assert "in look_up" in shown(raised.value)
    assert "kit_calls" not in raised.value.__notes__[0]


def test_an_encrypted_error_is_shown_to_the_test():
    secret = App(strict=True, codecs=[Encryption({1: b"k" * 32})])
    job = secret.job(invoice)
    with Kit(secret), pytest.raises(Stuck, match="KeyError: 'tea'"):
        job.enqueue("tea").result()


@pytest.mark.parametrize(
    ("call", "error"),
    [
        (invoice.call("tea"), "KeyError"),
        (invoice.options(max_attempts=1).call("tea"), "KeyError"),
        (invoice.options(max_attempts=1, result_ttl=0).call("tea"), "KeyError"),
        (order.call("tea"), "KeyError"),
        (misspelt.call(), "NameError"),
    ],
)
def test_a_failure_that_the_test_has_not_looked_at_is_reported(call, error, caplog):
    def forgetful(**settings):
        with Kit(app, check_flows=False, **settings) as kit:
            app.enqueue(call).status()  # too early to count
            kit.run()

    forgetful(check_failures=False)
    assert error in "".join(each.message for each in caplog.records if each.name == "coord.kit")
    with pytest.raises(UnnoticedFailure, match=error):
        forgetful(check_failures=True)


@pytest.mark.parametrize(
    "look",
    [
        lambda kit, handle: handle.status(),
        lambda kit, handle: handle.wait(),
        lambda kit, handle: (kit.run(), handle.status()),
        lambda kit, handle: (kit.run(), kit.jobs()),
        lambda kit, handle: list(app.results([handle])),
    ],
)
def test_any_read_of_a_failed_job_marks_the_failure_as_noticed(look):
    with Kit(app, check_failures=True) as kit:
        look(kit, invoice.options(max_attempts=1).enqueue("tea"))


def test_errors_that_were_asked_for_or_overcome_are_not_reported(monkeypatch):
    with Kit(app, check_failures=True) as kit:
        invoice.enqueue("tea")
        kit.run()
        monkeypatch.setitem(globals(), "look_up", len)
        kit.advance(seconds=1)
        kit.fail_next("invoice", ConnectionError())
        invoice.enqueue("coffee")
        kit.run()


def test_an_eager_kit_runs_jobs_as_they_are_enqueued():
    with Kit(app, eager=True) as kit:
        assert twice.enqueue("coffee").status().state is State.DONE
        app.enqueue_many([invoice.call("coffee"), invoice.options(delay=5).call("coffee")])
        assert (kit.counts()[State.DONE], kit.counts()[State.LATER]) == (3, 1)


@pytest.mark.parametrize("eager", [False, True])
def test_the_blocking_kit_also_serves_another_event_loop(eager):
    async def view():
        handles = await asyncio.gather(*(twice.enqueue_async("coffee") for _ in range(2)))
        return (await handles[0].status()).state, await handles[1].result()

    with Kit(app, eager=eager):
        assert asyncio.run(view()) == (State.DONE if eager else State.READY, 6)


@in_loop
async def test_every_wait_of_the_async_kit_runs_what_is_ready():
    async with AsyncKit(app, check_failures=True) as kit:
        assert await (await twice.enqueue_async("coffee")).result() == 6
        handles = await app.enqueue_many_async([invoice.call("coffee")] * 2)
        assert [each.result() async for each in app.results_async(handles)] == [3, 3]
        assert await (await staged.enqueue_async()).wait_for_state("stage") == "packed"
        stage = Stage("only", listed(invoice.call("coffee")))
        run = await kit.pipelines.wait(await kit.pipelines.start(Pipeline("p", (stage,))))
        assert run.state is RunState.DONE
        with pytest.raises(JobFailed, match="KeyError"):
            await (await invoice.options(max_attempts=1).enqueue_async("tea")).result()
        with pytest.raises(Stuck, match="KeyError"):
            await (await invoice.enqueue_async("tea")).result()


@in_loop
async def test_a_task_may_wait_while_the_test_lets_time_pass():
    async with AsyncKit(app, eager=True) as kit:
        handle = await invoice.options(delay=60).enqueue_async("coffee")
        waits = asyncio.gather(handle.result(), handle.result())
        for _ in range(2):
            await kit.advance(seconds=30)
        assert await waits == [3, 3]
        assert (await (await invoice.enqueue_async("coffee")).status()).state is State.DONE


@in_loop
async def test_two_tasks_that_wait_in_vain_both_end():
    async with AsyncKit(app, patience=0.05):
        handle = await invoice.options(delay=60).enqueue_async("coffee")
        ends = await asyncio.gather(handle.result(), handle.result(), return_exceptions=True)
        assert [type(each) for each in ends] == [Stuck, Stuck]


@in_loop
async def test_the_async_kit_reports_unnoticed_failures():
    with pytest.raises(UnnoticedFailure, match="KeyError"):
        async with AsyncKit(app, eager=True, check_failures=True):
            await invoice.enqueue_async("tea")


def test_reads_by_the_steward_do_not_mark_a_failure_as_noticed():
    def forgetful():
        with Kit(app, check_failures=True) as kit:
            invoice.enqueue("tea")
            kit.run()
            app.jobs.pause("default")
            kit.advance(seconds=1)  # makes the retry ready

    with pytest.raises(UnnoticedFailure, match="KeyError"):
        forgetful()
