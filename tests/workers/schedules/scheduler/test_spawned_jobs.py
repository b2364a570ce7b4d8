"""The progress of the jobs that a run has spawned; stopping them, and continuing."""

from collections import Counter
from datetime import timedelta

import pytest

from coord.errors import Refused
from coord.workers import App, Context, Kit, Limit, NoRetry, Unique
from coord.workers.child import spawned_jobs
from coord.workers.formatting.run_text import progress_text
from coord.workers.jobs.operations import fan_outs
from coord.workers.steward import families

START = "2026-03-01T08:59:59Z"


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    monkeypatch.setattr(fan_outs, "BATCH_JOBS", 4)
    monkeypatch.setattr(spawned_jobs, "INLINE_JOBS_MAX", 60)


class Shop:
    def __init__(self, count: int, **options):
        self.app = app = App(strict=True)
        self.sent = Counter()
        self.errors = {}
        app.declare_limit("provider", Limit(rate=10, period="1s"))

        @app.job(queue="mail", limits=["provider"], **options)
        async def send(to: int) -> None:
            if to in self.errors:
                raise self.errors[to]
            self.sent[to] += 1

        @app.job
        def campaign(ctx: Context) -> None:
            ctx.spawn(send.call(to) for to in range(count))

        self.send, self.campaign = send, campaign

    def start(self, **settings):
        self.app.schedule("promo", "0 9 * * *", self.campaign.call(), **settings)

    @property
    def progress(self):
        return self.app.schedules.runs("promo")[-1].progress


@pytest.mark.parametrize(
    ("count", "options"),
    [
        (60, {}),
        (120, {}),
        (120, {"expires_after": "1m", "result_ttl": 0}),
        (120, {"unique": Unique(per_run=True)}),
        (120, {"delay": "1s"}),
    ],
)
def test_a_stopped_run_continues_and_sends_each_message_once(count, options):
    shop = Shop(count, **options)
    with Kit(shop.app, start=START) as kit:
        shop.start()
        kit.advance(seconds=3)
        sent = len(shop.sent)
        progress = shop.progress
        assert 0 < sent == progress.done == count - progress.waiting
        assert timedelta() < progress.time_left < timedelta(minutes=1)
        assert shop.app.schedules.day("2026-03-01").due_times[0].progress == progress
        warnings = []
        shop.app.schedules.pause("promo", stop_runs=True, warn=warnings.append)
        assert f"{sent} spawned jobs were done before the stop, and {count - sent}" in warnings[0]
        kit.advance(hours=3)
        assert (len(shop.sent), shop.progress.stopped, shop.progress.waiting) == (
            sent,
            count - sent,
            0,
        )
        shop.app.schedules.continue_run("promo")
        kit.advance(seconds=1)
        stopped = shop.app.schedules.stop_runs("promo")
        assert (stopped.done, stopped.stopped) == (len(shop.sent), count - len(shop.sent))
        shop.app.schedules.continue_run("promo")
        kit.advance(seconds=30)
        assert shop.sent == Counter(range(count))
        assert str(shop.progress) == f"{count:,} of {count:,} done"
        with pytest.raises(Refused, match="has no stopped jobs"):
            shop.app.schedules.continue_run("promo")


def test_a_worker_starts_no_job_of_a_stopped_run_that_is_still_in_its_queue(monkeypatch):
    async def find_nothing(*args):
        return []

    monkeypatch.setattr("coord.workers.schedules.scheduler.unfinished_runs.find_all", find_nothing)
    shop = Shop(60)
    with Kit(shop.app, start=START) as kit:
        shop.start()
        kit.advance(seconds=2)
        sent = len(shop.sent)
        shop.app.schedules.stop_runs("promo")
        kit.advance(seconds=20)
        assert (len(shop.sent), shop.progress.stopped) == (sent, 60 - sent)
        shop.app.schedules.continue_run("promo")
        kit.advance(seconds=20)
        assert shop.sent == Counter(range(60))


def test_another_job_does_not_wait_behind_the_whole_run():
    shop = Shop(120)
    with Kit(shop.app, start=START) as kit:
        shop.start()
        kit.advance(seconds=2)
        shop.send.enqueue(-1)
        kit.advance(seconds=5)
        assert -1 in shop.sent
        assert len(shop.sent) < 90


def test_only_failed_jobs_are_retried_while_the_run_stays_stopped():
    shop = Shop(60)
    shop.errors = {1: NoRetry("no such phone"), 2: ConnectionError("provider is down")}
    with Kit(shop.app, start=START) as kit:
        shop.start()
        kit.advance(seconds=2)
        assert (shop.progress.failed, shop.progress.retrying) == (1, 1)
        assert "provider is down" in shop.progress.error
        shop.app.schedules.pause("promo", stop_runs=True)
        shop.errors = {}
        before = Counter(shop.sent)
        shop.app.schedules.continue_run("promo", failed=True)
        kit.advance(minutes=1)
        assert shop.sent - before == {1: 1}
        shop.app.schedules.continue_run("promo")
        kit.advance(minutes=1)
        assert shop.sent == Counter(range(60))

        async def read_actions():
            return [record.action async for _, record in (await shop.app.store()).activity.newest()]

        assert shop.app.wait(read_actions())[:2] == ["continue run", "retry failed"]


def test_dead_jobs_of_a_finished_run_are_retried_once():
    shop = Shop(10)
    shop.errors = {1: NoRetry("no such phone"), 2: NoRetry("no such phone")}
    with Kit(shop.app, start=START) as kit:
        shop.start()
        kit.advance(minutes=1)
        del shop.errors[1]
        shop.app.schedules.continue_run("promo", failed=True)
        kit.advance(minutes=1)
        assert str(shop.progress) == "9 of 10 done, 1 failed"
        assert progress_text(shop.progress).startswith("[##################..] 9 of 10 done")
        assert progress_text(shop.progress).endswith("no such phone")


def test_a_job_that_was_cancelled_by_itself_is_not_continued():
    shop = Shop(50)
    with Kit(shop.app, start=START) as kit:
        shop.start()
        kit.advance(seconds=1)
        key = kit.client.get(b"coord/queue/mail/parked/", prefix=True).kvs[-1].key
        shop.app.handle("mail:" + key.rpartition(b"/")[2].decode()).cancel()
        shop.app.schedules.stop_runs("promo")
        shop.app.schedules.continue_run("promo")
        kit.advance(minutes=1)
        assert shop.sent == Counter(range(49))
        assert str(shop.progress) == "49 of 50 done, 1 cancelled"


def test_a_run_that_was_repeated_is_not_continued():
    shop = Shop(50)
    with Kit(shop.app, start=START) as kit:
        shop.start()
        kit.advance(seconds=2)
        shop.app.schedules.stop_runs("promo")
        (first,) = shop.app.schedules.runs("promo")
        shop.app.schedules.run("promo", due=first.due, again=True)
        with pytest.raises(Refused, match="was repeated as"):
            shop.app.schedules.continue_run("promo", first.id)


def test_a_stopped_run_is_deleted_when_it_has_left_the_history():
    shop = Shop(120)
    with Kit(shop.app, start=START) as kit:
        shop.start(keep_runs=10)
        kit.advance(seconds=2)
        shop.app.schedules.stop_runs("promo")
        sent = len(shop.sent)
        shop.app.schedule("promo", "0 9 * * *", shop.send.call(-1), keep_runs=10)
        kit.advance(days=20)
        assert kit.client.get(b"coord/group/@spawned/", prefix=True).count == 0
        assert len(shop.sent) == sent + 1


def test_the_total_includes_what_spawned_jobs_spawn(monkeypatch):
    monkeypatch.setattr(families, "MERGED_RECORDS", 16)
    app = App()

    @app.job
    async def count_down(ctx: Context, left: int) -> None:
        if left:
            ctx.spawn(count_down.call(left - 1))

    with Kit(app, start=START) as kit:
        app.schedule("promo", "0 9 * * *", count_down.call(100))
        kit.advance(seconds=2)
        assert str(app.schedules.runs("promo")[0].progress) == "100 of 100 done"
        assert len(kit.client.get(b"coord/group/@spawned/", prefix=True).kvs) <= 16


def test_a_run_whose_job_is_retrying_shows_the_error():
    shop = Shop(0)
    shop.errors = {1: ConnectionError("provider is down")}
    with Kit(shop.app, start=START) as kit:
        shop.app.schedule("promo", "0 9 * * *", shop.send.call(1))
        kit.advance(seconds=2)
        (run,) = shop.app.schedules.runs("promo")
        assert (run.state, run.progress) == ("running", None)
        assert run.error == "retrying after: ConnectionError: provider is down"
        assert shop.app.schedules.day("2026-03-01").due_times[0].note == run.error
