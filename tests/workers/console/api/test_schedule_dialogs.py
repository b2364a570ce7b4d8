"""Dialogs about schedules stay open while time passes and a colleague acts."""

import contextlib
from random import Random

import pytest

from coord.testing.local import LocalCluster
from coord.workers.jobs.store import JobStore
from coord.workers.testing.hand_timer import HandTimer
from tests.workers.console.conftest import browse

pytest.importorskip("starlette")

NOON_UNIX_MS = 1_772_366_400_000  # 1 March 2026
HOUR_MS = 3_600_000
AT = "/api/v1/schedules"


@pytest.fixture
def timer():
    return HandTimer(NOON_UNIX_MS)


@pytest.fixture
def api(timer):
    jobs = JobStore(LocalCluster().client(), timer=timer)
    with browse(lambda *_: contextlib.nullcontext(jobs), "coord/") as browser:
        yield browser


def create(api, **rule):
    api.post(AT, name="tea", settings={"job": "push", "args": {"text": "Tea"}, **rule})


@pytest.mark.parametrize("seed", range(3))
def test_a_confirmation_leaves_the_schedule_as_its_plan_showed_or_changes_nothing(api, timer, seed):
    luck = Random(seed)
    create(api, cron="0 9 * * *")
    dialogs = {}
    statuses = set()
    for step in range(60):
        timer.advance(luck.choice((1, 1, 1, 9 * HOUR_MS)))
        person = luck.choice(("ann", "bob"))
        if person not in dialogs:
            path, body = luck.choice(
                [
                    (f"{AT}/tea/skip", {}),
                    (f"{AT}/tea/unskip", {}),
                    (f"{AT}/tea/undo", {}),
                    (f"{AT}/tea/edit", {"settings": {"args": {"text": f"Tea {step}"}}}),
                    (f"{AT}/tea/edit", {"settings": {"cron": f"0 {step % 24} * * *"}}),
                    ("/api/v1/bulk/schedules", {"action": "skip", "names": ["tea"]}),
                ]
            )
            plan = api.post(f"{path}?preview=true", **body)
            if not plan["refusal"] and plan["details"]["schedules"][0]["after"]:
                dialogs[person] = path, body, plan
            continue
        path, body, plan = dialogs.pop(person)
        before = api.get(f"{AT}/tea")
        reply = api.http.post(f"{path}?expect={plan['token']}", json=body, headers=api.headers)
        after = api.get(f"{AT}/tea")
        statuses.add(reply.status_code)
        (shown,) = plan["details"]["schedules"]
        if reply.status_code == 409:
            assert after["revision"] == before["revision"]
        elif shown["what"] == "skip":
            added = {*after["skips_unix_ms"]} - {*before["skips_unix_ms"]}
            assert added == {shown["before"]["next"][0]["unix_ms"]}
        else:
            assert (after["text"], after["next"]) == (
                shown["after"]["text"],
                shown["after"]["next"],
            )
    assert statuses == {200, 409}


def test_the_runs_of_a_frequent_schedule_do_not_make_its_edit_stale(api, timer):
    create(api, every="1s")
    edit = {"settings": {"every": "2s", "args": {"text": "Coffee"}}}
    plan = api.post(f"{AT}/tea/edit?preview=true", **edit)
    timer.advance(20_000)
    api.post(f"{AT}/tea/edit?expect={plan['token']}", **edit)
    assert api.get(f"{AT}/tea")["text"] == "Coffee"


def test_the_edit_of_an_overdue_single_push_says_that_it_is_still_sent(api, timer):
    create(api, at="2026-03-01T13:00:00Z")
    timer.advance(HOUR_MS + 60_000)
    plan = api.post(f"{AT}/tea/edit?preview=true", settings={"args": {"text": "Coffee"}})
    (effect,) = plan["effects"]
    assert effect.startswith("The run of Sun 1 Mar, 13:00 UTC is overdue")
    assert "Coffee" in effect
