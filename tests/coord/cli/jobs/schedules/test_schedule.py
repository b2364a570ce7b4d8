"""`coord schedule`: what a person at a console does with schedules, and what is refused."""

import asyncio
import contextlib
import json
import os
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest
from click.testing import CliRunner, Result

from coord import ops
from coord.cli.main import main
from coord.cli.recipes.connection import AioConnector
from coord.testing.local import LocalCluster
from tests.coord.cli.jobs.conftest import SteppingClient
from tests.dates import far_cron

SET = ("set", "report", "--cron", "0 7 * * MON-FRI", "--zone", "Europe/Berlin")
JOB = ("--job", "send", "to=ann", "pages=[1, 2]")


class Schedules:
    """Runs `coord schedule` against one store, as often as the test likes."""

    def __init__(self) -> None:
        self.cluster = LocalCluster()
        self.steps: list[Callable[[], object]] = []

    def __call__(self, *args: str) -> Result:
        client = SteppingClient(self.cluster, self.steps)
        connector = AioConnector(lambda endpoints, timeout_ms: contextlib.nullcontext(client))
        line = ["schedule", *args]
        return CliRunner().invoke(main, line, obj=connector, prog_name="coord")

    def json(self, *args: str) -> Any:
        """Run one that succeeds, and return what it prints as JSON."""
        result = self(*args, "-w", "json")
        assert result.exit_code == 0, result.output
        return json.loads(result.stdout)


@pytest.fixture
def schedule() -> Schedules:
    """Return a `coord schedule` with a store of its own."""
    return Schedules()


def test_saved_schedule_is_listed_and_shown(schedule: Schedules) -> None:
    result = schedule(*SET, *JOB)
    assert result.exit_code == 0, result.output
    line = "report  send  cron 0 7 * * MON-FRI Europe/Berlin  next 2"
    assert result.stdout.startswith(line)
    assert schedule("list").stdout == result.stdout
    assert "Europe/Berlin" in schedule("list", "-w", "table").stdout
    (listed,) = schedule.json("list")
    assert listed["rule"] == {
        "type": "cron",
        "line": "0 7 * * MON-FRI",
        "zone": "Europe/Berlin",
        "calendar": None,
    }
    assert (listed["job"]["name"], listed["job"]["args"]) == (
        "send",
        {"to": "ann", "pages": [1, 2]},
    )
    shown = schedule("show", "report").stdout
    assert 'job       send {"to": "ann", "pages": [1, 2]}' in shown
    assert "overlap   merge" in shown


def test_a_later_set_changes_only_what_it_says(schedule: Schedules) -> None:
    schedule(*SET, *JOB, "--priority", "7", "--jitter", "5", "--max-attempts", "2")
    after = schedule.json("set", "report", "--zone", "America/New_York", "--why", "moved")
    assert after["rule"]["zone"] == "America/New_York"
    assert after["rule"]["line"] == "0 7 * * MON-FRI"
    assert (after["priority"], after["jitter_ms"], after["job"]["attempts_max"]) == (7, 5_000, 2)
    assert after["job"]["args"] == {"to": "ann", "pages": [1, 2]}
    after = schedule.json("set", "report", "--jitter", "0", "--every", "1.5", "to=bob")
    assert (after["jitter_ms"], after["rule"]) == (
        0,
        {
            "type": "every",
            "interval_ms": 1_500,
            "anchor_unix_ms": 0,
            "zone": "America/New_York",
            "calendar": None,
        },
    )
    assert after["job"]["args"] == {"to": "bob", "pages": [1, 2]}
    after = schedule.json("set", "report", "--json", '{"to": "eve"}', "--overlap", "queue")
    assert (after["job"]["args"], after["overlap"]) == ({"to": "eve"}, "queue")


def test_history_records_each_edit_and_undo_reverts_it(
    schedule: Schedules,
) -> None:
    schedule(*SET, *JOB, "--by", "ann", "--why", "wanted")
    schedule("set", "report", "--cron", "0 8 * * *", "--by", "bob")
    schedule("pause", "report", "--by", "eve", "--why", "printer")
    lines = schedule("history", "report").stdout.splitlines()
    assert [line.split("  ")[0] for line in lines] == ["1", "2", "3"]
    assert lines[0].endswith("  ann  set  wanted")
    changed = "rule: cron 0 7 * * MON-FRI Europe/Berlin -> cron 0 8 * * * Europe/Berlin"
    assert lines[1].endswith(f"  bob  set  {changed}")
    assert lines[2].endswith("  eve  pause  printer  paused: False -> True")
    assert schedule("undo", "report").stdout == "report undone\n"
    (listed,) = schedule.json("list")
    assert (listed["rule"]["line"], listed["paused"]) == ("0 7 * * MON-FRI", True)
    history = schedule.json("history", "report")
    assert [(each["what"], each["restores"]) for each in history] == [
        ("set", None), ("set", None), ("pause", None), ("undo", 1),
    ]  # fmt: skip
    assert schedule("undo", "report", "--to", "9").exit_code == 1


def test_several_names_are_one_action_with_one_undo(schedule: Schedules) -> None:
    for name in ("a", "b"):
        schedule("set", name, "--cron", far_cron(), "--job", "send")
    schedule("run", "a")
    assert "1 run has not ended" in schedule("pause", "a").stderr
    assert "has no run that has spawned jobs" in schedule("continue", "a").stderr
    removal = schedule("remove", "a", "b", "none", "--stop-runs", "--by", "ann")
    assert removal.exit_code == 1
    assert removal.stdout == "a  removed\nb  removed\nnone  failed: no schedule 'none'\n"
    assert schedule("stop-runs", "a").stdout == "a: 0 cancelled, 0 asked to end\n"
    assert sorted(each["name"] for each in schedule.json("removed")) == ["a", "b"]
    (action,) = schedule.json("actions")
    assert f"undo --action {action['id']}" in removal.stderr
    assert "  ann  remove  a b  done" in schedule("actions").stdout
    undo = ("undo", "--action", action["id"])
    assert schedule(*undo, "--dry-run").stdout == "a  comes back\nb  comes back\n"
    assert "would also cancel" in schedule(*undo, "--dry-run", "--stop-runs").stderr
    assert schedule.json(*undo)["done"] == ["a", "b"]
    assert [each["paused"] for each in schedule.json("list")] == [True, False]
    assert [each["state"] for each in schedule.json("runs", "a")["runs"]] == ["cancelled"]
    assert schedule("undo").exit_code == 2


def test_editor_defaults_to_the_current_user(schedule: Schedules) -> None:
    schedule(*SET, *JOB)
    (edit,) = schedule.json("history", "report")
    assert "@" in edit["by"]


def test_pausing_shows_and_removing_can_be_undone(schedule: Schedules) -> None:
    schedule(*SET, *JOB)
    assert schedule("pause", "report").stdout == "report paused\n"
    assert schedule("list").stdout.endswith("next paused\n")
    assert schedule("resume", "report").stdout == "report resumed\n"
    assert schedule("remove", "report").stdout == "report removed\n"
    assert schedule("list").stdout == ""
    assert schedule("undo", "report").exit_code == 0
    assert len(schedule.json("list")) == 1


def test_forgetting_asks_first_and_leaves_nothing(schedule: Schedules) -> None:
    schedule(*SET, *JOB)
    asked = schedule("remove", "report", "--forget")
    assert (asked.exit_code, asked.stdout) == (2, "")
    assert "delete schedule report and its 1 edits; confirm with --yes" in asked.stderr
    assert schedule("remove", "report", "--forget", "--yes").exit_code == 0
    assert schedule("history", "report").exit_code == 1
    assert schedule("remove", "report", "--forget", "--yes").exit_code == 1


def test_run_prints_the_job_and_refuses_to_overlap(schedule: Schedules) -> None:
    schedule(*SET, *JOB)
    job_id = schedule("run", "report").stdout.strip()
    assert job_id.startswith("default:5")
    again = schedule("run", "report")
    assert again.exit_code == 1
    assert job_id in again.stderr
    assert schedule("run", "report", "--overlap").exit_code == 0
    shown = schedule.json("show", "report")
    assert shown["unended"] == job_id
    assert [each["cause"] for each in shown["fired"]] == ["run", "run"]


def test_a_backfill_says_how_many_and_asks_before_many(schedule: Schedules) -> None:
    schedule(*SET, *JOB)
    assert schedule("backfill", "report", "--from", "2025-11-17").exit_code == 2  # says --yes
    result = schedule("backfill", "report", "--from", "2025-11-17", "--to", "2025-11-21T07:00")
    assert result.stdout.startswith("report: 5 runs requested\n  2025-11-17 07:00 CET\n")
    again = schedule("backfill", "report", "--from", "2025-11-17", "--to", "2025-11-18")
    assert (again.exit_code, "has not ended" in again.stderr) == (1, True)


def test_next_prints_upcoming_runs_in_the_time_zone(schedule: Schedules) -> None:
    schedule(*SET, *JOB)
    times = schedule("next", "report", "-n", "3").stdout.splitlines()
    assert len(times) == 3
    assert all("T07:00:00+0" in each for each in times)
    assert len(schedule.json("next", "report")) == 5


def test_dry_run_prints_upcoming_runs_and_changes_nothing(schedule: Schedules) -> None:
    result = schedule(*SET, *JOB, "--dry-run")
    assert result.exit_code == 0
    assert len(result.stdout.splitlines()) == 5
    assert schedule("list").stdout == ""


APP = """
from coord.workers.app.app import App

app = App()


@app.job(queue="mail", expires_after=60)
def send(to: str, copies: int = 1) -> None:
    pass
"""


def test_with_an_application_the_job_is_checked_and_its_options_hold(
    schedule: Schedules, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "scheduled_app.py").write_text(APP)
    monkeypatch.syspath_prepend(str(tmp_path))
    asked = (*SET, "-A", "scheduled_app:app", "--job", "send")
    for wrong in (("--job", "sendd"), ("copies=2",), ("to=ann", "copies=many")):
        assert schedule(*asked, *wrong).exit_code == 2
    made = schedule.json(*asked, "to=ann", "copies=2")
    assert (made["queue"], made["expires_ms"]) == ("mail", 60_000)
    assert made["job"]["args"] == {"to": "ann", "copies": 2}
    assert schedule("set", "report", "--every", "5", "-A", "no.such:app").exit_code == 2


def test_a_watched_list_is_printed_again_when_it_changes(schedule: Schedules) -> None:
    schedule(*SET, *JOB)
    (kv,) = asyncio.run(schedule.cluster.client().get("coord/schedule/spec/report")).kvs
    spec = msgspec.json.decode(kv.value)
    paused = ops.put(kv.key, msgspec.json.encode({**spec, "paused": True}))
    waits: list[Callable[[], object]] = [lambda: None] * 40  # the list is drawn 4 times a second
    schedule.steps += [
        lambda: schedule.cluster.write(paused),
        *waits,
        lambda: os.kill(os.getpid(), signal.SIGTERM),
    ]
    result = schedule("list", "--watch")
    assert result.exit_code == 143
    assert result.stdout.splitlines()[-1].endswith("next paused")


@pytest.mark.parametrize(
    ("args", "said"),
    [
        (("--cron", "61 * * * *", "--job", "f"), "bad minute"),
        (("--cron", "* * * * *", "--zone", "Mars", "--job", "f"), "zone 'Mars'"),
        (("--every", "-5", "--job", "f"), "'-5' is out of range; expected 0.001 to"),
        (("--every", "5", "--at", "2030-01-01", "--job", "f"), "are mutually exclusive"),
        (("--at", "2020-01-01", "--job", "f"), "no future due times"),
        (("--at", "soon", "--job", "f"), "time 'soon'"),
        (("--cron", "* * * * *"), "--job is missing"),
        (("--job", "f"), "is required"),
        (("--every", "5", "--job", "f", "x"), "'x' is not NAME=VALUE"),
        (("--every", "5", "--job", "f", "--json", "[1]"), "needs an object"),
        (("--every", "5", "--job", "f", "--jitter", "-1"), "'-1' is out of range"),
        (("--every", "5", "--job", "f", "--priority", "12"), "priority 12: must be 0 to 9"),
        (("--every", "5", "--job", "f", "--overlap", "never"), "'never' is not one of"),
        (("--every", "5", "--job", "a/b"), "job 'a/b'"),
        (("--anchor", "2030-01-01", "--cron", "* * * * *", "--job", "f"), "--anchor needs"),
    ],
)
def test_invalid_schedule_is_a_usage_error_naming_the_field(
    schedule: Schedules, args: tuple[str, ...], said: str
) -> None:
    result = schedule("set", "s", *args)
    assert result.exit_code == 2
    assert said in result.stderr
    assert schedule("list").stdout == ""


@pytest.mark.parametrize("act", ["show", "next", "history", "pause", "resume", "run", "remove"])
def test_unknown_schedule_exits_1(schedule: Schedules, act: str) -> None:
    result = schedule(act, "nothing")
    assert (result.exit_code, result.stdout) == (1, "")
    assert result.stderr == "coord: no schedule 'nothing'\n"


def test_a_schedule_changes_between_a_job_and_a_pipeline(
    schedule: Schedules, tmp_path: Path
) -> None:
    source = tmp_path / "nightly.yaml"
    source.write_text("name: nightly\nstages: [{name: load, jobs: [{name: load}]}]")
    schedule(*SET, *JOB, "--queue", "mail", "--jitter", "5")
    assert "pipeline nightly" in schedule("set", "report", "--pipeline", str(source)).stdout
    after = schedule.json("set", "report", "--every", "60")
    assert (after["pipeline"]["name"], after["jitter_ms"]) == ("nightly", 5_000)
    assert schedule("set", "report", "--max-attempts", "2").exit_code == 2
    made = schedule("run", "report").stdout.strip()
    assert f"active    {made}" in schedule("show", "report").stdout
    assert "nightly (stages load;" in schedule("history", "report").stdout
    assert schedule.json("set", "report", *JOB)["pipeline"] is None


def test_a_schedule_is_titled_skipped_paused_until_and_copied(schedule: Schedules) -> None:
    first = schedule.json(*SET, *JOB, "--title", "早报", "--forget-after", "7d")["next_unix_ms"]
    assert "report skips 20" in schedule("skip", "report").stdout
    assert schedule.json("show", "report")["skips_unix_ms"] == [first]
    schedule.json("skip", "report", "--clear")
    assert schedule.json("show", "report")["next_unix_ms"] == first
    schedule.json("pause", "report", "--until", "2100-01-01")
    assert "(paused until 2100-01-01T00:00:00+01:00)  早报" in schedule("list").stdout
    assert "paused until 2100" in schedule("history", "report").stdout
    copy = schedule.json("set", "copy", "--like", "report", "to=bob")
    assert (copy["title"], copy["paused"], copy["forget_after_ms"]) == ("早报", True, 604_800_000)
    assert copy["job"]["args"] == {"to": "bob", "pages": [1, 2]}
    assert schedule("set", "copy", "--like", "report").exit_code == 2
