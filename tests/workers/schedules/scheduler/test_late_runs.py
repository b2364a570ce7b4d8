"""After an outage, a late run is the run of the latest missed time."""

from datetime import UTC, datetime
from itertools import pairwise

import pytest

from coord.workers import App, Context, Kit
from coord.workers.schedules.scheduler.chore import BATCH_SCHEDULES
from tests.workers.schedules.scheduler.test_merging import without_workers

pytestmark = pytest.mark.quick
START = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize("is_new_steward", [True, False])
def test_overdue_runs_of_all_schedules_start_in_the_order_of_their_times(is_new_steward):
    app = App()
    times = []

    @app.job
    def note(ctx: Context) -> None:
        times.append(ctx.run.due)

    count = BATCH_SCHEDULES + 6
    with Kit(app, start=START) as kit:
        for number in range(count):
            app.schedule(f"s{number}", f"{number % 60} {number * 7 % 24} * * *", note)
        if is_new_steward:
            kit.advance(hours=36, workers=False)
        else:
            kit.run()
            without_workers(kit, hours=36)
        kit.run()
    assert len(times) == count
    assert times == sorted(times)


@pytest.mark.parametrize("overlap", ["merge", "queue_all"])
@pytest.mark.parametrize(
    "skipped", [(1,), (2,), (3,), (4,), (1, 2), (2, 3), (1, 4), (1, 2, 3, 4)], ids=str
)
def test_waiting_times_can_be_skipped_after_an_edit_and_a_pause(overlap, skipped):
    app = App()
    intervals = []

    @app.job
    def load(ctx: Context) -> None:
        intervals.append(ctx.run.interval)

    times = {1: "01:00", 2: "02:00", 3: "03:10", 4: "04:10", 5: "05:10"}
    with Kit(app, start=START) as kit:
        app.schedule("load", "0 * * * *", load, overlap=overlap)
        kit.advance(hours=2, minutes=30, workers=False)
        kit.schedules.edit("load", cron="10 * * * *")
        kit.advance(hours=2, workers=False)
        kit.schedules.pause("load")
        lines = {
            f"{datetime.fromtimestamp(line.due_unix_ms / 1000, UTC):%H:%M}": line.occurrence
            for line in kit.schedules.day("2026-01-01").due_times
        }
        result = kit.schedules.act_on_occurrences("skip", [lines[times[n]] for n in skipped])
        assert not result.rejected
        kit.schedules.resume("load")
        kit.run()
        kit.advance(hours=1)
        outcomes = [line.outcome for line in kit.schedules.day("2026-01-01").due_times]
    wanted = [time for number, time in times.items() if number not in skipped]
    assert [f"{end:%H:%M}" for _, end in intervals] == wanted[-2 if overlap == "merge" else 0 :]
    assert {outcomes[number - 1] for number in skipped} == {"skipped"}
    assert all(earlier[1] == later[0] for earlier, later in pairwise(intervals))
