"""A run gives up its overlap lock while a dead job of its partitions closes its gate."""

from datetime import date, timedelta

import pytest

from coord.workers import App, Context, Kit, NoRetry, PipelineBuilder, QueueSize, Snooze, all_done

FIRST_DAY = date(2026, 3, 1)


class Nights:
    """A nightly pipeline whose runs share a staging area for three hours."""

    def __init__(self, gate=None, *, has_first_stage=False):
        self.app = app = App()
        self.kit = Kit(app, start="2026-03-02T00:00:00Z", check_failures=False)
        self.loaded = []
        staging = []
        snoozed = set()

        @app.job(queue="uploads", partition="{day}/shop", latest_wins=True)
        def upload(day: date, is_bad: bool) -> None:
            if is_bad:
                raise NoRetry("corrupt file")

        @app.job
        def prepare() -> None: ...

        @app.job
        def extract(ctx: Context) -> None:
            staging[:] = [ctx.run.period.day]

        @app.job
        def load(ctx: Context) -> None:
            if ctx.id not in snoozed:
                snoozed.add(ctx.id)
                raise Snooze(after="3h")
            self.loaded.append(ctx.run.period.day.day if staging == [ctx.run.period.day] else None)

        builder = PipelineBuilder("night")
        earlier = [builder.stage(prepare)()] if has_first_stage else []
        extracted = builder.stage(extract, gate=gate or all_done("uploads"), after=earlier)()
        builder.stage(load, after=extracted)()
        app.periodic("0 2 * * *", builder.build(), covers="previous day")
        self._upload = upload

    def upload(self, day, *, is_bad=False):
        self._upload.enqueue(FIRST_DAY + timedelta(days=day - 1), is_bad)


@pytest.mark.parametrize("gate", [all_done("uploads"), QueueSize("uploads", 1, "done")])
def test_a_bad_upload_holds_up_only_its_own_night(gate):
    nights = Nights(gate)
    with nights.kit as kit:
        nights.upload(1, is_bad=True)
        nights.upload(2)
        kit.advance(days=1, hours=3)  # the second night is working
        nights.upload(1)
        kit.advance(hours=6)
    assert nights.loaded == [2, 1]


def test_a_corrected_run_does_not_wait_for_a_run_that_waits_for_input():
    nights = Nights()
    with nights.kit as kit:
        nights.upload(1, is_bad=True)
        kit.advance(days=1, hours=3)
        nights.upload(1)
        kit.advance(hours=1)
        nights.upload(2)
        kit.advance(hours=6)
    assert nights.loaded == [1, 2]


@pytest.mark.parametrize("reason", ["no input", "has started"])
def test_other_runs_keep_their_turn(reason):
    nights = Nights(has_first_stage=reason == "has started")
    with nights.kit as kit:
        if reason != "no input":
            nights.upload(1, is_bad=True)
        nights.upload(2)
        kit.advance(days=1, hours=12)
        assert nights.loaded == []
        nights.upload(1)
        kit.advance(hours=7)
    assert nights.loaded == [1, 2]
