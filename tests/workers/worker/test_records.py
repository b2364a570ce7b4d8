"""What the log and the record of an ended job say."""

from typing import Any

import pytest
from structlog.testing import capture_logs

from coord.protocol.limits import VALUE_BYTES_MAX
from coord.workers import App, Kit, Snooze, State
from coord.workers.formatting.job_text import attempts_of, job_lines
from coord.workers.worker.committing import settlement

app = App()


@app.job(max_attempts=1)
def export(customer: str, data: Any = None, size: int = 0) -> str:
    return "x" * size


@pytest.mark.parametrize("group", ["", "export"])
@pytest.mark.parametrize("size", [900_000, VALUE_BYTES_MAX - 10])
def test_the_log_tells_the_stored_state(group: str, size: int) -> None:
    with Kit(app), capture_logs() as logs:
        outcome = export.options(group=group).enqueue("ann", size=size).wait()
    assert [each["state"] for each in logs if "state" in each] == [outcome.state.value]


def test_a_job_whose_outcome_the_worker_cannot_store_is_logged_as_dead(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(settlement, "SETTLEMENT_BYTES_MAX", 50_000)
    with Kit(app), capture_logs() as logs:
        assert export.enqueue("ann", size=60_000).wait().state is State.DEAD
    assert [each["state"] for each in logs if "state" in each] == ["dead"]


def test_the_arguments_stay_however_a_job_ends() -> None:
    with Kit(app) as kit:
        kit.fail_next("export", ValueError())
        export.enqueue("ann")
        export.enqueue("ann")
        export.enqueue("ann").cancel()
        app.jobs.pause("shut")
        export.options(queue="shut", expires_after=0.005).enqueue("ann")
        kit.advance(seconds=1)
        found = kit.jobs()
    assert {each.state.value for each in found} == {"done", "dead", "cancelled", "expired"}
    assert all('args      {"customer": "ann"}' in job_lines(each) for each in found)


@pytest.mark.parametrize(
    ("data", "kept"),
    [
        (b"\xff", "/w=="),
        ("x" * 16_000, "x" * 16_000),
        ("x" * 700_000, "(not kept: 700002 bytes)"),
        ({(1, 2): 3}, "(not kept: JSON cannot show it)"),
    ],
    ids=["bytes", "long", "huge", "odd keys"],
)
def test_no_argument_costs_a_job_its_result_or_the_other_arguments(data: Any, kept: str) -> None:
    with Kit(app):
        outcome = export.enqueue("ann", data, 700_000).wait()
    assert outcome.state is State.DONE
    assert outcome.args == {"customer": "ann", "data": kept, "size": 700_000}


def test_the_runs_before_and_after_a_replay_stay() -> None:
    with Kit(app) as kit:
        kit.fail_next("export", ValueError("down"))
        handle = export.options(limits=("disk",), group="night").enqueue("ann")
        kit.run()
        app.jobs.replay(handle.id)
        kit.fail_next("export", Snooze(after=0.01))
        kit.advance(seconds=1)
        found = handle.status()
    assert ["down" in each.cause for each in attempts_of(found)] == [True, False]
    assert {"limits    disk", "group     night", "snoozes   1"} <= set(job_lines(found))
