"""An application without options, under generated outages, deployments and late input.

In the end, its data must equal a plain calculation from its input. The only options that it states
say what its work is: a queue, a partition, a debounce key and a period.

A person acts only once: the retries of a scheduled job end at its next time, so an outage that is
longer than its schedule's interval leaves a dead job, which is retried in the end.
"""

import logging
import random
from collections import defaultdict
from datetime import UTC, date, datetime, timedelta
from functools import partial
from itertools import pairwise

import pytest

from coord.workers import App, Context, Flow, Kit, PipelineBuilder, State, Unique, all_done

START = datetime(2026, 3, 2, tzinfo=UTC)
MINUTE_MS = 60_000
DAY_MINUTES = 24 * 60
DAYS = 3  # with input; the history continues until the latest input has arrived
OUTAGE_MINUTES_MAX = 5 * 60
LATE_MINUTES_MAX = 2 * DAY_MINUTES
END_MINUTE = (DAYS + 1) * DAY_MINUTES + LATE_MINUTES_MAX
SHOPS = ("north", "south")
QUICK_SEEDS = 10


class OutOfStock(Exception):
    pass


class Business:
    """The application, and the service that has its data."""

    def __init__(self):
        self.is_up = True
        self.mails = set()
        self.ledger = defaultdict(list)
        self.sold = {}
        self.totals = defaultdict(list)
        self.prices = {}
        self.price_changes_during_sync = {}
        self.intervals = defaultdict(list)
        self.app = app = App()

        @app.job
        def send(ctx: Context, number: int) -> None:
            ctx.checkpoint("rendered")  # where a deployment can interrupt it
            self.connect()
            self.mails.add(number)

        def book(order: int, line: str) -> None:
            self.connect()
            self.ledger[order].append(line)

        def reserve(is_in_stock: bool) -> None:
            self.connect()
            if not is_in_stock:
                raise OutOfStock

        @app.job
        def fulfil(flow: Flow, order: int, is_in_stock: bool) -> None:
            flow.step(book, order, "charged")
            flow.undo(book, order, "refunded")
            flow.sleep("2h")
            flow.step(reserve, is_in_stock)
            flow.step(book, order, "shipped")

        @app.job(queue="uploads", partition="{day}/{shop}", latest_wins=True)
        def upload(day: date, shop: str, sold: int) -> None:
            self.connect()
            self.sold[day, shop] = sold

        @app.job(unique=Unique(key="{item}", policy="debounce"))
        def sync(item: int, price: int) -> None:
            if newer_price := self.price_changes_during_sync.pop(item, None):
                sync.enqueue(item, newer_price)
                raise ConnectionResetError("the service has dropped this connection")
            self.connect()
            self.prices[item] = price

        @app.job
        def add_up(ctx: Context) -> None:
            self.connect()
            day = ctx.run.period.day
            self.totals[day].append(sum(self.sold[day, shop] for shop in SHOPS))

        @app.periodic("0 12 * * *")
        @app.job
        def bill(ctx: Context) -> None:
            self.connect()
            self.intervals["bill"].append(ctx.run.interval)

        @app.periodic("0 */4 * * *")
        @app.job
        def rotate(ctx: Context) -> None:
            self.connect()
            self.intervals["rotate"].append(ctx.run.interval)

        night = PipelineBuilder("nightly")
        night.stage(add_up, gate=all_done("uploads", len(SHOPS)))()
        app.periodic("0 3 * * *", night.build(), covers="previous day")
        self.send = send
        self.fulfil = fulfil
        self.upload = upload
        self.sync = sync

    def connect(self):
        if not self.is_up:
            raise ConnectionRefusedError("the service is down")


class History:
    """Generated events by minute, and the data that they must lead to."""

    def __init__(self, seed, business, kit):
        self.random = random.Random(seed)
        self.business = business
        self.kit = kit
        self.has_workers = True
        self.events = []
        self.mails = set(range(4))
        self.ledger = {}
        self.totals = {}
        self.prices = {}
        self.add_outages()
        self.add_work()
        self.add_uploads()

    def at(self, minute, function, *args):
        self.events.append((minute, partial(function, *args)))

    def any_minute(self):
        return self.random.randrange(DAYS * DAY_MINUTES)

    def add_outages(self):
        """Let the service or the workers be away, with over an hour of peace in between."""
        minute = self.random.randrange(600)
        while minute < END_MINUTE - OUTAGE_MINUTES_MAX:
            switch = self.random.choice([(self.business, "is_up"), (self, "has_workers")])
            self.at(minute, setattr, *switch, False)
            minute += self.random.choice([1, 10, self.random.randint(1, OUTAGE_MINUTES_MAX), 300])
            self.at(minute, setattr, *switch, True)
            minute += self.random.randint(61, DAY_MINUTES)

    def add_work(self):
        business = self.business
        for number in self.mails:
            minute = self.any_minute()
            if self.random.random() < 0.5:
                self.at(minute, self.kit.stop_next, "send")
            self.at(minute, business.send.enqueue, number)
        for order in range(3):
            is_in_stock = self.random.random() < 0.7
            self.at(self.any_minute(), business.fulfil.enqueue, order, is_in_stock)
            self.ledger[order] = ["charged", "shipped" if is_in_stock else "refunded"]
        for item in range(2):
            self.prices[item] = 10
            if self.random.random() < 0.5:
                self.prices[item] = business.price_changes_during_sync[item] = 11
            self.at(self.any_minute(), business.sync.enqueue, item, 10)

    def add_uploads(self):
        """Upload each day, possibly late. One shop corrects itself before the other arrives."""
        upload = self.business.upload.enqueue
        for number in range(DAYS + 1):
            day = START.date() + timedelta(days=number - 1)
            late_minutes = self.random.choice([0, 0, self.random.randrange(LATE_MINUTES_MAX)])
            minute = number * DAY_MINUTES + late_minutes
            sold = [self.random.randrange(100) for _ in SHOPS]
            self.at(minute, upload, day, SHOPS[0], 999)
            minute += self.random.randrange(1, 60)
            for shop, count in zip(SHOPS, sold, strict=True):
                self.at(minute, upload, day, shop, count)
            self.totals[day] = [sum(sold)]

    def play(self):
        now = 0
        for minute, happen in sorted(self.events, key=lambda event: event[0]):
            self.pass_minutes(minute - now)
            now = minute
            happen()
        self.pass_minutes(END_MINUTE + DAY_MINUTES - now)

    def pass_minutes(self, minutes):
        if self.has_workers:
            self.kit.advance(minutes=minutes)
        else:
            self.kit._world.cluster.advance(timedelta(minutes=minutes))
            self.kit._world.timer.advance(minutes * MINUTE_MS)


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(seed, marks=[pytest.mark.campaign] if seed >= QUICK_SEEDS else [])
        for seed in range(1_000)
    ],
)
def test_the_data_equals_a_plain_calculation(seed, caplog):
    caplog.set_level(logging.CRITICAL)
    business = Business()
    with Kit(business.app, start=START, check_flows=False) as kit:
        history = History(seed, business, kit)
        history.play()
        for status in kit.jobs(state=State.DEAD):
            if status.name == "rotate":
                business.app.jobs.replay(status.id)
        kit.run()
        business.intervals["rotate"].sort()
        dead_names = {status.name for status in kit.jobs(state=State.DEAD)}
    assert business.mails == history.mails
    assert business.ledger == history.ledger
    assert business.prices == history.prices
    assert business.totals == history.totals
    assert list(business.totals) == sorted(business.totals)
    assert dead_names <= {"fulfil"}  # for an order that was refunded
    end = START + timedelta(minutes=END_MINUTE + DAY_MINUTES)
    for name in ("bill", "rotate"):
        intervals = business.intervals[name]
        assert intervals[0][0] <= START
        assert intervals[-1][1] > end - timedelta(days=1)
        assert all(earlier[1] == later[0] for earlier, later in pairwise(intervals)), name
