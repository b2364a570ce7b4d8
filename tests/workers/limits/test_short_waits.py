"""A retry needs a new token of a rate limit, however short its wait is."""

import asyncio
from dataclasses import dataclass

import pytest

from coord.workers import App, AsyncFlow, Backoff, Flow, Kit, Limit, Retry, Snooze

ONE_PER_MINUTE = Limit(rate=1, period="1m")
NO_BACKOFF = Backoff(base="0ms", max="0ms")
ERRORS = {
    "backoff": ConnectionError,
    "Retry": lambda: Retry("busy", after="0ms"),
    "Snooze": lambda: Snooze(after="0ms"),
}


@dataclass
class Item:
    number: int


class Service:
    """Fails twice, and then answers."""

    def __init__(self, make_error):
        self.calls = 0
        self._make_error = make_error

    def call(self) -> None:
        self.calls += 1
        if self.calls < 3:
            raise self._make_error()

    async def call_async(self) -> None:
        self.call()


def declare(app: App, kind: str, service: Service):
    """Return a function that enqueues a job of this kind, which calls the service."""

    def plain() -> None:
        service.call()

    async def coroutine() -> None:
        service.call()

    def batch(items: list[Item]) -> None:
        service.call()

    def step(flow: Flow) -> None:
        flow.step(service.call)

    def lazy_step(flow: Flow) -> None:
        flow.options(lazy=True).step(service.call)

    async def async_step(flow: AsyncFlow) -> None:
        await flow.step(service.call_async)

    async def step_with_timeout(flow: AsyncFlow) -> None:
        await asyncio.wait_for(flow.step(service.call_async), 3600)

    options = {"limits": "api", "backoff": NO_BACKOFF}
    if kind == "batch":
        job = app.batch(Item, size=1, wait="0ms", **options)(batch)
        return lambda: job.enqueue(1)
    functions = (plain, coroutine, step, lazy_step, async_step, step_with_timeout)
    return app.job(**options)({each.__name__: each for each in functions}[kind]).enqueue


STEP_KINDS = ["step", "lazy_step", "async_step", "step_with_timeout"]


@pytest.mark.parametrize("error", ERRORS)
@pytest.mark.parametrize("kind", ["plain", "coroutine", "batch", *STEP_KINDS])
def test_each_retry_waits_for_the_rate(kind, error):
    app = App()
    service = Service(ERRORS[error])
    enqueue = declare(app, kind, service)
    app.declare_limit("api", ONE_PER_MINUTE)
    with Kit(app) as kit:
        handle = enqueue()
        kit.advance(seconds=30)
        assert service.calls == 1
        kit.advance(seconds=60)
        assert service.calls == 2
        kit.advance(seconds=60)
        assert (service.calls, handle.status().state) == (3, "done")


def test_without_a_rate_a_step_is_retried_in_the_same_run():
    app = App()
    service = Service(ConnectionError)

    @app.job(limits="api", backoff=NO_BACKOFF)
    def count_waits(flow: Flow) -> int:
        flow.step(service.call)
        return flow.job.snoozes

    app.declare_limit("api", Limit(concurrency=1))
    with Kit(app, check_flows=False):
        assert (count_waits.enqueue().result(), service.calls) == (0, 3)


def test_parallel_steps_that_keep_failing_wait_for_the_rate():
    app = App()
    services = [Service(ConnectionError), Service(ConnectionError)]

    @app.job(limits="api", backoff=NO_BACKOFF)
    async def both(flow: AsyncFlow) -> None:
        await asyncio.gather(*(flow.step(service.call_async) for service in services))

    app.declare_limit("api", ONE_PER_MINUTE)
    with Kit(app) as kit:
        handle = both.enqueue()
        kit.advance(seconds=30)
        assert [service.calls for service in services] == [1, 1]
        kit.advance(minutes=2)
        assert handle.status().state == "done"


def test_a_retry_that_waits_for_the_rate_can_be_cancelled():
    app = App()
    service = Service(ConnectionError)
    enqueue = declare(app, "async_step", service)
    app.declare_limit("api", ONE_PER_MINUTE)
    with Kit(app) as kit:
        handle = enqueue()
        kit.run()
        handle.cancel()
        kit.advance(minutes=5)
        assert (service.calls, handle.status().state) == (1, "cancelled")


@pytest.mark.parametrize("kind", ["plain", *STEP_KINDS])
@pytest.mark.parametrize("rule", [Limit(concurrency=5), Limit(rate=100)], ids=["slots", "rate"])
def test_a_snooze_pauses_its_limit(kind, rule):
    app = App()
    enqueue = declare(app, kind, Service(lambda: Snooze(after="1m", pause="api")))
    other = app.job(name="other", limits="api")(lambda: None)
    app.declare_limit("api", rule)
    with Kit(app) as kit:
        enqueue()
        kit.run()
        handle = other.enqueue()
        kit.advance(seconds=50)
        assert handle.status().state == "parked"
        kit.advance(minutes=2)
        assert handle.status().state == "done"


def test_a_step_that_pauses_a_foreign_limit_only_snoozes(caplog):
    app = App()
    enqueue = declare(app, "step", Service(lambda: Snooze(after="1m", pause="other")))
    with Kit(app) as kit:
        handle = enqueue()
        kit.advance(minutes=3)
        assert handle.status().state == "done"
    assert "cannot pause the limit other" in caplog.text
