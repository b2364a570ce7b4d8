"""Every view of a schedule's past agrees with what its jobs have received."""

import random
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import msgspec
import pytest

from coord import Misuse, Refused
from coord.workers import App, Context, Kit, Snooze
from coord.workers.doctor.missed_runs import read_lost_due_times
from coord.workers.jobs.keys import Places
from coord.workers.jobs.run_info import RunInfo, unwatched
from coord.workers.schedules.fate_names import FATE_NAMES
from coord.workers.schedules.schedule import ScheduleState
from coord.workers.schedules.scheduler import starting
from coord.workers.schedules.scheduler.ledger_rows import record_step
from coord.workers.timetable.intervals import Cause, Interval
from coord.workers.timetable.ledger import ROWS_MAX, Fate, with_row
from tests.workers.pipelines.sales import doctor

GOLDEN = Path(__file__).parents[2] / "golden" / "schedule-ledger-9.jsonl"
START = datetime(2031, 3, 27, 0, 10, tzinfo=UTC)  # shortly before Berlin's clocks change
HOUR_MS = 3_600_000
POLICIES = ("merge", "merge", "skip", "queue", "queue_all", "cancel_old", "allow")
ZONES = ("UTC", "Europe/Berlin", "Asia/Kolkata")
DROPPED_FATES = (Fate.MISSED, Fate.OVERLAPPED, Fate.DROPPED, Fate.UNCOVERED)
FATE_OF_NOTE = {names.note: fate for fate, names in FATE_NAMES.items() if names.note}


class History:
    """One schedule, whose job notes the interval of each success. It is slow on request."""

    def __init__(self, reads="interval"):
        self.app = App()
        self.reads = reads
        self.is_slow = False
        self.starts = {}

        @self.app.job
        def load(ctx: Context) -> None:
            if self.is_slow:
                raise Snooze(after="5h")
            getattr(ctx.run, reads)
            run = unwatched(ctx.run)
            assert run.due_unix_ms not in self.starts
            self.starts[run.due_unix_ms] = run.previous_unix_ms

        self.load = load

    def is_inside_a_run(self, due):
        return any(start < due < end for end, start in self.starts.items())


def read_lines(kit):
    today = datetime.fromtimestamp(kit.now_unix_ms / 1000, UTC).date()
    return kit.schedules.day(START.date(), last_day=today, name="s", limit=1_000).due_times


def act(kit, history, chance):
    """Do one random thing, and let some time pass."""
    store = kit.schedules
    with suppress(Refused, Misuse):
        match chance.randrange(10):
            case 0:
                history.is_slow = not history.is_slow
            case 1:
                store.pause("s")
            case 2:
                until = datetime.fromtimestamp(kit.now_unix_ms / 1000, UTC) + timedelta(hours=15)
                store.pause("s", until=until)
            case 3 | 4:
                store.resume("s")
            case 5:
                store.edit("s", overlap=chance.choice(POLICIES))
            case 6:
                store.edit("s", cron=f"{chance.choice((0, 30))} {chance.choice((3, 5))},15 * * *")
            case 7:
                store.edit("s", zone=chance.choice(ZONES))
            case action:
                lines = [line for line in read_lines(kit) if line.outcome in ("planned", "waiting")]
                for line in chance.sample(lines, min(len(lines), 1)):
                    to = datetime.fromtimestamp(line.due_unix_ms / 1000 + 4_000, UTC)
                    if action == 8:
                        store.act_on_occurrences("move", [line.occurrence], to=to)
                    else:
                        store.act_on_occurrences("skip", [line.occurrence])
    if chance.random() < 0.3:
        kit.advance(hours=chance.choice((7, 26, 62)), workers=False)
    else:
        kit.advance(hours=chance.choice((7, 26)))


def read_lost_times(kit):
    """Return the count and the latest of the times that the doctor reports, if there are any."""
    losses = read_lost_due_times(kit._world.store.job_space, [kit.schedules.get("s")])
    return [(lost.count, lost.due_unix_ms) for lost in kit._wait_for(losses)]


def check_doctor(kit, history, fates):
    """It reports exactly the missed times, and those that a reader of the day has not covered."""
    reported = {Fate.MISSED, Fate.UNCOVERED} if history.reads == "day" else {Fate.MISSED}
    lost = [due for due, fate in fates.items() if fate in reported]
    assert read_lost_times(kit) == ([(len(lost), max(lost))] if lost else [])


def check_views(kit, history, *, has_older_steward):
    lines = {
        line.due_unix_ms: line
        for line in read_lines(kit)
        if line.due_unix_ms <= kit.now_unix_ms and not line.moved_to_unix_ms
    }
    records = {record.due_unix_ms: record for record in kit.schedules.intervals("s")}
    assert {due for due, line in lines.items() if line.outcome == "done"} == history.starts.keys()
    assert {due for due, record in records.items() if record.state == "done"} == {*history.starts}
    has_cancelled_run = any(line.outcome == "cancelled" for line in lines.values())
    fates = {due: FATE_OF_NOTE.get(line.note) for due, line in lines.items()}
    for due, fate in fates.items():
        assert has_older_steward or fate is not Fate.UNRECORDED
        if fate is Fate.MERGED:
            assert history.is_inside_a_run(due) or has_cancelled_run
        elif fate in DROPPED_FATES and due in records:  # a rule that never ran has no intervals
            assert records[due].is_hole
            assert history.reads != "interval" or not history.is_inside_a_run(due)
    holes = [due for due, record in records.items() if record.is_hole]
    assert not {*holes} & history.starts.keys()
    if history.reads == "day" and Fate.UNCOVERED in fates.values():
        assert any("did not take place" in finding.text for finding in doctor(kit, "schedule"))
    if not has_older_steward:
        check_doctor(kit, history, fates)
    with suppress(Refused):  # an edit has given an occurrence another time
        planned = kit.schedules.plan_backfill("s", START, missing=True, warn=len)
        assert {round(time.timestamp() * 1000) for time in planned} <= {*holes}


def record_step_without_rows(places, schedule, before, plan):
    return plan.state, record_step(places, schedule, before, plan)[1]


def run_history(seed, monkeypatch):
    chance = random.Random(seed)
    history = History(chance.choice(("interval", "day", "params")))
    has_older_steward = seed % 4 == 3
    with Kit(history.app, start=START) as kit:
        history.app.schedule(
            "s",
            "0 3,15 * * *",
            history.load,
            overlap=chance.choice(POLICIES),
            zone=chance.choice(ZONES),
            covers_interval=history.reads == "interval",
        )
        for _ in range(7):
            with monkeypatch.context() as patch:
                if has_older_steward and chance.random() < 0.5:
                    patch.setattr(starting, "record_step", record_step_without_rows)
                act(kit, history, chance)
        history.is_slow = False
        kit.schedules.resume("s")
        kit.advance(hours=6)
        check_views(kit, history, has_older_steward=has_older_steward)


@pytest.mark.parametrize(
    "batch", [0, *(pytest.param(batch, marks=pytest.mark.campaign) for batch in range(1, 50))]
)
def test_all_views_agree_with_what_the_jobs_received(batch, monkeypatch):
    for seed in range(batch * 20, batch * 20 + 20):
        run_history(seed, monkeypatch)


def test_a_waiting_time_that_an_edit_drops_is_not_called_merged():
    history = History()
    history.is_slow = True
    with Kit(history.app, start=START) as kit:
        history.app.schedule("s", "0 * * * *", history.load)
        kit.advance(hours=2)
        kit.schedules.edit("s", overlap="skip")
        history.is_slow = False
        kit.advance(hours=6)
        kit.advance(hours=3, workers=False)
        kit.run()
        fates = [FATE_OF_NOTE.get(line.note) for line in read_lines(kit)]
    assert fates[1:4] == [Fate.DROPPED, Fate.OVERLAPPED, Fate.OVERLAPPED]
    assert fates[7:11] == [None, Fate.MISSED, Fate.MISSED, None]


def read_fates(kit):
    """Return the fate of each past time without a run, or its outcome if it has no note."""
    lines = [line for line in read_lines(kit) if line.due_unix_ms <= kit.now_unix_ms]
    return [FATE_OF_NOTE.get(line.note, line.outcome) for line in lines]


@pytest.mark.parametrize(
    ("steps", "missed_count"),
    [
        (("cancel_old", "resume"), 2),
        (("cancel_old", "skip", "rule", "resume"), 2),
        (("cancel_old", "resume", "pause", "resume"), 2),
        (("resume", "cancel_old"), 4),  # the resume had released the times of the pause
    ],
)
def test_times_that_were_overdue_before_a_pause_are_missed_in_every_view(steps, missed_count):
    history = History()
    with Kit(history.app, start=START) as kit:
        store = kit.schedules
        history.app.schedule("s", "0 */6 * * *", history.load, overlap="queue_all")
        kit.advance(hours=14, workers=False)
        store.pause("s")
        kit.advance(hours=12, workers=False)
        for step in steps:
            if step in POLICIES:
                store.edit("s", overlap=step)
            elif step == "rule":
                store.edit("s", cron="0 */6 * 3 *")
            else:
                getattr(store, step)("s")
        kit.run()
        assert read_fates(kit) == [Fate.MISSED] * missed_count + ["paused"] * (4 - missed_count)
        assert read_lost_times(kit) == [
            (missed_count, read_lines(kit)[missed_count - 1].due_unix_ms)
        ]
        assert store.get("s").state.missed == missed_count


def test_a_pause_drops_the_overdue_time_that_could_still_start_and_misses_older_ones():
    history = History()
    with Kit(history.app, start=START) as kit:
        history.app.schedule("s", "0 * * * *", history.load, overlap="skip")
        kit.advance(hours=3, workers=False)
        kit.schedules.pause("s")
        assert read_fates(kit) == [Fate.MISSED, Fate.MISSED, Fate.DROPPED]
        assert read_lost_times(kit) == [(2, read_lines(kit)[1].due_unix_ms)]


def test_with_catch_up_latest_the_doctor_omits_the_misses_that_a_later_run_has_replaced():
    history = History()
    with Kit(history.app, start=START) as kit:
        history.app.schedule("s", "0 * * * *", history.load, overlap="skip", catch_up="latest")
        kit.advance(hours=3, workers=False)
        kit.run()
        assert read_fates(kit) == [Fate.MISSED, Fate.MISSED, "done"]
        assert read_lost_times(kit) == []


def test_a_run_that_cannot_be_enqueued_is_missed_in_every_view(monkeypatch):
    def refuse(*args):
        raise Misuse("too large")

    history = History()
    with Kit(history.app, start=START) as kit:
        history.app.schedule("s", "0 * * * *", history.load)
        monkeypatch.setattr(starting, "enqueue", refuse)
        kit.advance(hours=2)
        assert read_fates(kit) == [Fate.MISSED, Fate.MISSED]
        assert read_lost_times(kit) == [(2, read_lines(kit)[1].due_unix_ms)]


def test_a_time_after_an_early_resume_is_a_hole_if_a_late_run_does_not_cover_it():
    history = History("day")
    with Kit(history.app, start=START) as kit:
        history.app.schedule("s", "0 3 * * *", history.load)
        kit.schedules.pause("s", until=START + timedelta(days=1))
        kit.schedules.resume("s")
        kit.advance(hours=30, workers=False)
        kit.run()
        assert read_fates(kit) == [Fate.UNCOVERED, "done"]
        due = read_lines(kit)[0].due_unix_ms
        assert read_lost_times(kit) == [(1, due)]
        assert due in [run.due_unix_ms for run in kit.schedules.intervals("s") if run.is_hole]


def test_an_outage_and_a_long_overlap_are_one_row_each():
    history = History()
    history.is_slow = True
    with Kit(history.app, start=START) as kit:
        history.app.schedule("s", "*/10 * * * *", history.load, overlap="skip")
        kit.advance(hours=2)
        kit.advance(days=2, workers=False)
        kit.run()
        rows = kit.schedules.get("s").state._rows
    assert [fate for _, _, fate in rows] == ["overlapped", "missed", "overlapped"]


def test_the_doctor_reports_an_outage_whose_row_has_left_the_history():
    history = History()
    with Kit(history.app, start=START) as kit:
        history.app.schedule("s", "0 * * * *", history.load, overlap="skip", keep_runs=10)
        kit.advance(hours=3, workers=False)
        kit.advance(hours=12)
        assert read_lines(kit)[0].outcome == "unknown"
        assert [count for count, _ in read_lost_times(kit)] == [2]


def test_the_rows_between_two_runs_are_bounded():
    rows = ()
    for time in range(100):
        rows = with_row(rows, (time, time + 1, (Fate.MISSED, Fate.OVERLAPPED)[time % 2]))
    assert len(rows) == ROWS_MAX
    assert rows[-1] == (99, 100, Fate.OVERLAPPED)


def test_every_fate_has_published_names():
    assert FATE_NAMES.keys() == {*Fate}


def test_the_records_are_written_and_read_as_in_the_golden_file():
    rows = ((0, HOUR_MS, Fate.MISSED), (HOUR_MS, 2 * HOUR_MS, Fate.OVERLAPPED))
    due = 72 * HOUR_MS
    records = (
        ScheduleState(2 * HOUR_MS, _rows=rows),
        Interval(
            due,
            Cause.DUE,
            merged_from_unix_ms=24 * HOUR_MS,
            _rows=((0, HOUR_MS, Fate.DROPPED),),
            _notes_reads=True,
        ),
        RunInfo(due, 0, _notes_reads=True),
        Places(b"coord/").run_read("billing", due, "interval").decode(),
    )
    for record, line in zip(records, GOLDEN.read_bytes().splitlines(), strict=True):
        assert msgspec.json.encode(record) == line
        assert msgspec.json.decode(line, type=type(record)) == record
