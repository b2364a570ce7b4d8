"""A job without retry options keeps its six hours, and the work that depends on it waits."""

import asyncio
import logging

import pytest

from coord.recipes.parts.paging import ask
from coord.workers import (
    App,
    Context,
    Drained,
    Flow,
    JobFailed,
    Kit,
    Order,
    PipelineBuilder,
    Retry,
    State,
    Unique,
)
from coord.workers.steward import failing_jobs


@pytest.fixture(autouse=True)
def _quiet(caplog):
    caplog.set_level(logging.CRITICAL, "workers")


class Shop:
    """Has the job `send`, which fails for negative items, and for all while the service is down."""

    def __init__(self, **options):
        self.app = App()
        self.kit = Kit(self.app, start="2026-03-02T00:30:00Z", check_failures=False)
        self.is_down = False
        self.error = FileNotFoundError("no such item")
        self.calls = []
        self.sent = {}
        self.notes = []

        @self.app.job(queue="out", **options)
        def send(item: int) -> None:
            self.calls.append((item, self.minute))
            if self.is_down:
                raise ConnectionRefusedError
            if item < 0 and self.error:
                raise self.error.with_traceback(None)
            self.sent[item] = self.minute

        @self.app.job
        def report() -> None:
            self.note("report")

        self.send = send
        self.report = report

    def __enter__(self):
        self.kit.__enter__()
        self._start_unix_ms = self.kit.now_unix_ms
        return self.kit

    def __exit__(self, *error):
        self.kit.__exit__(*error)

    @property
    def minute(self):
        return (self.kit.now_unix_ms - self._start_unix_ms) / 60_000

    def note(self, text: str) -> None:
        self.notes.append((text, int(self.minute)))

    def start_report(self, gate):
        builder = PipelineBuilder("report")
        builder.stage(self.report, gate=gate)()
        self.app.pipelines.start(builder.build())


# --- dependent work waits, although other jobs of the function succeed ---


def skip_if_dead(shop):
    order = Order("account", on_dead="skip")
    shop.send.options(order=order).enqueue(-1)
    shop.report.options(order=order).enqueue()


def wait_until_drained(shop):
    shop.send.enqueue(-1)
    shop.start_report(Drained("out"))


def continue_after_stage(shop):
    builder = PipelineBuilder("night")
    builder.stage(shop.report, after=builder.stage(shop.send, on_failure="continue")(-1))()
    shop.app.pipelines.start(builder.build())


def fan_out(shop):
    shop.parent.enqueue(is_fan_out=True)


def catch_failure(shop):
    shop.parent.enqueue(is_fan_out=False)


class ShopWithParent(Shop):
    def __init__(self, **options):
        super().__init__(**options)

        @self.app.job
        def parent(flow: Flow, is_fan_out: bool) -> None:
            if is_fan_out:
                flow.fan_out([self.send.call(-1), self.send.call(2)], concurrency=2)
            else:
                try:
                    self.send.enqueue(-1).result()
                except JobFailed:
                    flow.step(self.note, "report")
                    return
            flow.step(self.note, "report")

        self.parent = parent


DEPENDENTS = [skip_if_dead, wait_until_drained, continue_after_stage, fan_out, catch_failure]


@pytest.mark.parametrize("start", DEPENDENTS)
def test_dependent_work_waits_for_an_input_that_recovers(start):
    shop = ShopWithParent()
    with shop as kit:
        start(shop)
        shop.send.enqueue(1)
        kit.advance(minutes=20)
        shop.error = None
        kit.advance(minutes=10)
    assert shop.notes == [("report", int(shop.sent[-1]))]


@pytest.mark.parametrize("start", DEPENDENTS)
def test_dependent_work_continues_immediately_after_a_declared_error(start):
    shop = ShopWithParent(no_retry_for=[FileNotFoundError])
    with shop as kit:
        start(shop)
        kit.run()
    assert shop.notes == [("report", 0)]


def test_dependent_work_continues_after_six_hours():
    shop = Shop()
    with shop as kit:
        skip_if_dead(shop)
        shop.send.enqueue(1)
        kit.advance(hours=7)
    assert shop.notes == [("report", 360)]


@pytest.mark.parametrize("options", [{"covers": "previous hour"}, {"overlap": "queue_all"}])
def test_later_runs_do_not_overtake_a_failing_one(options):
    shop = Shop()
    hours = []

    @shop.app.periodic("0 * * * *", **options)
    @shop.app.job
    def load(ctx: Context) -> None:
        if ctx.run.due.hour == 2 and shop.error:
            raise shop.error
        hours.append(ctx.run.due.hour)

    with shop as kit:
        kit.advance(hours=3, workers=False)  # the first run succeeds just before the second fails
        kit.advance(hours=1)
        shop.error = None
        kit.advance(hours=1)
    assert hours == [1, 2, 3, 4, 5]


@pytest.mark.parametrize(("options", "expected"), [({}, [2, 1]), ({"catch_up_window": "30m"}, [2])])
def test_an_independent_period_is_retried_beyond_the_next_run(options, expected):
    shop = Shop()
    hours = []

    @shop.app.periodic("0 * * * *", covers="previous hour", overlap="allow", **options)
    @shop.app.job
    def load(ctx: Context) -> None:
        if ctx.run.due.hour == 1 and shop.minute < 110:
            raise shop.error
        hours.append(ctx.run.due.hour)

    with shop as kit:
        kit.advance(minutes=125)
    assert hours == expected


@pytest.mark.parametrize("is_bulk", [False, True])
def test_keep_keeps_a_failing_call(is_bulk):
    shop = Shop(unique=Unique(key="seat", policy="keep"))
    with shop as kit:
        shop.send.enqueue(-1)
        kit.advance(minutes=3)
        if is_bulk:
            shop.app.enqueue_many([shop.send.call(2), shop.report.call()])
        else:
            shop.send.enqueue(2)
        shop.error = None
        kit.advance(minutes=10)
    assert list(shop.sent) == [-1]


@pytest.mark.parametrize(
    ("options", "count"), [({}, 6), ({"unique": Unique(key="poll", policy="replace")}, 1)]
)
def test_equal_spawned_calls_all_run_unless_they_replace_each_other(options, count):
    shop = Shop(**options)

    @shop.app.periodic("*/5 * * * *")
    @shop.app.job
    def poll(ctx: Context) -> None:
        if shop.is_down:
            ctx.spawn(shop.send.call(1))

    with shop as kit:
        shop.is_down = True
        kit.advance(minutes=32)
        shop.is_down = False
        del shop.calls[:]
        kit.advance(minutes=15)
    assert len(shop.calls) == count


# --- fan-outs ---


def test_a_failing_job_frees_its_place_in_a_fan_out_but_not_the_limit():
    shop = Shop()
    running = set()
    counts = []

    @shop.app.job
    async def convert(item: int) -> None:
        running.add(item)
        counts.append(len(running))
        for _ in range(50):  # lets other admitted jobs start
            await asyncio.sleep(0)
        running.remove(item)
        if shop.is_down:
            raise ConnectionRefusedError
        shop.sent[item] = shop.minute

    @shop.app.job
    def album(flow: Flow) -> None:
        flow.fan_out([convert.call(item) for item in range(8)], concurrency=2)

    with shop as kit:
        shop.is_down = True
        album.enqueue()
        kit.advance(minutes=3)
        assert kit.counts("default")[State.PARKED] == 0
        shop.is_down = False
        kit.advance(minutes=10)
    assert (len(shop.sent), max(counts)) == (8, 2)


def test_a_fan_out_of_one_keeps_its_order():
    shop = Shop()

    @shop.app.job
    def migrate(flow: Flow) -> None:
        flow.fan_out([shop.send.call(item) for item in (-1, 2, 3)], concurrency=1)

    with shop as kit:
        migrate.enqueue()
        kit.advance(minutes=3)
        shop.error = None
        kit.advance(minutes=3)
    assert list(shop.sent) == [-1, 2, 3]


# --- the times of retries ---


def test_the_end_of_an_outage_wakes_the_retries_oldest_first_and_once():
    shop = Shop()
    with shop as kit:
        shop.is_down = True
        for item in (1, 2, 3, -1):
            shop.send.enqueue(item)
        kit.advance(minutes=20)
        shop.is_down = False
        for item in range(4, 10):
            shop.send.enqueue(item)
            kit.advance(minutes=4)
    assert list(shop.sent)[:4] == [4, 1, 2, 3]
    assert shop.sent[3] < 21
    minutes = [int(minute) for item, minute in shop.calls if item == -1 and minute > 20]
    assert minutes == [20, 30, 40]


def test_a_wakeup_does_not_read_the_retries_that_have_piled_up(monkeypatch):
    shop = Shop()
    read_entries = []

    async def count_entries(client, read):
        reply = await ask(client, read)
        read_entries.extend(reply.kvs)
        return reply

    monkeypatch.setattr(failing_jobs, "PAGE_ENTRIES", 2)
    monkeypatch.setattr(failing_jobs, "ask", count_entries)
    with shop as kit:
        shop.error = Retry(after="1h")
        shop.app.enqueue_many(shop.send.call(-item) for item in range(10, 40))
        kit.run()
        shop.error = Retry()
        for item, minute in {-1: 0, 1: 6, -2: 7, 2: 13}.items():
            shop.send.options(delay=f"{minute}m").enqueue(item)
        kit.advance(minutes=14)
    assert shop.calls[-1][0] == -2
    assert len(read_entries) < 40  # only the first of the two wakeups reads the old ones


def test_a_wakeup_leaves_the_last_attempt_at_the_end_of_the_six_hours():
    shop = Shop()
    with shop as kit:
        bad = shop.send.enqueue(-1)
        kit.advance(minutes=345)
        shop.send.enqueue(1)
        kit.advance(minutes=14)
        assert bad.status().state is State.LATER
        kit.advance(minutes=2)
        assert (bad.status().state, shop.calls[-1]) == (State.DEAD, (-1, 360))


def test_waiting_work_does_not_change_the_backoff():
    shop = Shop()
    with shop as kit:
        shop.send.options(order="quiet").enqueue(-1)
        shop.send.options(order="busy").enqueue(-2)
        for _ in range(30):
            shop.send.options(order="busy").enqueue(1)
            kit.advance(minutes=1)
    quiet, busy = ([minute for item, minute in shop.calls if item == bad] for bad in (-1, -2))
    assert quiet == busy


def test_a_stated_wait_is_neither_shortened_nor_extended():
    shop = Shop(order="account")
    shop.error = Retry(after="10m")
    with shop as kit:
        shop.send.enqueue(-1)
        for item in range(25):
            shop.send.enqueue(item)
            shop.send.options(order=f"other.{item}").enqueue(item)
            kit.advance(minutes=4)
    assert [minute for item, minute in shop.calls if item == -1] == list(range(0, 101, 10))


def test_a_spawned_job_is_retried_before_the_next_run_spawns_newer_data():
    shop = Shop()

    @shop.app.periodic("0 * * * *")
    @shop.app.job
    def read_stock(ctx: Context) -> None:
        ctx.spawn(shop.send.call(ctx.run.due.hour))

    with shop as kit:
        shop.is_down = True
        kit.advance(minutes=89)
        shop.is_down = False
        kit.advance(minutes=15)
    assert list(shop.sent) == [1, 2]
