"""Durable functions that meet at a unique key."""

import pytest
from structlog.testing import capture_logs

from coord.workers import App, Flow, Kit, State, Unique

app = App()


@app.job(unique=Unique(policy="keep"), delay=60)
def fetch() -> int:
    return 7


@app.job
def report(flow: Flow) -> int:
    return fetch.enqueue().result()


@app.job
def family(flow: Flow) -> int:
    fetch.enqueue()
    return report.enqueue().result()


@app.job(unique=Unique(policy="debounce"))
def reindex(flow: Flow) -> None:
    flow.sleep(10)
    flow.sleep(10)


def test_a_child_goes_on_for_another_function_that_waits_for_it():
    with Kit(app) as kit:
        parent = report.enqueue()
        kit.run()
        other = report.enqueue()
        kit.run()
        parent.cancel()
        kit.run()
        assert parent.status().state is State.CANCELLED
        kit.advance(minutes=2)
        assert other.result() == 7


@pytest.mark.parametrize("callers", [[report], [report, report], [family]])
def test_a_child_is_cancelled_with_all_who_wait_for_it(callers):
    with Kit(app) as kit:
        handles = [each.enqueue() for each in callers]
        kit.run()
        child = fetch.enqueue()
        app.jobs.pause("default")
        for each in handles:
            each.cancel()
        app.jobs.resume("default")
        kit.run()
        assert child.status().state is State.CANCELLED


def test_a_debounced_function_that_waits_warns_once():
    with Kit(app) as kit, capture_logs() as lines:
        reindex.enqueue()
        kit.advance(minutes=1)
    assert [each["name"] for each in lines if "debounced" in each["event"]] == ["reindex"]
