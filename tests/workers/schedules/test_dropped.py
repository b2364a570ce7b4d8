"""The steward reports the waiting due times that a program of 0.4.0 drops."""

import json
from collections.abc import Iterator

import pytest

from coord.client import ops
from coord.workers import App, Kit, LifecycleEvent, Pipeline, Signal, Stage, listed
from coord.workers.overview.run_findings import run_findings
from coord.workers.overview.run_health import RunHealth, ScheduleHealth

app = App()
events: list[LifecycleEvent] = []
SPEC, STATE = "coord/schedule/spec/s", "coord/schedule/state/s"


@app.job
def load() -> None:
    pass


@app.on_event("schedule.skipped")
def alert(event: LifecycleEvent) -> None:
    events.append(event)


@pytest.fixture
def kit() -> Iterator[Kit]:
    events.clear()
    with Kit(app) as kit:
        pipeline = Pipeline("p", (Stage("wait", listed(load.call()), gate=Signal("go")),))
        app.schedule("s", "0 1 * * *", pipeline, overlap="queue_all")
        kit.advance(hours=2)
        yield kit


def overwrite_as_0_4(kit: Kit) -> None:
    spec, state = (json.loads(kit.client.get(key).kvs[0].value) for key in (SPEC, STATE))
    now = app.schedules.timer.now_unix_ms()
    spec |= {"overlap": "queue", "paused": False, "edited_unix_ms": now}
    state = {name: state[name] for name in state.keys() - {"owed", "holder", "coming"}}
    state["settled_unix_ms"] = now
    edit = json.dumps({"what": "set", "schedule": spec, "at_unix_ms": now})
    steps = [ops.put(SPEC, json.dumps(spec)), ops.put(STATE, json.dumps(state))]
    kit.client.txn(success=[*steps, ops.put("coord/schedule/history/s/", edit, sequence=True)])
    kit.run()


def warnings() -> list[str]:
    found = app.schedules.find("s")
    health = RunHealth((ScheduleHealth(found.schedule, found.state, None, None, False),))
    return [str(each) for each in run_findings(health, app.schedules.timer.now_unix_ms())]


@pytest.mark.parametrize(("is_paused", "days"), [(False, [3, 4]), (True, [2, 3, 4])])
def test_dropped_due_times_are_reported_once(kit: Kit, is_paused: bool, days: list[int]) -> None:
    if is_paused:
        app.schedules.pause("s")
    kit.advance(days=3)
    overwrite_as_0_4(kit)
    app.schedules.edit("s", cron="0 0 * * *")
    kit.advance(hours=1)
    assert [each.due.day for each in app.schedules.intervals("s", holes=True)] == days
    (event,) = events
    assert f"{len(days)} dropped by a program of an older version" in event.cause
    assert event.due is not None
    assert event.due.day in days
    (warning,) = warnings()
    assert f"dropped waiting due times: {len(days)} so far" in warning


@pytest.mark.parametrize("is_paused", [False, True])
@pytest.mark.parametrize("overlap", ["skip", "queue", "allow", "cancel_old"])
def test_an_edit_by_this_version_is_not_taken_for_that(
    kit: Kit, overlap: str, is_paused: bool
) -> None:
    if is_paused:
        app.schedules.pause("s")
    kit.advance(days=3)
    app.schedules.edit("s", overlap=overlap)
    kit.advance(hours=1)
    assert app.schedules.find("s").state.dropped == 0


def test_a_rule_that_was_replaced_while_no_steward_ran_owes_nothing(kit: Kit) -> None:
    app.schedules.edit("s", cron="0 1 1 6 *")
    copy = kit.client.get("coord/schedule/seen/s").kvs[0]
    kit.advance(days=3)
    kit.client.put(copy.key, copy.value)  # as if no steward had seen that edit
    app.schedules.edit("s", overlap="skip")
    kit.run()
    assert (app.schedules.find("s").state.dropped, events) == (0, [])
    assert kit.client.get(copy.key).count == 0
