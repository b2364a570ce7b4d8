"""A job that fails alone holds up other work for five minutes. An outage is waited for."""

import asyncio
import logging
from collections import Counter
from itertools import pairwise

import pytest

from coord.workers import (
    AllOf,
    App,
    Context,
    Drained,
    Flow,
    JobFailed,
    Kit,
    NoneDead,
    Order,
    PipelineBuilder,
    Retry,
    Snooze,
    State,
    Unique,
)
from coord.workers.job_reasons import _explain_delay

SKIPPED = Order("account.{item}", on_dead="skip")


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
                raise self.error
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

    def explain(self, handle):
        return _explain_delay(self.kit._world.store.job_space, handle.status().job).words

    def count_aside(self):
        return len(self.kit.client.get(self.app.places.aside(), prefix=True).kvs)


# --- the program says how it continues ---


@pytest.mark.quick
def test_a_dispensable_job_is_dead_after_five_minutes():
    shop = Shop(order=SKIPPED)
    with shop as kit:
        bad = shop.send.enqueue(-1)
        shop.send.enqueue(1)
        kit.advance(minutes=5)
        assert "its next attempt is the last, because" in shop.explain(bad)
        kit.advance(seconds=2)
        assert bad.status().state is State.DEAD


@pytest.mark.parametrize("options", [{"retry_for": "1h"}, {"max_attempts": 20}])
def test_stated_retries_are_obeyed(options):
    shop = Shop(order=SKIPPED, **options)
    with shop as kit:
        bad = shop.send.enqueue(-1)
        shop.send.enqueue(1)
        shop.start_report(Drained("out"))
        kit.advance(minutes=55)
        assert (bad.status().state, shop.notes) == (State.LATER, [])


def test_the_first_victim_of_an_outage_is_waited_for_although_no_other_job_can_fail():
    shop = Shop(order=Order("account", on_dead="skip"))
    with shop as kit:
        shop.send.enqueue(1)
        kit.advance(seconds=1)
        shop.is_down = True
        shop.send.enqueue(2)
        shop.start_report(Drained("out"))
        kit.advance(minutes=15)
        shop.is_down = False
        kit.advance(minutes=5)
    assert (list(shop.sent), shop.notes) == ([1, 2], [("report", int(shop.sent[2]))])


@pytest.mark.parametrize("options", [{"order": SKIPPED}, {}])
@pytest.mark.parametrize("error", [TimeoutError, ConnectionRefusedError])
def test_an_outage_of_one_provider_is_waited_for_although_other_jobs_succeed(error, options):
    shop = Shop(**options)
    shop.error = error
    with shop as kit:
        first = shop.send.enqueue(-1)
        shop.start_report(Drained("out"))
        for item in range(2, 12):
            shop.app.enqueue_many([shop.send.call(-item), shop.send.call(item)])
            kit.advance(minutes=3)
        assert "shows that a service is unavailable" in shop.explain(first)
        shop.error = None
        kit.advance(minutes=35)
    assert (len(shop.sent), shop.notes) == (21, [("report", int(max(shop.sent.values())))])


def test_one_success_in_an_outage_kills_no_job():
    shop = Shop(order=SKIPPED)
    with shop as kit:
        handles = [shop.send.enqueue(-item) for item in range(1, 6)]
        kit.advance(minutes=20)
        assert "no recent success of send" in shop.explain(handles[0])
        shop.send.enqueue(1)
        kit.advance(minutes=30)
        assert "as in an outage" in shop.explain(handles[0])
        assert {handle.status().state for handle in handles} == {State.LATER}


def test_a_late_success_does_not_make_the_first_victims_of_an_outage_look_bad():
    shop = Shop(order=SKIPPED)
    with shop as kit:
        first = shop.send.enqueue(-1)
        kit.advance(seconds=1)
        shop.send.enqueue(1)
        kit.advance(seconds=1)
        shop.app.enqueue_many(shop.send.call(-item) for item in range(2, 6))
        kit.advance(minutes=30)
        assert first.status().state is State.LATER


@pytest.mark.parametrize(("quota", "minutes"), [(3, 1), (8, 15)])
def test_a_fan_out_loses_nothing_to_a_rate_limit(quota, minutes):
    shop = Shop()
    requests = Counter()

    @shop.app.job
    def fetch(item: int) -> None:
        requests[window := shop.minute // minutes] += 1
        if requests[window] > quota:
            raise ValueError("too many requests")
        shop.sent[item] = shop.minute

    @shop.app.job
    def fetch_all(flow: Flow) -> None:
        flow.fan_out([fetch.call(item) for item in range(24)], concurrency=10)

    with shop as kit:
        fetch_all.enqueue()
        kit.advance(hours=2)
    assert len(shop.sent) == 24


def test_a_bad_input_is_given_up_ten_minutes_after_the_victims_of_an_outage_recover():
    shop = Shop(order=SKIPPED)
    with shop as kit:
        shop.is_down = True
        bad, *_ = (shop.send.enqueue(item) for item in (-1, 1, 2))
        kit.advance(minutes=20)
        shop.is_down = False
        shop.send.enqueue(3)
        kit.advance(minutes=11)
        assert (bad.status().state, list(shop.sent)) == (State.DEAD, [3, 1, 2])


def test_a_tolerant_stage_continues_without_several_bad_items():
    shop = Shop()

    @shop.app.job
    def list_items() -> list[int]:
        return [-item if item % 4 == 1 else item for item in range(20)]

    builder = PipelineBuilder("night")
    sent = builder.stage(shop.send, on_failure="continue")(builder.stage(list_items)().each())
    builder.stage(shop.report, after=sent)()
    with shop as kit:
        shop.app.pipelines.start(builder.build())
        kit.advance(minutes=10)
    assert (len(shop.sent), shop.notes) == (15, [("report", 5)])


def test_only_a_parent_that_continues_shortens_the_retries_of_its_child():
    shop = Shop()

    @shop.app.job
    def continues(flow: Flow) -> None:
        try:
            shop.send.enqueue(-1).result()
        except JobFailed:
            flow.step(shop.note, "continued")

    @shop.app.job
    def raises(flow: Flow) -> None:
        try:
            shop.send.enqueue(-2).result()
        except Exception:
            flow.step(shop.note, "gave up")
            raise

    with shop as kit:
        shop.send.enqueue(1)
        continues.enqueue()
        raises.enqueue()
        kit.advance(hours=1)
    assert shop.notes == [("continued", 5)]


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


# --- stepping aside ---


@pytest.mark.quick
def test_drained_ignores_a_lone_job_and_none_dead_waits_for_it():
    shop = Shop()
    with shop as kit:
        bad = shop.send.enqueue(-1)
        shop.send.enqueue(1)
        shop.start_report(Drained("out"))
        shop.start_report(AllOf((Drained("out"), NoneDead("out"))))
        kit.advance(minutes=30)
        assert shop.notes == [("report", 5)]
        assert "no longer wait for it" in shop.explain(bad)
        shop.error = None
        kit.advance(minutes=5)
        assert shop.notes[1:] == [("report", int(shop.sent[-1]))]
        assert shop.count_aside() == 0


def test_drained_opens_when_the_last_other_delayed_job_is_cancelled():
    shop = Shop()
    with shop as kit:
        shop.send.enqueue(-1)
        shop.send.enqueue(1)
        delayed = shop.send.options(delay="1d").enqueue(2)

        @shop.app.job
        def cancel() -> None:
            delayed.cancel()

        cancel.options(delay="10m").enqueue()
        shop.start_report(Drained("out"))
        kit.advance(minutes=15)
    assert shop.notes == [("report", 10)]


def test_a_stale_entry_neither_opens_nor_closes_a_gate_and_is_deleted():
    shop = Shop()
    with shop as kit:
        done = shop.send.enqueue(1)
        delayed = shop.send.options(delay="1h").enqueue(2)
        kit.run()
        kit.client.put(shop.app.places.aside("out") + done.id.item.encode(), b"")
        shop.start_report(NoneDead("out"))
        kit.run()
        assert (shop.notes, shop.count_aside()) == ([("report", 0)], 0)
        kit.client.put(shop.app.places.aside("out") + delayed.id.item.encode(), b"")
        shop.start_report(Drained("out"))
        kit.advance(minutes=90)
        assert (shop.notes[1:], shop.count_aside()) == ([("report", 60)], 0)


def test_later_periods_run_between_the_attempts_of_a_bad_one_but_never_during_them():
    shop = Shop()
    hours = []
    is_snoozing = set()

    @shop.app.periodic("0 * * * *", covers="previous hour")
    @shop.app.job
    def load(ctx: Context) -> None:
        hour = ctx.run.due.hour
        assert is_snoozing <= {hour}
        if hour == 2 and shop.error:
            raise shop.error
        if hour == 4 and not is_snoozing:
            is_snoozing.add(hour)
            shop.error = None
            raise Snooze(after="50m")
        is_snoozing.clear()
        hours.append(hour)

    with shop as kit:
        kit.advance(hours=3, workers=False)  # catching up shows that the function works
        kit.advance(hours=2)
    assert hours == [1, 3, 4, 2, 5]


def test_a_job_does_not_poll_for_a_turn_that_a_delayed_run_holds():
    shop = Shop()

    @shop.app.periodic("0 * * * *", covers="previous hour")
    @shop.app.job
    def load(ctx: Context) -> None:
        if ctx.run.due.hour == 2:
            raise ValueError("no such item")
        if ctx.run.due.hour == 4:
            raise Snooze(after="1d")

    with shop as kit:
        kit.advance(hours=3, workers=False)
        kit.advance(hours=2)
        revision = kit.client.get(b"any").revision
        kit.advance(hours=2)
        assert kit.client.get(b"any").revision - revision < 60


# --- resuming ---


def test_the_end_of_an_outage_wakes_the_retries_oldest_first_and_once():
    shop = Shop()
    with shop as kit:
        shop.is_down = True
        for item in (1, 2, 3, -1):
            shop.send.enqueue(item)
        kit.advance(minutes=80)
        shop.is_down = False
        for item in range(4, 10):
            shop.send.enqueue(item)
            kit.advance(minutes=5)
    assert list(shop.sent)[:4] == [4, 1, 2, 3]
    assert shop.sent[3] < 81
    minutes = [int(minute) for item, minute in shop.calls if item == -1 and minute > 80]
    assert minutes == [80, 85, 90]  # it is judged ten minutes after the others have recovered


@pytest.mark.parametrize(
    ("error", "is_probed"), [(ConnectionRefusedError, True), (TimeoutError, False)]
)
def test_one_job_finds_the_end_of_an_outage_if_its_attempts_have_no_effect(error, is_probed):
    shop = Shop()
    shop.error = error
    with shop as kit:
        for item in (-1, -2, -3):
            shop.send.enqueue(item)
        kit.advance(minutes=80)
        attempts = sorted(Counter(item for item, _ in shop.calls).values())
        shop.error = None
        kit.advance(minutes=6)
    assert (len(shop.sent), attempts[2] > 15) == (3 * is_probed, is_probed)
    assert attempts[1] <= 14


def test_new_jobs_of_an_order_key_retry_its_first_job_at_most_once_a_minute():
    shop = Shop(order="account")
    with shop as kit:
        first = shop.send.enqueue(-1)
        kit.advance(hours=5, minutes=30)
        del shop.calls[:]
        for item in range(20):
            shop.send.enqueue(item)
            kit.advance(seconds=15)
        minutes = [minute for _, minute in shop.calls]
        assert len(minutes) == 5
        assert all(later - earlier >= 1 for earlier, later in pairwise(minutes))
        kit.advance(minutes=24)
        assert first.status().state is State.LATER  # it keeps its six hours
        kit.advance(minutes=2)
        assert first.status().state is State.DEAD


def test_a_stage_that_begins_to_wait_for_a_queue_retries_its_jobs():
    shop = Shop()
    with shop as kit:
        shop.is_down = True
        shop.send.enqueue(1)
        kit.advance(minutes=80)
        shop.is_down = False
        shop.start_report(Drained("out"))
        kit.advance(minutes=1)
    assert shop.notes == [("report", 80)]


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


# --- newer calls ---


@pytest.mark.parametrize("is_bulk", [False, True])
def test_a_keep_call_replaces_a_job_that_has_failed_five_times(is_bulk):
    shop = Shop(unique=Unique(key="export", policy="keep"))

    def enqueue(item):
        if is_bulk:
            return shop.app.enqueue_many([shop.send.call(item), shop.report.call()])[0]
        return shop.send.enqueue(item)

    with shop as kit:
        bad = enqueue(-1)
        kit.advance(seconds=10)
        assert enqueue(1).id == bad.id
        kit.advance(seconds=10)
        enqueue(2).result()
        assert (bad.status().state, list(shop.sent)) == (State.CANCELLED, [2])


@pytest.mark.parametrize(
    ("error", "key_count"), [(TimeoutError, 1), (ValueError, 1), (ConnectionRefusedError, 2)]
)
def test_a_keep_call_does_not_replace_a_job_whose_request_may_have_taken_effect(error, key_count):
    app = App()
    keys = set()

    @app.job(unique=Unique(key="{order}", policy="keep"))
    def pay(ctx: Context, order: int, note: str) -> None:
        keys.add(ctx.key)
        raise error

    with Kit(app, check_failures=False) as kit:
        pay.enqueue(7, "first")
        kit.advance(minutes=10)
        pay.enqueue(7, "second")
        kit.advance(minutes=10)
    assert len(keys) == key_count


def test_an_equal_keep_call_retries_the_job_early():
    shop = Shop(unique=Unique(key="export", policy="keep"))
    with shop as kit:
        shop.is_down = True
        first = shop.send.enqueue(1)
        kit.advance(minutes=80)
        shop.is_down = False
        assert shop.send.enqueue(1).id == first.id
        kit.run()
    assert shop.sent == {1: 80}


@pytest.mark.parametrize(("options", "count"), [({}, 1), ({"overlap": "queue_all"}, 6)])
def test_equal_spawned_calls_pile_up_only_if_each_run_is_needed(options, count):
    shop = Shop()

    @shop.app.periodic("*/5 * * * *", **options)
    @shop.app.job
    def poll(ctx: Context) -> None:
        if shop.is_down:
            ctx.spawn(shop.send.call(1))

    with shop as kit:
        shop.is_down = True
        kit.advance(minutes=32)
        shop.is_down = False
        del shop.calls[:]
        kit.advance(minutes=40)
    assert len(shop.calls) == count
