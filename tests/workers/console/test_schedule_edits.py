"""An edit changes only what was edited: random schedules, one field each, through every path."""

import asyncio
import contextlib
import json
from datetime import date
from itertools import islice
from random import Random
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from coord.testing.local import LocalCluster
from coord.workers import App, Backoff, Calendar, CatchUp, Cron, Every, Job, Once, Overlap, Schedule
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.schedules.schedule import encode
from coord.workers.schedules.store import ScheduleStore
from coord.workers.timetable.times import dues
from tests.coord.cli.jobs.schedules.test_schedule import Schedules
from tests.dates import far_cron
from tests.workers.console.conftest import browse
from tests.workers.reconcile.test_formats import GOLDEN

SECRET = "not-for-viewers"
ARGS = {
    "id": 1234567890123456789, "ids": [-(2**63), 2**64 - 1], "ratio": 1.0, "raw": b"\0\xff",
    "api_key": SECRET, "hosts": [{"name": "a", "password": SECRET}], "zip": "01067", "none": None,
    "note": 'ü "12345678901234567890"\r\n',
}  # fmt: skip


class Edit(NamedTuple):
    """A setting with its value, where that belongs in a Schedule, and its field on the page."""

    setting: str
    value: Any
    place: str
    stored: Any
    field: str = ""


EDITS = (
    Edit("cron", "5 4 * * *", "rule.line", "5 4 * * *", "line"),
    Edit("every", 7_200, "rule.interval_ms", 7_200_000, "every"),
    Edit("zone", "Asia/Kolkata", "rule.zone", "Asia/Kolkata", "zone"),
    Edit("last_day", "2150-01-01", "rule.calendar.last_day", date(2150, 1, 1), "last_day"),
    Edit("args", {"text": "new"}, "job.args.text", "new", "args"),
    Edit("job", "other", "job.name", "other", "job"),
    Edit("queue", "other", "queue", "other", "queue"),
    Edit("overlap", "cancel_old", "overlap", Overlap.CANCEL_OLD, "overlap"),
    Edit("finish_by", "08:00", "finish_by", "08:00", "finish_by"),
    Edit("priority", 0, "priority", 0),
    Edit("max_attempts", 9, "job.attempts_max", 9),
    Edit("result_ttl", 0, "job.result_ttl_ms", 0),
    Edit("expires_after", "2m", "expires_ms", 120_000),
    Edit("jitter", 1.5, "jitter_ms", 1_500),
    Edit("catch_up_window", 60, "catch_up_ms", 60_000),
    Edit("keep_runs", 11, "keep_runs", 11),
)


def _draw(luck: Random, edit: Edit) -> Schedule:
    """Return a random schedule that has the field of an edit."""
    zone = luck.choice(("UTC", "Europe/Berlin", "Australia/Lord_Howe"))
    days = luck.choice((None, Calendar(date(2020, 1, 1), exclude=(date(2031, 5, 6),))))
    rules = {
        "cron": Cron(luck.choice(("@daily", "30  2 * * FRI-MON", "7 0 9 * * *")), zone, days),
        "every": Every(
            interval_ms=luck.randrange(100, 10**9),
            anchor_unix_ms=luck.choice((0, 1_700_000_000_123)),
            zone=zone,
            calendar=days,
        ),
        "at": Once(4_102_444_800_000 + luck.choice((0, 1_234)), zone, days),
    }
    rule: Any = rules.get(edit.setting) or luck.choice([*rules.values()])
    args: Any = {"text": "old", **dict(luck.sample([*ARGS.items()], luck.randint(5, len(ARGS))))}
    job = Job(
        "push", args, ("a",), attempts_max=luck.randint(1, 5),
        backoff=Backoff(base_ms=luck.randrange(99)),
        limits=("provider", "@order.k"), skip_if_dead=luck.random() < 0.5, headers={"h": "1"},
        hard_limit_ms=luck.randrange(10**6), group=luck.choice(("", "g")),
    )  # fmt: skip
    own: Any = {
        "overlap": luck.choice((Overlap.SKIP, Overlap.QUEUE, Overlap.ALLOW)),
        "catch_up": luck.choice([*CatchUp]),
        "jitter_ms": luck.randrange(1_000),
        "paused": luck.random() < 0.5,
        "params": luck.choice(({}, {"token": SECRET, "n": 2**60 + 1})),
        "start_by": luck.choice(("", "90m")),
    }
    if edit.place.startswith(("job", "queue", "priority", "expires")) or luck.random() < 0.7:
        return Schedule(
            "s", job, rule, "q", luck.randint(1, 9), expires_ms=luck.randrange(99), **own
        )
    pipeline = Pipeline("p", (Stage("s", (JobTemplate("f", args),)),))
    return Schedule.of_pipeline("s", pipeline, rule, **own)


def _with(value: Any, place: str, new: object) -> Any:
    if isinstance(value, dict):
        return value | {place: new}
    name, _, rest = place.partition(".")
    inner = _with(getattr(value, name) or Calendar(), rest, new) if rest else new
    return replace(value, **{name: inner})


def _check(do, make_edit, edits) -> None:
    """Make each edit to a random schedule; `do` runs a coroutine function with the job store."""

    def call(method, argument):
        return do(lambda jobs: getattr(ScheduleStore(jobs.client, jobs.places), method)(argument))

    for seed, edit in enumerate(edits):
        call("forget", "s")
        call("set", before := _draw(Random(seed), edit))
        make_edit(edit)
        after, wanted = call("find", "s").schedule, _with(before, edit.place, edit.stored)
        unsigned = replace(after, edited_by="", edited_unix_ms=0)
        assert encode(unsigned) == encode(wanted), (seed, edit)  # as bytes, since 1.0 == 1
        times = [[*islice(dues(each.rule, 19 * 10**11, 2**63), 3)] for each in (before, after)]
        assert times[0] == times[1] or edit.setting in ("cron", "every", "zone")


def _on(cluster):
    return lambda work: asyncio.run(work(JobStore(cluster.client())))


@pytest.fixture
def api():
    cluster = LocalCluster()
    with browse(lambda *_: contextlib.nullcontext(JobStore(cluster.client())), "coord/") as found:
        yield found


def test_a_program_changes_only_what_it_names():
    do = _on(LocalCluster())

    def make(edit):
        do(lambda jobs: ScheduleStore(jobs.client).edit("s", **{edit.setting: edit.value}))

    _check(do, make, EDITS * 10)


def test_a_command_changes_only_what_it_names():
    command = Schedules()

    def make(edit):
        flag = f"--{edit.setting.replace('_', '-')}={edit.value}"
        command.json("set", "s", "text=new" if edit.setting == "args" else flag)

    _check(_on(command.cluster), make, EDITS * 5)


def test_a_request_changes_only_what_it_names(api):
    def make(edit):
        body = {
            "args": {"args": api.get("/api/v1/schedules/s")["job"]["args"] | {"text": "new"}},
            "cron": {"rule": {"type": "cron", "line": edit.value}},
            "every": {"rule": {"type": "every", "interval_ms": edit.stored}},
        }
        api.post(
            "/api/v1/schedules/s/edit", settings=body.get(edit.setting, {edit.setting: edit.value})
        )
        assert SECRET not in json.dumps(api.get("/api/v1/schedules/s"))

    _check(lambda work: api.call(lambda: work(api.jobs)), make, EDITS * 5)


def test_a_request_drops_nothing_silently(api):
    hosts = [{"name": name, "password": name * 2} for name in "ab"]
    api.post(
        "/api/v1/schedules",
        name="s",
        settings={"cron": "@daily", "job": "f", "args": {"hosts": hosts}},
    )
    for body in ({"zoen": "UTC"}, {"rule": {"type": "cron", "line": "@daily", "zoen": "UTC"}}):
        assert "zoen" in api.post("/api/v1/schedules/s/edit", 422, settings=body)["error"]
    shown = api.get("/api/v1/schedules/s")["job"]["args"]["hosts"]
    assert (
        "enter it again"
        in api.post("/api/v1/schedules/s/edit", 422, settings={"args": {"other": shown}})["error"]
    )
    api.post("/api/v1/schedules/s/edit", settings={"args": {"hosts": shown[1:]}})
    stored = api.call(lambda: ScheduleStore(api.jobs.client).find("s"))
    assert stored.schedule.job.args == {"hosts": hosts[1:]}


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_schedule_and_its_history_are_of_one_moment(api, monkeypatch, is_removed):
    api.post("/api/v1/schedules", name="s", settings={"cron": "@daily", "job": "f"})
    if is_removed:
        api.post("/api/v1/schedules/s/remove")
    before, read = api.get("/api/v1/schedules/s"), ScheduleStore.history

    async def after_an_edit(store, name):
        monkeypatch.undo()
        await store.set(Schedule("s", Job("f"), Cron(far_cron())))
        return await read(store, name)

    monkeypatch.setattr(ScheduleStore, "history", after_an_edit)
    meanwhile, after = api.get("/api/v1/schedules/s"), api.get("/api/v1/schedules/s")
    assert len(after["history"]) == len(before["history"]) + 1
    for field in ("revision", "removed", "history", "undo_to"):
        assert meanwhile[field] == after[field]


def test_a_preview_names_each_change_but_no_secret_and_stores_nothing(api):
    args = {"api_key": SECRET, "n": 1, "gone": 0, "same": 2**60 + 1}
    revision = api.post(
        "/api/v1/schedules", name="s", settings={"cron": "@daily", "job": "f", "args": args}
    )["revision"]
    edited = {"api_key": SECRET * 2, "n": True, "same": 2**60 + 1}
    assert api.post("/api/v1/schedules/s/preview", settings={"args": edited}, unset=["gone"])[
        "changes"
    ] == [
        {"setting": "args.api_key", "before": "(hidden)", "after": "(hidden)"},
        {"setting": "args.n", "before": 1, "after": True},
        {"setting": "args.gone", "before": 0},
    ]
    assert api.get("/api/v1/schedules/s")["revision"] == revision
    api.post("/api/v1/schedules/s/preview", 409, revision=0)


def test_the_calendars_have_all_schedules_in_the_days_of_a_zone(api):
    for number in range(60):
        api.post("/api/v1/schedules", name=f"s{number}", settings={"cron": "@hourly", "job": "f"})
    api.post(
        "/api/v1/schedules",
        name="late",
        settings={"cron": "0 23 31 1 *", "job": "f", "first_day": "2100-01-01"},
    )
    assert len(api.get("/api/v1/calendar")["schedules"]) == 60
    days = api.get("/api/v1/calendar/month?month=2104-02&zone=Asia/Tokyo")["days"]
    assert [len(days[each]) for each in sorted(days)] == [61] + [60] * 28
    for query in ("month=2100-13", "zone=Mars", "month=2100-01&zone=Mars"):
        api.get(f"/api/v1/calendar/month?{query}", 422)


def test_a_request_changes_parameters_singly(api):
    api.post(
        "/api/v1/schedules",
        name="s",
        settings={"cron": "@daily", "job": "f", "params": {"a": 1, "b": 2, "c": 3}},
    )
    api.post("/api/v1/schedules/s/edit", settings={"params": {"a": 0}}, unset=["params.c"])
    assert api.get("/api/v1/schedules/s")["params"] == {"a": 0, "b": 2}


def test_requests_are_checked_and_completed_by_the_newest_declaration(api):
    async def publish():
        outdated = '{"functions":{"push":[[],[],true,"",[],0,[],"{}"]}}'
        for key, value in {"coord/application/renamed": outdated, **GOLDEN}.items():
            await api.jobs.client.put(key, value)

    api.call(publish)
    api.post(
        "/api/v1/schedules",
        422,
        name="s",
        settings={"cron": "@daily", "job": "push", "args": {"to": 1}},
    )
    api.post(
        "/api/v1/schedules",
        name="s",
        settings={"cron": "@daily", "job": "push", "args": {"to": "bob"}},
    )
    shown = api.get("/api/v1/schedules/s")
    assert (shown["queue"], shown["job"]["limits"]) == ("push", ["to.bob"])
    assert api.post("/api/v1/jobs", name="push", args={"to": "bob"})["id"].startswith("push:")
    assert api.get("/api/v1/schedules/morning")["declared"]["conflicts"] == ["cron"]


def test_a_copy_takes_an_edit_from_1_to_true(api):
    app = api.http.app._application.state.application = App()
    app.job(name="f")(lambda value: None)
    first = api.post("/api/v1/jobs", name="f", args={"value": 1})["id"]
    copy = api.post("/api/v1/jobs", name="f", args={"value": True}, like=first)["id"]
    assert api.get(f"/api/v1/jobs/{copy}/details")["job"]["args"]["value"] is True


@pytest.mark.integration
def test_the_page_changes_only_what_was_typed_and_asks_before_a_run(served, page):
    def fill(edit):
        page.open(f"{served.address}/schedules/s")
        page.wait_for("form button", "Save")
        if edit.field == "every":
            page.choose("[name=unit]", "seconds")
        page.run(
            """const [name, value] = arguments, field = document.querySelector(`[name=${name}]`);
            field.value = name === "args" ? field.value.replace('"old"', '"new"') : value;
            field.dispatchEvent(new Event("input"));""",
            edit.field,
            edit.value,
        )

    def make(edit):
        fill(edit)
        page.confirm("form button", "Save")
        page.wait_for(".history", "2. edited")

    _check(served.do, make, [each for each in EDITS if each.field])
    fill(EDITS[2])
    page.click("button", "Run now")
    page.wait_for("dialog", "unsaved changes in the form will not be used")
    page.run("document.querySelector('dialog').close()")
    page.confirm("form button", "Save")
    page.wait_for(".history", "3. edited")
