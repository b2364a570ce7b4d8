"""`retry_for` gives a job as many attempts as it takes to fill a time."""

from datetime import timedelta

import pytest

from coord.errors import Misuse
from coord.workers import App, Backoff, Kit, State
from coord.workers.jobs.calls.options import JobOptions
from coord.workers.jobs.job import wait_ms


@pytest.mark.parametrize("seconds", [0.5, 15, 6 * 3600, 30 * 86400])
@pytest.mark.parametrize("backoff", [Backoff(), Backoff(base=30, factor=1, jitter=0)])
def test_the_shortest_waits_just_fill_the_time(seconds: float, backoff: Backoff) -> None:
    options = JobOptions().changed({"retry_for": seconds}).changed({"backoff": backoff})
    waits_ms = [wait_ms(backoff, n, lambda: 1.0) for n in range(1, options.attempts_max)]
    assert sum(waits_ms[:-1]) < 1000 * seconds <= sum(waits_ms)


def test_either_option_replaces_the_other_and_both_are_refused() -> None:
    patient = JobOptions(attempts_max=1).changed({"retry_for": 3600})
    assert patient.attempts_max > 5
    assert patient.changed({"max_attempts": 2}) == JobOptions(attempts_max=2)
    assert patient.changed({"retry_for": 0}) == JobOptions()
    with pytest.raises(Misuse, match="mutually exclusive"):
        patient.changed({"retry_for": 60, "max_attempts": 2})
    with pytest.raises(Misuse, match="longer waits"):
        patient.changed({"backoff": Backoff(base=0)})


def test_a_job_outlasts_an_outage_of_hours() -> None:
    app = App()

    @app.job(retry_for=timedelta(hours=6))
    def charge() -> None:
        raise ConnectionError

    with Kit(app) as kit:
        handle = charge.enqueue()
        kit.advance(hours=6, seconds=-1)
        assert handle.status().state is State.LATER
        kit.advance(hours=2)
        assert handle.status().state is State.DEAD
