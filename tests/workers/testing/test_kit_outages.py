"""To the kit, an outage that suspends a durable function is an ordinary failure."""

import pytest

from coord.workers import App, Flow, Kit, State, Stuck, UnnoticedFailure


class Agency:
    """Books a flight, and then a hotel whose server is down."""

    def __init__(self):
        self.app = app = App()
        self.is_down = True
        self.booked = []

        def book(what: str) -> None:
            if what == "hotel" and self.is_down:
                raise ConnectionError("the hotel is down")
            self.booked.append(what)

        def release(what: str) -> None:
            self.booked.remove(what)

        @app.job(max_attempts=2)
        def trip(flow: Flow) -> None:
            flow.step(book, "flight")
            flow.undo(release, "flight")
            flow.options(key="hotel").step(book, "hotel")

        self.trip = trip


@pytest.fixture
def agency():
    return Agency()


@pytest.mark.parametrize("hours", [1, 40], ids=["by itself", "after a wake"])
def test_a_function_continues_after_an_outage(agency, hours):
    with Kit(agency.app, check_failures=True) as kit:
        kit.fail_step("hotel", OSError("down"))
        handle = agency.trip.enqueue()
        kit.advance(hours=hours)
        assert handle.status().state is State.LATER
        agency.is_down = False
        kit.fail_step("hotel", OSError("down"), times=0)
        if hours > 16:
            agency.app.jobs.wake(handle.id)
        kit.advance(hours=15)
        assert agency.booked == ["flight", "hotel"]


def test_an_outage_that_the_test_ignores_fails_it(agency):
    def careless_test():
        with Kit(agency.app, check_failures=True) as kit:
            agency.trip.enqueue()
            kit.advance(hours=1)

    with pytest.raises(UnnoticedFailure, match="the hotel is down"):
        careless_test()


def test_a_wait_for_the_function_names_the_outage(agency):
    with Kit(agency.app, check_failures=False) as kit:
        handle = agency.trip.enqueue()
        kit.advance(hours=1)
        with pytest.raises(Stuck, match="the hotel is down"):
            handle.result()
