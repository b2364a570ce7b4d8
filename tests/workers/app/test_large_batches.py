"""`enqueue_many` keeps the arguments of a large batch in a file, without other effects."""

import datetime
import errno
import tempfile
import tracemalloc
import zoneinfo
from contextlib import nullcontext

import attrs
import pytest

from coord.workers import App, BadArguments, Hooks, Kit, Unique
from coord.workers.functions.call import spool_calls
from coord.workers.jobs.calls import spool
from coord.workers.jobs.operations import bulk_enqueue

app = App()


@app.job
def echo(value: object) -> object:
    return value


@app.job(unique=Unique(key="{number}"))
def double(number: int) -> int:
    return 2 * number


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr(spool, "MEMORY_BYTES", 3000)
    monkeypatch.setattr(spool, "PAGE_ITEMS", 4)
    monkeypatch.setattr(bulk_enqueue, "TXN_OPS_MAX", 10)


def test_memory_does_not_grow_with_the_arguments():
    async def consume(jobs):
        assert sum(len(new_job.job.args["value"]) for new_job in jobs) == 20_000_000
        raise InterruptedError

    with Kit(app), pytest.MonkeyPatch.context() as patch:
        patch.setattr(bulk_enqueue, "enqueue_many", lambda _, jobs: consume(jobs))
        patch.setattr("coord.workers.app.producer.PAGE_ITEMS", 4)
        echo.enqueue(0)
        tracemalloc.start()
        try:
            with pytest.raises(InterruptedError):
                app.enqueue_many(echo.call(f"{number:50000}") for number in range(400))
            _, peak_bytes = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert peak_bytes < 5_000_000


def test_handles_belong_to_their_calls():
    with Kit(app) as kit:
        handles = app.enqueue_many(
            double.call(number) if number % 3 else echo.call(2 * number) for number in range(70)
        )
        kit.run()
        assert [handle.result() for handle in handles] == list(range(0, 140, 2))


NOON = datetime.datetime(2030, 1, 1, 12, tzinfo=zoneinfo.ZoneInfo("Europe/Berlin"))


@pytest.mark.parametrize(
    "value",
    [1.0, True, 2**70, float("nan"), b"\xff", "\ud800", {1: 2}, (1, 2), {3}, NOON],
    ids=ascii,
)
def test_arguments_return_unchanged(value):
    calls = [attrs.evolve(echo.call(0), args={"value": value, "n": n}) for n in range(30)]
    spooled = spool_calls(iter(calls))
    assert list(map(repr, spooled)) == list(map(repr, calls))
    assert (spooled[-9], spooled[3:20:5]) == (calls[-9], calls[3:20:5])


def test_an_invalid_call_at_the_end_enqueues_nothing():
    without_key = attrs.evolve(double.call(0), args={})
    with Kit(app):
        with pytest.raises(BadArguments):
            app.enqueue_many(double.call(number) for number in [*range(60), "x"])
        with pytest.raises(BadArguments):
            app.enqueue_many(iter([*map(double.call, range(60)), without_key]))
        assert not any(app.jobs.counts("default").values())


def test_without_a_temporary_file_the_calls_stay_in_memory(monkeypatch):
    def refuse(**_):
        raise OSError(errno.EROFS, "read-only file system")

    monkeypatch.setattr(tempfile, "TemporaryFile", refuse)
    with Kit(app):
        handles = app.enqueue_many(map(echo.call, range(40)))
        assert [handle.status().args["value"] for handle in handles] == list(range(40))


def test_hooks_see_all_calls_once(monkeypatch):
    sendings = []
    seen = []

    class Recorder(Hooks):
        def around_enqueue(self, sending):
            sendings.append(sending)
            return nullcontext()

        def before_enqueue(self, call):
            seen.append(call)
            return call

    monkeypatch.setattr(app, "hooks", [Recorder()])
    with Kit(app):
        handles = app.enqueue_many(map(echo.call, range(40)))
    (sending,) = sendings
    assert list(sending.calls) == seen == list(map(echo.call, range(40)))
    assert sending.ids == [handle.id for handle in handles]
