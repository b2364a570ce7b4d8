"""An application reports a misspelt signal, in the line that sends it."""

from collections.abc import Callable

import pytest

from coord.testing.local import in_loop
from coord.workers import App, AsyncKit, Flow, Kit, Unique

pytestmark = pytest.mark.filterwarnings("error")


def order(flow: Flow, number: int) -> int:
    return flow.wait("paid", int) + flow.wait("returned", int)


def any_name(flow: Flow, number: int) -> int:
    return flow.wait("paid", int) + flow.wait(f"part.{number}", int)


def test_each_handle_warns() -> None:
    app = App()
    job = app.job(unique=Unique(key="{number}"))(order)
    with Kit(app):
        first = job.enqueue(1)
        for handle in (first, app.handle(first.id), job.find(number=1)):
            assert handle is not None
            with pytest.warns(UserWarning, match="'retruned'; it waits for 'paid', 'ret") as warned:
                handle.signal("retruned", 1)
            assert warned[0].filename == __file__
        first.signal("returned", 1)  # ahead of its wait; a warning would be an error
        first.signal("paid", 2)
        assert first.result() == 3


def test_the_application_and_its_store_warn() -> None:
    app = App()
    job = app.job(unique=Unique(key="{number}"))(order)
    with Kit(app):
        first, (new,) = job.enqueue(1), app._new_jobs([job.call(1)])
        ways: list[Callable[[str], object]] = [
            lambda name: app.jobs.signal(str(first.id), name, 1),
            lambda name: app.jobs.signal(job_id=first.id, name=name, value=1),
            lambda name: app.jobs.signal_or_start(new, name, 1),
            lambda name: app.signal_or_start(job.call(1), name, 1),
        ]
        for send in ways:
            with pytest.warns(UserWarning, match="never waits for the signal 'piad'") as warned:
                send("piad")
            assert [each.filename for each in warned] == [__file__]
            send("paid")  # a warning would be an error
        first.signal("returned", 1)
        assert first.result() == 2


@in_loop
async def test_an_async_handle_warns_too() -> None:
    app = App()
    job = app.job(unique=Unique(key="{number}"))(order)
    async with AsyncKit(app):
        handle = await job.enqueue_async(1)
        with pytest.warns(UserWarning, match="never waits for the signal 'piad'") as warned:
            await handle.signal("piad", 1)
        with pytest.warns(UserWarning, match="never waits for the signal 'piad'") as again:
            await app.signal_or_start_async(job.call(2), "piad", 1)
    assert [each.filename for each in (*warned, *again)] == [__file__] * 2


def test_computed_names_are_not_checked() -> None:
    app = App()
    job = app.job(any_name)
    with Kit(app):
        handle = job.enqueue(1)
        for name in ("part.1", "returned", "paid"):
            handle.signal(name, 1)
        assert handle.result() == 2
