"""A declared option is applied or refused, also for a step, a retry and a schedule."""

import pytest

from coord import Misuse
from coord.workers import App, DuplicateJob, Flow, JobFailed, Kit, NotReplayable, State, Unique

pytestmark = pytest.mark.quick


@pytest.mark.parametrize(
    ("options", "count"),
    [({"max_attempts": 1}, 1), ({"max_attempts": 7}, 7), ({"no_retry_for": [OSError]}, 1)],
)
def test_a_step_has_the_attempts_of_its_job_function(options, count):
    app = App()
    transfers = []

    @app.job(**options)
    def wire(cents: int) -> None:
        transfers.append(cents)
        raise TimeoutError("sent, but no answer")

    @app.job
    def pay(flow: Flow) -> None:
        flow.step(wire, 100)

    with Kit(app, check_flows=False) as kit:
        handle = pay.enqueue()
        kit.advance(hours=1)
        assert handle.status().state is State.DEAD
    assert len(transfers) == count


@pytest.mark.parametrize("option", ["limits", "order"])
def test_a_step_is_refused_if_it_would_drop_a_limit(option):
    app = App()

    @app.job(**{option: "bank"})
    def wire() -> str:
        return "sent"

    @app.job(max_attempts=1)
    def pay(flow: Flow, is_plain: bool) -> str:
        return flow.step(wire.function if is_plain else wire)

    with Kit(app):
        assert pay.enqueue(True).result() == "sent"
        with pytest.raises(JobFailed, match=f"cannot apply its {option}"):
            pay.enqueue(False).result()


def test_a_retried_job_takes_its_unique_key_back():
    app = App()

    @app.job(unique=Unique(), max_attempts=1)
    def send() -> None:
        raise OSError

    with Kit(app) as kit:
        first = send.enqueue()
        kit.run()
        second = send.enqueue()
        with pytest.raises(NotReplayable, match="now taken"):
            app.jobs.replay(first.id)
        second.cancel()
        app.jobs.replay(first.id)
        with pytest.raises(DuplicateJob):
            send.enqueue()


def test_a_scheduled_job_waits_for_its_unique_key_and_holds_it():
    app = App()
    events = []

    @app.job(unique=Unique(key="{shop}"))
    def sync(shop: str, by: str) -> None:
        with pytest.raises(DuplicateJob):
            sync.enqueue(shop, "itself")
        events.append(by)

    app.periodic("0 1 * * *", sync.call("north", "schedule"))
    with Kit(app, start="2026-01-01T00:00") as kit:
        sync.options(delay="62m").enqueue("north", "hand")
        kit.advance(minutes=63)
        sync.enqueue("north", "afterwards")
        kit.run()
    assert events == ["hand", "schedule", "afterwards"]


def test_a_schedule_refuses_a_unique_key_that_it_cannot_apply():
    app = App()

    @app.job(unique=Unique(key=lambda: "one"))
    def sync() -> None: ...

    with pytest.raises(Misuse, match=r"sync.options\(unique=None\)"):
        app.periodic("0 1 * * *", sync)
    app.periodic("0 1 * * *", sync.options(unique=None))
