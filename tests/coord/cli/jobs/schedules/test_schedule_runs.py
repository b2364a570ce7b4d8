"""`coord schedule run`, `runs` and `backfill`."""

from unittest.mock import Mock

import pytest

from coord.workers.schedules.manual_runs import backfill_plan, single_run
from coord.workers.schedules.scheduler.repairs import Repairs
from tests.coord.cli.jobs.schedules.test_schedule import Schedules

WEEK = ("backfill", "n", "--from", "2025-12-20", "--to", "2025-12-26")


@pytest.fixture
def schedule() -> Schedules:
    made = Schedules()
    made.json(
        "set",
        "n",
        "--cron",
        "30 0 * * *",
        "--zone",
        "Europe/Berlin",
        "--job",
        "load",
        "--param",
        "zip=none",
    )
    return made


def test_a_day_is_run_and_listed(schedule: Schedules) -> None:
    job_id = schedule.json("run", "n", "--due", "2025-12-20", "--param", "zip=10115")["job"]
    (run,) = schedule.json("runs", "n")["runs"]
    assert (run["id"], run["due"], run["state"]) == (job_id, "2025-12-20T00:30:00+01:00", "waiting")
    assert "2025-12-20 00:30 CET" in schedule("runs", "n").stdout


def test_intervals_are_listed_with_their_holes(schedule: Schedules) -> None:
    schedule.json("run", "n", "--due", "2025-12-20", "--param", "zip=10115")
    period = ("intervals", "n", "--from", "2025-12-20", "--to", "2025-12-21")
    found = [(each["state"], each["params"]) for each in schedule.json(*period)["intervals"]]
    assert found == [("waiting", {"zip": "10115"}), ("missing", {})]
    holes = schedule(*period, "--holes").stdout
    assert ("missing" in holes, "waiting" in holes) == (True, False)


def test_a_backfill_is_previewed_paused_and_cancelled(schedule: Schedules) -> None:
    lines = schedule(*WEEK, "--dry-run").stdout.splitlines()
    assert (lines[0], lines[-1]) == ("n: 7 runs would start", "  2025-12-26 00:30 CET")
    assert schedule.json(*WEEK, "--max-running", "2")["jobs"] == 7
    schedule.json("backfill", "n", "--pause")
    assert "is paused: 0 of 7 runs started, 2 at a time" in schedule("runs", "n").stdout
    schedule.json("backfill", "n", "--resume")
    assert not schedule.json("runs", "n")["backfill"]["paused"]
    assert [schedule("backfill", "n", "--cancel").exit_code for _ in range(2)] == [0, 1]


def test_a_backfill_of_holes_names_what_it_leaves_out(schedule: Schedules) -> None:
    schedule.json("run", "n", "--due", "2025-12-21")
    said = schedule(*WEEK, "--missing", "--dry-run")
    assert said.stdout.startswith("n: 6 runs would start")
    assert said.stderr == "left out as waiting: 2025-12-21 00:30 CET\n"


@pytest.mark.parametrize("command", [("run", "n", "--due", "2025-12-20"), WEEK])
@pytest.mark.parametrize(
    ("options", "removed"), [(("--nothing-removed",), ()), (("--removed", "load"), ("load",))]
)
def test_removed_options_are_passed_to_the_repair(schedule, monkeypatch, command, options, removed):
    monkeypatch.setattr(single_run, "Repairs", spy := Mock(wraps=Repairs))
    monkeypatch.setattr(backfill_plan, "Repairs", spy)
    assert schedule(*command, "--nothing-removed", "--removed", "load").exit_code == 2
    assert schedule(*command, *options).exit_code == 0
    assert spy.call_args.args[-1].removed == removed


@pytest.mark.parametrize("options", [(), ("--pause", "--cancel"), ("--cancel", "--dry-run")])
def test_unclear_requests_are_refused(schedule: Schedules, options: tuple[str, ...]) -> None:
    assert schedule("backfill", "n", *options).exit_code == 2


@pytest.mark.parametrize("command", ["run", "set"])
@pytest.mark.parametrize(("name", "warns"), [("rate", True), ("zip", False)])
def test_a_rounded_parameter_is_warned_of(schedule, command, name, warns):
    said = schedule(command, "n", "--param", f"{name}=1.00000000000000000001").stderr
    assert ("is rounded to 1.0" in said) is warns


def test_a_list_of_runs_that_is_cut_says_so_and_has_the_newest(schedule: Schedules) -> None:
    ids = [schedule.json("run", "n", "--overlap")["job"] for _ in range(2)]
    assert [each["id"] for each in schedule.json("runs", "n", "-n", "1")["runs"]] == ids[1:]
    assert "raise --limit" in schedule("runs", "n", "-n", "1").stderr
    assert not schedule("runs", "n", "-n", "2").stderr
