"""A repair repeats no finished work and hides no unfinished work, whatever has happened since."""

from collections.abc import Callable, Iterator
from datetime import date
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from coord.errors import Misuse, Refused
from coord.workers import (
    AllOf,
    AnyOf,
    App,
    Context,
    ForEach,
    Kit,
    NoRetry,
    Pipeline,
    RunDone,
    RunTime,
    Signal,
    Skip,
    Stage,
    State,
    all_done,
    listed,
    template,
)
from coord.workers.doctor.run_findings import run_findings
from coord.workers.doctor.run_health import read_run_health
from coord.workers.errors import NotEnded, NothingToRetry, UnknownPipeline
from coord.workers.gates.upstream_times import awaited_due_times
from coord.workers.jobs.run_info import ERROR_CHARS_MAX, RunInfo
from coord.workers.pipelines.run import LEFT_BEHIND, STALE
from coord.workers.timetable.calendar import Calendar, Gap
from coord.workers.timetable.intervals import Cause, Fired, Interval
from coord.workers.timetable.ledger import Ledger
from coord.workers.timetable.rule_versions import RuleVersion
from coord.workers.timetable.rules import Cron, Every
from coord.workers.timetable.times import parse_time

app = App()
ran: list[str] = []
broken: set[str] = set()
DAY = date(2026, 1, 1)


@app.job
def work(ctx: Context, name: str) -> list[str]:
    label = f"{name} {ctx.run.day.day}"
    if label in broken:
        raise NoRetry("broken")
    if f"skip {label}" in broken:
        raise Skip
    ran.append(label)
    return ["ann", "bob"]


@app.job(queue="uploads")
def upload() -> None: ...


@app.job
def mail(ctx: Context, name: str) -> None:
    ran.append(f"{name} {ctx.run.day.day}")


@pytest.fixture
def kit() -> Iterator[Kit]:
    ran.clear()
    broken.clear()
    with Kit(app) as kit:
        yield kit


def stage(name: str, does: str = "", **options: Any) -> Stage:
    return Stage(name, listed(work.call(does or name)), **options)


def sending(name: str = "send", source: str = "scan", job: Any = work) -> Stage:
    return Stage(name, for_each=ForEach(source, template(job), "name"))


def release(*stages: Stage, name: str = "s", line: str = "0 1 * * *", **settings: Any) -> None:
    pipeline = Pipeline(name, stages, fail_fast=False)
    app.schedule(name, line, pipeline, **{"overlap": "queue_all", **settings})


def fail(kit: Kit, *more: Stage) -> str:
    """Run one night, in which only bob gets nothing."""
    release(stage("scan"), sending(), *more, last_day=DAY)
    broken.add("bob 1")
    kit.advance(hours=2)
    broken.clear()
    ran.clear()
    return str(app.schedules.runs("s")[0].id)


def give_up(kit: Kit, _: str = "") -> None:
    app.pipelines.give_up(kit.jobs(state=State.DEAD)[0].id, "no file")


def days(name: str = "s", **only: Any) -> list[int]:
    return [each.due.day for each in app.schedules.intervals(name, **only)]


WAYS: dict[str, Callable[[Kit, str], object]] = {
    "job retry": lambda kit, made: app.jobs.replay(kit.jobs(state=State.DEAD)[0].id),
    "pipeline retry": lambda kit, made: app.pipelines.retry(made),
    "run": lambda kit, made: app.schedules.run("s", due=DAY),
    "failed": lambda kit, made: app.schedules.start_backfill("s", DAY, failed=True),
    "backfill": lambda kit, made: app.schedules.start_backfill("s", DAY, DAY),
}


@pytest.mark.parametrize("way", WAYS)
def test_every_way_continues_by_the_current_definition(kit: Kit, way: str) -> None:
    made = fail(kit, stage("old", after=("send",)))
    kit.advance(days=9)
    release(stage("check"), stage("look", "scan", after=("check",)), sending("post", "look"))
    WAYS[way](kit, made)
    kit.run()
    assert [each for each in ran if each.endswith(" 1")] == ["check 1", "bob 1"]
    assert app.pipelines.status(made).lacks == ()


@pytest.mark.parametrize(
    "stages", [(stage("scan", "other"), sending()), (stage("scan"), sending("send", job=mail))]
)
def test_changed_jobs_repeat_nothing_and_the_run_says_so(kit: Kit, stages: Any) -> None:
    fail(kit)
    release(*stages, last_day=DAY)
    warnings: list[str] = []
    app.schedules.run("s", due=DAY, warn=warnings.append)
    kit.run()
    assert ran == ["bob 1"]
    assert "--again runs the new ones" in warnings[0]
    assert "with an earlier definition" in app.schedules.runs("s")[-1].error


def test_repairing_a_waiting_run_refuses_a_finished_stage_with_a_new_name_and_function(kit):
    release(stage("audit"), stage("post", after=("audit",), gate=Signal("go")))
    kit.advance(hours=2)
    changed = Stage("rebate", listed(mail.call("audit")))
    release(changed, stage("post", after=("rebate",), gate=Signal("go")))
    with pytest.raises(Refused, match="--stage rebate --again"):
        app.schedules.run("s", due=DAY)
    pipeline = app.schedules.runs("s")[-1].id
    app.pipelines.retry(pipeline, keep_replaced=True)
    kit.run()
    assert ran == ["audit 1"]
    assert "with an earlier definition" in app.pipelines.status(pipeline).lacks[0]


def test_repairing_a_waiting_run_reports_a_finished_stage_with_a_new_function(kit):
    name = "audit"
    release(stage("audit"), stage("post", after=("audit",), gate=Signal("go")))
    kit.advance(hours=2)
    changed = Stage(name, listed(mail.call("audit")))
    release(changed, stage("post", after=(name,), gate=Signal("go")))
    warnings = []
    pipeline = app.schedules.run("s", due=DAY, warn=warnings.append)
    kit.run()
    assert ran == ["audit 1"]
    assert f"--stage {name} --again" in warnings[0]
    assert "with an earlier definition" in app.pipelines.status(pipeline).lacks[0]
    app.pipelines.retry(pipeline, name, again=True)
    kit.run()
    assert ran == ["audit 1", "audit 1"]
    assert app.pipelines.status(pipeline).lacks == ()


def test_a_stage_with_other_arguments_is_not_taken_for_a_removed_one(kit: Kit) -> None:
    made = fail(kit, stage("north"))
    release(stage("scan"), stage("west"), last_day=DAY)
    app.pipelines.retry(made)
    kit.run()
    assert (ran, days(holes=True)) == (["west 1"], [])
    assert "stage send: it was removed" in app.schedules.runs("s")[-1].error


@pytest.mark.parametrize("way", ["run", "failed", "backfill"])
def test_a_run_that_cannot_continue_is_refused(kit: Kit, way: str) -> None:
    app.pipelines.remove(made := fail(kit))
    with pytest.raises(Refused, match=r"would repeat its finished jobs.*--again"):
        WAYS[way](kit, made)


@pytest.mark.parametrize("way", ["job retry", "pipeline retry", "run", "failed"])
def test_a_repair_that_is_typed_again_repeats_nothing(kit: Kit, way: str) -> None:
    WAYS[way](kit, fail(kit))
    kit.run()
    with pytest.raises(NothingToRetry, match="--again"):
        app.schedules.run("s", due=DAY)


@pytest.mark.parametrize("way", ["job retry", "pipeline retry", "give up"])
def test_a_run_that_was_replaced_is_not_continued(kit: Kit, way: str) -> None:
    made = fail(kit)
    app.schedules.run("s", due=DAY, again=True)
    kit.run()
    with pytest.raises(Refused, match="was run again"):
        (WAYS | {"give up": give_up})[way](kit, made)
    assert (len(kit.jobs(state=State.DEAD)), app.pipelines.status(made).lacks) == (1, ())


def test_a_day_that_was_marked_as_done_is_continued(kit: Kit) -> None:
    fail(kit)
    app.schedules.mark_done("s", DAY, reason="later")
    app.schedules.run("s", due=DAY)
    kit.run()
    assert ran == ["bob 1"]


def test_a_failed_run_is_kept_until_it_is_given_up(kit: Kit) -> None:
    made = fail(kit)
    kit.advance(days=30)
    assert app.pipelines.status(made).causes
    app.schedules.mark_done("s", DAY, reason="too late")
    kit.advance(days=2)
    with pytest.raises(UnknownPipeline):
        app.pipelines.status(made)


def test_a_good_day_is_repeated_only_with_again(kit: Kit) -> None:
    release(stage("scan"))
    kit.advance(hours=2)
    for request in (app.schedules.plan_run, app.schedules.run):
        with pytest.raises(NothingToRetry, match=r"has succeeded.*--again"):
            request("s", due=DAY)
    warnings: list[str] = []
    assert app.schedules.start_backfill("s", DAY, warn=warnings.append) == ()
    assert "--again" in warnings[0]
    kit.run()
    assert ran == ["scan 1"]
    app.schedules.run("s", due=DAY, again=True)
    kit.run()
    assert ran == ["scan 1", "scan 1"]


@pytest.mark.parametrize("overlap", [False, True])
def test_a_waiting_day_is_not_doubled_and_takes_a_new_definition(kit: Kit, overlap: bool) -> None:
    release(stage("load", gate=AllOf((Signal("north"), Signal("south")))))
    app.schedules.signal("s", "north", DAY)
    kit.advance(hours=2)
    with pytest.raises(NotEnded) as refusal:
        app.schedules.run("s", due=DAY, overlap=overlap)
    assert "--" not in str(refusal.value)
    release(stage("load", gate=Signal("north")))
    app.schedules.run("s", due=DAY, overlap=overlap)
    kit.run()
    assert ran == ["load 1"]


def test_a_run_that_waits_for_a_renamed_function_continues(kit: Kit) -> None:
    app.jobs.pause("default")
    release(stage("load"))
    kit.advance(hours=2)
    release(Stage("load", listed(mail.options(queue="other").call("new"))))
    app.schedules.run("s", due=DAY)
    kit.run()
    app.jobs.resume("default")
    kit.run()
    assert (ran, days(holes=True)) == (["new 1"], [])


@pytest.mark.parametrize("way", ["run", "failed"])
def test_a_new_job_takes_the_place_of_the_dead_one(kit: Kit, way: str) -> None:
    app.schedule("s", "0 1 * * *", work.call("job"))
    broken.add("job 1")
    kit.advance(hours=2)
    broken.clear()
    WAYS[way](kit, "")
    kit.run()
    assert (ran, kit.jobs(state=State.DEAD)) == (["job 1"], [])


def test_the_stages_behind_a_job_that_was_given_up_run(kit: Kit) -> None:
    release(stage("rates"), stage("report", after=("rates",)))
    broken.add("rates 1")
    kit.advance(hours=2)
    app.pipelines.give_up(kit.jobs(state=State.DEAD)[0].id, "no file")
    kit.run()
    (run,) = app.schedules.runs("s")
    assert (ran, run.state, "given up: no file" in run.error) == (["report 1"], "done", True)


@app.job
def convert(rate: list[str]) -> None:
    ran.append("convert")


@app.job
def estimate(rate: list[str] | None) -> None:
    ran.append(f"estimate {rate}")


def without_rates(kit: Kit, job: Any, *, fail_fast: bool = False) -> str:
    taking = Stage("take", (template(job),), inputs={"rate": "rates"})
    stages = (stage("rates"), taking, stage("report", after=("take",)))
    app.schedule("s", "0 1 * * *", Pipeline("s", stages, fail_fast=fail_fast))
    broken.add("rates 1")
    kit.advance(hours=2)
    return str(app.schedules.runs("s")[0].id)


@pytest.mark.parametrize("fail_fast", [False, True])
@pytest.mark.parametrize("is_marked", [False, True])
def test_a_result_that_a_job_needs_is_not_given_up(
    kit: Kit, is_marked: bool, fail_fast: bool
) -> None:
    made = without_rates(kit, convert, fail_fast=fail_fast)
    marking = partial(app.pipelines.mark_done, made, "rates", "no file")
    do_without = marking if is_marked else partial(give_up, kit)
    before = app.pipelines.status(made)
    with pytest.raises(Refused, match=f"'rate' of convert cannot be None.*mark-done {made} take"):
        do_without()
    assert (app.pipelines.status(made), len(kit.jobs(state=State.DEAD))) == (before, 1)
    app.pipelines.mark_done(made, "take", "no rates")
    kit.run()
    do_without()
    kit.run()
    assert (ran, days(holes=True), len(app.pipelines.status(made).lacks)) == (["report 1"], [], 2)


def test_a_job_that_accepts_none_runs_without_a_result(kit: Kit, caplog: Any) -> None:
    without_rates(kit, estimate)
    give_up(kit)
    kit.run()
    assert ran == ["estimate None", "report 1"]
    assert "stage take: its argument 'rate' will be None" in caplog.text


def test_failures_in_two_stages_are_given_up_one_by_one(kit: Kit) -> None:
    stages = (stage("a"), stage("b"), stage("report", after=("a", "b")))
    app.schedule("s", "0 1 * * *", Pipeline("s", stages, fail_fast=True))
    broken.update(("a 1", "b 1"))
    kit.advance(hours=2)
    while kit.jobs(state=State.DEAD):
        give_up(kit)
        kit.run()
    assert (ran, days(holes=True)) == (["report 1"], [])


def warned(kit: Kit) -> list[str]:
    """Return what the doctor says about the schedule."""
    health = app.wait(read_run_health(app.wait(app.store()).job_space))
    found = (it for it in run_findings(health, kit.now_unix_ms) if it.problem != "outdated")
    return [it.text for it in found if it.about == "schedule s"]


def begins_early(kit: Kit, before: int, after: int, hours: int = 1) -> bool:
    """Upload before the due time and hours after it; return whether the run began in between."""
    had = len(ran)
    for _ in range(before):
        upload.enqueue()
    kit.advance(hours=1 + hours)
    has_begun = len(ran) > had
    for _ in range(after):
        upload.enqueue()
    kit.advance(hours=23 - hours)
    return has_begun


@pytest.mark.parametrize("hours", [1, 9])
@pytest.mark.usefixtures("earlier_schedules")
def test_an_early_duplicate_job_does_not_shift_later_counts_permanently(
    kit: Kit, hours: int
) -> None:
    release(stage("load", gate=all_done("uploads", 2)))
    assert [begins_early(kit, before, 1, hours) for before in (1, 2, 2)] == [False, True, True]
    assert days(outdated=True) == [2, 3]
    assert not begins_early(kit, 1, 1, hours)
    assert (len(ran), days(outdated=True), warned(kit)) == (4, [2, 3], [])


@pytest.mark.parametrize("timeout", ["6h", 0])
@pytest.mark.usefixtures("earlier_schedules")
def test_a_renamed_stage_does_not_count_the_straggler_of_its_last_night(
    kit: Kit, timeout: Any
) -> None:
    for name, before in (("load", 1), ("load", 2), ("read", 1), ("load", 1)):
        release(stage(name, gate=all_done("uploads", 2), gate_timeout=timeout))
        assert begins_early(kit, before, 1) == (before == 2)
    assert (len(ran), days(outdated=True)) == (4, [2])


@pytest.mark.usefixtures("earlier_schedules")
def test_jobs_that_may_be_of_either_run_are_shown_until_a_timeout_decides(kit: Kit) -> None:
    release(stage("load", gate=all_done("uploads", 2)))
    assert begins_early(kit, 2, 1)
    assert begins_early(kit, 1, 1)
    assert days(outdated=True) == [1, 2]
    assert "a gate_timeout" in warned(kit)[0]
    release(stage("load", gate=all_done("uploads", 2), gate_timeout="6h"))
    assert [begins_early(kit, 1, 1) for _ in range(2)] == [True, False]
    assert (days(outdated=True), warned(kit)) == ([1, 2, 3], [])


@pytest.mark.usefixtures("earlier_schedules")
def test_a_whole_early_count_is_kept_but_shown_if_the_stage_has_waited(kit: Kit) -> None:
    release(stage("load", gate=all_done("uploads", 1)))
    assert [begins_early(kit, *it) for it in ((0, 1), (1, 1), (0, 0))] == [False, True, True]
    assert (days(outdated=True), len(warned(kit))) == ([2], 1)


@pytest.mark.usefixtures("earlier_schedules")
def test_a_whole_doubled_count_ends_with_the_next_punctual_night(kit: Kit) -> None:
    release(stage("load", gate=all_done("uploads", 2)))
    assert [begins_early(kit, *it) for it in ((2, 2), (2, 0), (0, 2))] == [True, True, False]


@pytest.mark.parametrize("timeout", ["6h", 0])
@pytest.mark.usefixtures("earlier_schedules")
def test_only_a_timeout_tells_a_whole_doubled_count_from_early_jobs(kit: Kit, timeout: Any) -> None:
    release(stage("load", gate=all_done("uploads", 2), gate_timeout=timeout))
    begins_early(kit, 2, 2)
    assert begins_early(kit, 0, 2) == (not timeout)
    assert days(outdated=True) == ([1] if timeout else [])


@pytest.mark.parametrize(("timeout", "loads"), [(0, 2), ("30h", 1)])
@pytest.mark.usefixtures("earlier_schedules")
def test_only_a_gate_timeout_stops_an_early_job_counting_for_the_next_run(
    kit: Kit, timeout: Any, loads: int
) -> None:
    release(stage("load", gate=all_done("uploads", 2), gate_timeout=timeout))
    kit.advance(hours=2)
    for count, hours in ((2, 1), (1, 20), (1, 25)):  # the third upload is of the second night
        app.enqueue_many([upload.call()] * count)
        kit.advance(hours=hours)
    assert ran == ["load 1"]
    kit.advance(hours=2)
    assert len(ran) == loads
    assert any("a gate_timeout" in it for it in warned(kit)) == (not timeout)
    upload.enqueue()
    kit.advance(hours=25)
    assert ran == ["load 1", "load 2"]  # no job is counted twice


@pytest.mark.usefixtures("earlier_schedules")
def test_a_run_that_is_redone_at_once_leaves_its_straggler_to_no_other(kit: Kit) -> None:
    release(stage("load", gate=all_done("uploads", 2)))
    begins_early(kit, 1, 1)
    for count, hours in ((2, 2), (1, 1)):
        app.enqueue_many([upload.call()] * count)
        kit.advance(hours=hours)
    assert len(app.schedules.start_backfill("s", DAY, outdated=True)) == 1
    kit.advance(hours=21)
    assert (begins_early(kit, 1, 1), days(outdated=True)) == (False, [])


@pytest.mark.usefixtures("earlier_schedules")
def test_the_doctor_warns_of_a_run_that_has_waited_for_the_jobs_of_the_next(kit: Kit) -> None:
    release(stage("load", gate=all_done("uploads", 2)))
    begins_early(kit, 1, 0)
    assert warned(kit) == []
    begins_early(kit, 2, 0)
    assert (ran, len(warned(kit))) == (["load 1"], 1)


@pytest.mark.usefixtures("earlier_schedules")
def test_a_count_without_a_timeout_keeps_early_jobs_for_the_next_night(
    kit: Kit, caplog: Any
) -> None:
    release(stage("load", gate=all_done("uploads", 1)))
    assert "gate_timeout" not in caplog.text
    upload.enqueue()
    kit.advance(hours=2)
    for _ in range(2):
        upload.enqueue()  # an hour after a run that has not had to wait
        kit.advance(hours=24)
    assert (ran, days(outdated=True)) == (["load 1", "load 2", "load 3"], [])
    assert warned(kit) == []


@pytest.mark.parametrize("timeout", ["6h", 0])
@pytest.mark.usefixtures("earlier_schedules")
def test_a_doubled_upload_outdates_its_night_and_shifts_no_other(kit: Kit, timeout: Any) -> None:
    release(stage("load", gate=all_done("uploads", 2), gate_timeout=timeout))
    kit.advance(hours=2)
    for night, count in enumerate((3, 2)):
        for number in range(count):
            assert len(ran) == night + (number > 1)
            upload.enqueue()
            kit.run()
        assert days(outdated=True) == [1]
        kit.advance(days=1)


def test_the_days_of_a_pause_until_a_time_are_holes(kit: Kit) -> None:
    release(stage("load", gate=Signal("go")))
    release(stage("report", gate=RunDone("s")), name="r", line="0 2 * * *")
    app.schedules.pause("s", until="2026-01-03")
    for day in (1, 2, 3):
        app.schedules.signal("s", "go", DAY.replace(day=day))
    kit.advance(days=3)
    assert (ran, days(holes=True)) == (["load 3"], [1, 2])
    assert app.schedules.intervals("s")[-1].start.day == 2
    app.schedules.start_backfill("s", DAY, missing=True)
    kit.run()
    assert [each for each in ran if "report" in each] == ["report 1", "report 2", "report 3"]


@pytest.mark.usefixtures("earlier_schedules")
def test_the_first_of_two_holes_does_not_starve_the_second_of_its_uploads(kit: Kit) -> None:
    release(stage("load", gate=all_done("uploads", 1), gate_timeout="6h"))
    app.schedules.pause("s", until="2026-01-03")
    for _ in range(2):
        upload.enqueue()
        kit.advance(days=1)
    app.schedules.start_backfill("s", DAY, missing=True)
    kit.advance(hours=2)
    assert ran == ["load 1", "load 2"]


def test_a_pause_that_the_next_run_has_covered_has_no_holes() -> None:
    rule = Every(interval_ms=10, calendar=Calendar(gaps=(Gap("pause", 11, 35),)))
    covering = Fired(1, "", Interval(40, Cause.DUE, 40, 10))
    assert Ledger([RuleVersion(rule)], [covering]).interval_starts(10, 50, 9) == {40: 10, 50: 40}


def test_a_late_signal_outdates_its_day(kit: Kit) -> None:
    release(stage("load", gate=AnyOf((Signal("go"), RunTime("06:00")))))
    app.schedules.signal("s", "go", DAY)
    kit.advance(days=2)
    assert days(outdated=True) == []
    app.schedules.signal("s", "go", "2026-01-02")
    assert days(outdated=True) == [2]


@pytest.mark.parametrize(
    ("fails", "is_repeated", "outdated"),
    [("load", False, []), ("load", True, []), ("sum", True, [1]), ("sum", False, [1])],
)
def test_a_signal_counts_as_used_only_if_all_work_of_its_stage_came_after_it(
    kit: Kit, fails: str, is_repeated: bool, outdated: list[int]
) -> None:
    gate = AnyOf((Signal("go"), RunTime("02:00")))
    release(stage("load", gate=gate), stage("sum", after=("load",)))
    broken.add(f"{fails} 1")
    if is_repeated:
        app.schedules.signal("s", "go", DAY)
    kit.advance(hours=3)
    broken.clear()
    app.schedules.signal("s", "go", DAY)
    app.schedules.run("s", due=DAY)
    kit.run()
    assert (days(holes=True), days(outdated=True)) == ([], outdated)


@pytest.mark.parametrize(("late", "outdated"), [("north", [1]), ("south", [])])
def test_the_repair_of_one_shop_uses_only_its_own_late_signal(
    kit: Kit, late: str, outdated: list[int]
) -> None:
    gate = AnyOf((AllOf((Signal("north"), Signal("south"))), RunTime("02:00")))
    release(Stage("load", listed(work.call("north"), work.call("south")), gate=gate))
    broken.add("south 1")
    kit.advance(hours=3)
    broken.clear()
    app.schedules.signal("s", late, DAY)
    app.schedules.run("s", due=DAY)
    kit.run()
    assert (ran, days(outdated=True)) == (["north 1", "south 1"], outdated)


@pytest.mark.parametrize("awaited", ["", "load"])
@pytest.mark.parametrize("first", [0, 8])
def test_a_single_stage_outdates_what_has_waited_for_it(kit: Kit, awaited: str, first: int) -> None:
    release(stage("load"), last_day=DAY)
    release(stage("report", gate=RunDone("s", awaited)), name="r", line="0 2 * * *", last_day=DAY)
    kit.advance(days=first, hours=3)
    warnings: list[str] = []
    app.schedules.run("s", due=DAY, stage="load", warn=warnings.append)
    kit.advance(days=8)
    assert "`coord schedule backfill r --from 2026-01-01T02:00:00Z --outdated`" in warnings[0]
    assert days("r", outdated=True) == [1]


def test_a_skipped_day_lets_no_later_one_overtake_a_failed_one(kit: Kit) -> None:
    release(stage("scan"), stage("carry", after=("scan",), gate=RunDone("s")))
    broken.update(("carry 1", "skip scan 2"))
    kit.advance(days=3)
    assert "carry 3" not in ran
    broken.discard("carry 1")
    app.schedules.run("s", due=DAY)
    kit.run()
    assert [each for each in ran if "carry" in each] == ["carry 1", "carry 3"]


def test_monday_waits_for_its_own_load_like_the_other_working_days() -> None:
    monday = RunInfo(parse_time("2026-01-05T02:00"), parse_time("2026-01-02T02:00"))
    dues = awaited_due_times(monday, Ledger([RuleVersion(Cron("0 3 * * *"))]), is_own=False)
    assert dues[-1] == parse_time("2026-01-05T03:00")


def test_a_wait_for_the_coming_night_gets_a_warning(kit: Kit, caplog: Any) -> None:
    release(stage("load"), line="30 23 * * *")
    release(stage("report", gate=RunDone("s")), name="r", line="0 7 * * *")
    assert 'RunDone("s", same_day=False)' in caplog.text


def test_a_report_in_the_morning_waits_for_last_nights_load(kit: Kit, caplog: Any) -> None:
    release(stage("load"), line="30 23 * * *")
    kit.advance(hours=8)
    release(stage("report", gate=RunDone("s", same_day=False)), name="r", line="0 7 * * *")
    broken.add("load 2")
    kit.advance(days=2)
    assert (ran, caplog.text.count("same_day")) == (["load 1", "report 2"], 0)
    broken.clear()
    app.schedules.run("s", due="2026-01-02")
    kit.run()
    assert ran[2:] == ["load 2", "report 3"]
    warnings: list[str] = []
    app.schedules.run("s", due=DAY, again=True, warn=warnings.append)
    kit.run()
    assert ("--from 2026-01-02T07" in warnings[0], days("r", outdated=True)) == (True, [2])


def test_a_deadline_that_may_be_a_time_of_day_is_refused(kit: Kit) -> None:
    with pytest.raises(Misuse, match='write "07:30"'):
        release(stage("load"), finish_by=7.30)


@app.job
def add_up(parts: list[list[str]], title: str = "old") -> None:
    ran.append(f"{title} {len(parts)}")


def adding_up(**args: str) -> Stage:
    return Stage("sum", (template(add_up, **args),), inputs={"parts": ("send",)})


def test_the_advice_for_a_changed_stage_runs_its_new_jobs(kit: Kit) -> None:
    made = fail(kit, stage("pay", "old"))
    release(stage("scan"), sending(), stage("pay", "new"), stage("added"), last_day=DAY)
    app.schedules.run("s", due=DAY)
    kit.run()
    ran.clear()
    app.pipelines.retry(made, "pay", again=True)
    kit.run()
    assert (ran, app.pipelines.status(made).lacks) == (["new 1"], ())


@pytest.mark.parametrize("has_ended_well", [False, True])
def test_a_changed_stage_that_reruns_takes_its_new_jobs(kit: Kit, has_ended_well: bool) -> None:
    tolerant = replace(sending(), on_failure="continue")
    release(stage("scan"), tolerant, adding_up(), stage("end", after=("sum",)), last_day=DAY)
    broken.update(("bob 1", "end 1"))
    kit.advance(hours=2)
    broken.clear()
    made = str(app.schedules.runs("s")[0].id)
    release(stage("scan"), tolerant, adding_up(title="new"), stage("added"), last_day=DAY)
    if has_ended_well:
        app.pipelines.retry(made)
        kit.run()
    app.pipelines.retry(made, "send")
    kit.run()
    assert (ran[-1], app.pipelines.status(made).lacks) == ("new 2", ())


def test_a_definition_passed_to_a_retry_survives_the_next_repair(kit: Kit) -> None:
    made = fail(kit, adding_up())
    release(stage("scan"), sending(), adding_up(title="new"), last_day=DAY)
    own = Pipeline("s", (stage("scan"), sending(), adding_up(title="own")), fail_fast=False)
    app.pipelines.retry(made, definition=own)
    kit.run()
    app.pipelines.retry(made, "sum", again=True)
    kit.run()
    assert ran == ["bob 1", "own 2", "own 2"]


def test_a_stage_that_skips_only_when_it_reruns_says_so(kit: Kit) -> None:
    release(stage("load"), last_day=DAY)
    kit.advance(hours=2)
    broken.add("skip load 1")
    for _ in range(2):
        app.pipelines.retry(str(app.schedules.runs("s")[0].id), "load", again=True)
        kit.run()
        assert app.schedules.runs("s")[-1].error == f"stage load: {LEFT_BEHIND}"


def test_a_stage_that_runs_alone_leaves_its_mark_on_those_that_took_its_data(kit: Kit) -> None:
    release(stage("scan"), sending(), adding_up(), last_day=DAY)
    kit.advance(hours=2)
    for alone, behind in (("scan", "send"), ("send", "sum")):
        warnings: list[str] = []
        app.schedules.run("s", due=DAY, stage=alone, warn=warnings.append)
        kit.run()
        assert f"--stage {behind} --again" in warnings[0]
        assert app.schedules.runs("s")[-1].error == f"stage {behind}: {STALE}"
    app.schedules.run("s", due=DAY, stage="sum")
    kit.run()
    assert app.schedules.runs("s")[-1].error == ""


def test_no_text_makes_a_run_outdated(kit: Kit) -> None:
    release(stage("scan", gate=Signal("data")), last_day=DAY)
    kit.advance(hours=2)
    app.pipelines.mark_done(str(app.schedules.runs("s")[0].id), "scan", STALE)
    kit.run()
    assert days(outdated=True) == []


def with_late_input(kit, *more, age=0):
    release(stage("scan", gate=AnyOf((Signal("data"), RunTime("1m")))), *more, last_day=DAY)
    kit.advance(days=age, hours=2)
    app.schedules.signal("s", "data", due=DAY)


@pytest.mark.parametrize("age", [0, 9])
def test_one_stage_leaves_a_day_outdated_while_others_have_its_old_results(kit, age):
    with_late_input(kit, sending(), age=age)
    app.schedules.start_backfill("s", DAY, outdated=True, stage="scan")
    kit.advance(days=9)
    assert "stage send" in app.schedules.intervals("s", outdated=True)[0].outdated_by
    app.schedules.start_backfill("s", DAY, outdated=True)
    kit.run()
    assert (ran.count("bob 1"), days(outdated=True)) == (2, [])


def test_one_stage_after_the_other_brings_a_day_up_to_date(kit):
    with_late_input(kit, stage("ask", gate=Signal("go")), sending())
    app.pipelines.mark_done(str(app.schedules.runs("s")[0].id), "ask", "x" * ERROR_CHARS_MAX)
    kit.run()
    for alone, outdated in (("scan", [1]), ("send", [])):
        app.schedules.run("s", due=DAY, stage=alone)
        kit.run()
        assert days(outdated=True) == outdated


def test_one_stage_that_fails_in_its_own_pipeline_leaves_a_day_outdated(kit):
    with_late_input(kit, age=9)
    broken.add("scan 1")
    for outdated in ([1], []):
        app.schedules.start_backfill("s", DAY, outdated=True, stage="scan")
        kit.run()
        assert days(outdated=True) == outdated
        broken.clear()


@pytest.mark.parametrize(("hours", "marked"), [(2, "stage"), (5, "stage"), (5, "day")])
def test_a_signal_after_a_mark_outdates_the_day(kit, hours, marked):
    gate = AllOf((Signal("early"), Signal("late")))
    release(stage("load", gate=gate, gate_timeout="3h"), last_day=DAY)
    app.schedules.signal("s", "early", due=DAY)
    kit.advance(hours=hours)
    if marked == "day":
        app.schedules.mark_done("s", DAY, reason="no data")
    else:
        app.pipelines.mark_done(str(app.schedules.runs("s")[0].id), "load", "no data")
    kit.run()
    assert days(outdated=True) == []
    app.schedules.signal("s", "late", due=DAY)
    app.schedules.start_backfill("s", DAY, outdated=True)
    kit.run()
    assert (ran, days(outdated=True)) == (["load 1"], [])


@pytest.mark.usefixtures("earlier_schedules")
def test_the_night_after_a_mark_counts_only_its_own_jobs(kit):
    release(stage("load", gate=all_done("uploads", 3)))
    kit.advance(hours=2)
    app.enqueue_many([upload.call()] * 2)
    kit.run()
    app.pipelines.mark_done(str(app.schedules.runs("s")[0].id), "load", "a shop is closed")
    kit.advance(days=1)
    for expected in ([], [], ["load 2"]):
        upload.enqueue()
        kit.run()
        assert ran == expected


@app.job
def price(ctx: Context) -> None:
    ran.append(f"rate {ctx.run.params['rate']}")


def release_rate(rate):
    gate = AnyOf((Signal("data"), RunTime("1m")))
    release(Stage("price", listed(price.call()), gate=gate), params={"rate": rate}, last_day=DAY)


@pytest.mark.parametrize("age", [0, 9])
def test_an_outdated_day_is_redone_with_its_own_parameters(kit, age):
    release_rate(1)
    kit.advance(hours=2)
    app.schedules.run("s", due=DAY, params={"rate": 2}, again=True)
    for options in ({"stage": "price"}, {}, {"params": {"rate": 3}}):
        kit.advance(days=age, hours=1)
        app.schedules.signal("s", "data", due=DAY)
        app.schedules.start_backfill("s", DAY, outdated=True, **options)
    kit.run()
    assert ran == ["rate 1", "rate 2", "rate 2", "rate 2", "rate 3"]


def test_a_stage_runs_alone_with_an_old_default_only_on_request(kit):
    release_rate(1)
    kit.advance(hours=2)
    app.schedules.start_backfill("s", DAY, stage="price")
    kit.run()
    release_rate(2)
    with pytest.raises(Refused, match="old value of rate"):
        app.schedules.start_backfill("s", DAY, stage="price")
    app.schedules.start_backfill("s", DAY, stage="price", params={"rate": 1})
    kit.run()
    assert ran == ["rate 1"] * 3
    assert len({run.id for run in app.schedules.runs("s")}) == 1


@pytest.mark.parametrize("is_approved", [False, True])
def test_a_repair_warns_if_an_earlier_approval_releases_its_results(kit, caplog, is_approved):
    approved = replace(adding_up(), gate=Signal("ok"))
    release(stage("scan"), sending(), approved, stage("file", gate=Signal("paid")), last_day=DAY)
    kit.advance(hours=2)
    made = str(app.schedules.runs("s")[0].id)
    if is_approved:
        app.pipelines.signal(made, "ok")
    kit.run()
    app.pipelines.retry(made, "scan", again=True)
    assert ("stage sum: the signal ok was given before" in caplog.text) == is_approved
