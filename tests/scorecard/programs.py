"""The programs of the scorecard. None of them sets an option only to be safe.

A program declares its jobs, and returns a function that is called for each tick. That function
enqueues the tick's inputs, and states the intended effects. It says nothing about situations.
"""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import date, timedelta

from attrs import frozen

from coord.workers import (
    Context,
    Drained,
    Flow,
    Limit,
    Order,
    PipelineBuilder,
    RunDone,
    Unique,
    all_done,
)
from tests.scorecard.situations import DAY, EPOCH, HOUR, ServiceError
from tests.scorecard.world import World

EVERY_HOUR = "0 * * * *"
EVERY_NIGHT = "0 2 * * *"
SHOPS = ["north", "south"]

type OnTick = Callable[[int], object]
type Declare = Callable[[World], OnTick]


@frozen
class Program:
    """One row of the scorecard. `interval` is the time between its ticks.

    The traits say what the program does:

        scheduled    it has schedules
        fed          it has schedules, and also gets inputs from outside
        covers       each period of its schedule needs a run
        tolerant     it says how work continues after a failure
        corrections  a newer input can correct an older one
        sources      each run reads several sources
        steps        it calls the service in a step of a durable function
        undo         it has an undo
        frequent     it has a tick at least every four hours
    """

    declare: Declare
    interval: int
    traits: frozenset[str]


PROGRAMS: dict[str, Program] = {}


def program(interval: int, *traits: str) -> Callable[[Declare], Declare]:
    def register(declare: Declare) -> Declare:
        frequent = ["frequent"] if interval <= 4 * HOUR else []
        PROGRAMS[declare.__name__] = Program(declare, interval, frozenset([*traits, *frequent]))
        return declare

    return register


def _enqueue_items(world: World, job, count: int) -> OnTick:
    return lambda tick: [job.enqueue(item) for item in world.new_items(tick, count)]


def _enqueue_keyed_items(world: World, job, keys: list[str], relation) -> OnTick:
    def on_tick(tick: int) -> None:
        for item, key in world.new_keyed_items(tick, keys, relation).items():
            job.enqueue(item, key)

    return on_tick


def _intend_latest(world: World, *keys: str) -> OnTick:
    """For a schedule whose next run makes up for a failed one."""
    return lambda tick: world.new_keyed_items(tick, list(keys), "replaces", is_scheduled=True)


def _intend_each(world: World) -> OnTick:
    """For a schedule of which each run is needed."""
    return lambda tick: world.new_items(tick, is_scheduled=True)


# --- jobs ---


@program(HOUR)
def plain_jobs(world):
    @world.app.job
    def send(item: str) -> None:
        world.call(item)

    return _enqueue_items(world, send, 2)


@program(HOUR, "corrections")
def order_key(world):
    @world.app.job(order="account.{account}")
    def post(item: str, account: str) -> None:
        world.call(item)

    return _enqueue_keyed_items(world, post, ["ann", "ann", "bob"], "needs")


@program(HOUR, "corrections", "tolerant")
def order_skip(world):
    @world.app.job(order=Order("account.{account}", on_dead="skip"))
    def post(item: str, account: str) -> None:
        world.call(item)

    return _enqueue_keyed_items(world, post, ["ann", "ann", "bob"], "follows")


@program(HOUR, "corrections")
def unique_keep(world):
    @world.app.job(unique=Unique(key="{user}", policy="keep"))
    def export(item: str, user: str) -> None:
        world.call(item)

    return _enqueue_keyed_items(world, export, ["ann", "bob"], "replaces")


@program(HOUR, "corrections")
def debounce(world):
    @world.app.job(delay=2, unique=Unique(key="{folder}", policy="debounce"))
    def index(item: str, folder: str) -> None:
        world.call(item)

    return _enqueue_keyed_items(world, index, ["inbox", "archive"], "replaces")


@program(HOUR)
def limit(world):
    world.app.declare_limit("provider", Limit(concurrency=1, rate=30, period="1m"))

    @world.app.job(limits=["provider"])
    def send(item: str) -> None:
        world.call(item)

    return _enqueue_items(world, send, 2)


@dataclass
class Row:
    item: str


@program(HOUR)
def batch(world):
    @world.app.batch(Row, size=100, wait=2)
    def insert(rows: list[Row]) -> None:
        world.call(*(row.item for row in rows))

    return _enqueue_items(world, insert, 3)


# --- schedules ---


@program(HOUR, "scheduled")
def hourly_poll(world):
    @world.app.periodic(EVERY_HOUR)
    @world.app.job
    def poll() -> None:
        world.call(f"{world.tick()}.0")

    return _intend_latest(world, "feed")


@program(HOUR, "scheduled", "covers")
def hourly_covers(world):
    @world.app.periodic(EVERY_HOUR, covers="previous hour")
    @world.app.job
    def load(ctx: Context) -> None:
        world.call(f"{world.tick(ctx.run.period.end)}.0")

    return _intend_each(world)


@program(DAY, "scheduled")
def daily_day(world):
    @world.app.periodic(EVERY_NIGHT)
    @world.app.job
    def invoice(ctx: Context) -> None:
        tick = (ctx.run.day - EPOCH.date()).days
        world.call(f"{tick}.0")

    return _intend_each(world)


@program(DAY, "scheduled")
def daily_message(world):
    @world.app.periodic(EVERY_NIGHT)
    @world.app.job
    def announce() -> None:
        world.call(f"{world.tick()}.0")

    return _intend_latest(world, "announcement")


@program(12 * HOUR, "scheduled")
def daily_pair(world):
    def switch(ctx: Context) -> None:
        world.call(f"{world.tick(ctx.run.due)}.0")

    world.app.periodic(EVERY_NIGHT)(world.app.job(name="begin_day")(switch))
    world.app.periodic("0 14 * * *")(world.app.job(name="end_day")(switch))
    return _intend_latest(world, "switch")


@program(HOUR, "scheduled", "sources")
def hourly_spawn(world):
    @world.app.job
    def publish(item: str) -> None:
        world.call(item)

    @world.app.periodic(EVERY_HOUR)
    @world.app.job
    def count_stock(ctx: Context) -> None:
        for part in range(len(SHOPS)):
            ctx.spawn(publish.call(f"{world.tick()}.{part}"))

    return _intend_latest(world, *SHOPS)


# --- pipelines ---


def _declare_hourly_report(world: World, on_failure: str) -> OnTick:
    @world.app.job
    def list_items() -> list[str]:
        return [f"{world.tick()}.{part}" for part in range(len(SHOPS))]

    @world.app.job
    def fetch(item: str) -> None:
        world.call(item)

    @world.app.job
    def report(items: list[str]) -> None:
        world.record(f"report {items[0].partition('.')[0]}")

    builder = PipelineBuilder("hourly")
    listed = builder.stage(list_items)()
    fetched = builder.stage(fetch, on_failure=on_failure)(listed.each())
    builder.stage(report, after=fetched)(listed.result())
    world.app.periodic(EVERY_HOUR, builder.build())

    def on_tick(tick: int) -> None:
        items = tuple(_intend_latest(world, *SHOPS)(tick))
        inputs = {"needs" if on_failure == "stop" else "uses": items}
        world.intend(
            f"report {tick}", tick, key="report", relation="replaces", is_scheduled=True, **inputs
        )

    return on_tick


@program(HOUR, "scheduled", "sources")
def pipe_stop(world):
    return _declare_hourly_report(world, "stop")


@program(HOUR, "scheduled", "sources", "tolerant")
def pipe_continue(world):
    return _declare_hourly_report(world, "continue")


@program(DAY, "scheduled")
def pipe_message(world):
    @world.app.job
    def compose() -> str:
        return f"{world.tick()}.0"

    @world.app.job
    def send(text: str) -> None:
        world.call(text)

    builder = PipelineBuilder("newsletter")
    composed = builder.stage(compose)()
    builder.stage(send)(composed.result())
    world.app.periodic(EVERY_NIGHT, builder.build())
    return _intend_latest(world, "newsletter")


def _declare_gated_report(world: World, gate, covers: str = "previous day") -> None:
    @world.app.job
    def report(ctx: Context) -> None:
        world.record(f"report {world.tick(ctx.run.due)}")

    builder = PipelineBuilder("nightly")
    builder.stage(report, gate=gate)()
    world.app.periodic(EVERY_NIGHT, builder.build(), covers=covers)


@program(DAY, "scheduled", "fed", "covers", "corrections")
def gate_partitions(world):
    @world.app.job(queue="uploads", partition="{day}/{shop}", latest_wins=True)
    def upload(item: str, day: date, shop: str) -> None:
        world.call(item)

    _declare_gated_report(world, all_done("uploads", len(SHOPS)))

    def on_tick(tick: int) -> None:
        day = EPOCH.date() + timedelta(days=tick - 1)
        items = world.new_keyed_items(tick, [f"{day}/{shop}" for shop in SHOPS], "replaces")
        for item, partition in items.items():
            upload.enqueue(item, day, partition.partition("/")[2])
        world.intend(f"report {tick}", tick, needs=tuple(items), is_scheduled=True)

    return on_tick


@program(2 * HOUR, "scheduled", "fed", "covers", "tolerant")
def gate_drained(world):
    @world.app.job(queue="parse")
    def parse(item: str) -> None:
        world.call(item)

    _declare_gated_report(world, Drained("parse"))
    ticks_per_day = DAY // world.interval

    def on_tick(tick: int) -> None:
        parse.enqueue(*world.new_items(tick))
        if tick % ticks_per_day == 0:
            items = tuple(f"{tick - earlier}.0" for earlier in range(ticks_per_day))
            world.intend(f"report {tick}", tick, uses=items, is_scheduled=True)

    return on_tick


@program(DAY, "scheduled", "covers")
def failure_stage(world):
    @world.app.job
    def load(ctx: Context) -> None:
        world.call(f"{world.tick(ctx.run.due)}.0")

    @world.app.job
    def alert(ctx: Context) -> None:
        world.record(f"alert {world.tick(ctx.run.due)}")

    builder = PipelineBuilder("nightly")
    loaded = builder.stage(load)()
    builder.stage(alert, after=loaded, when="failure")()
    world.app.periodic(EVERY_NIGHT, builder.build(), covers="previous day")

    def on_tick(tick: int) -> None:
        (item,) = world.new_items(tick, is_scheduled=True)
        world.intend(f"alert {tick}", tick, reacts_to=item, reaction="alarm", is_scheduled=True)

    return on_tick


@program(DAY, "scheduled", "covers")
def pipe_awaited(world):
    @world.app.job
    def load(ctx: Context) -> None:
        world.call(f"{world.tick(ctx.run.due)}.0")

    builder = PipelineBuilder("load")
    builder.stage(load)()
    world.app.periodic(EVERY_NIGHT, builder.build())
    _declare_gated_report(world, RunDone("load", if_failed="fail"), covers="")

    def on_tick(tick: int) -> None:
        items = world.new_items(tick, is_scheduled=True)
        world.intend(f"report {tick}", tick, needs=items, is_scheduled=True)

    return on_tick


@program(DAY, "scheduled", "fed")
def pipe_unique(world):
    """A delayed call holds the unique key of a stage."""

    @world.app.job(unique=Unique(key="catalogue", policy="keep"))
    def sync(is_nightly: bool) -> None:
        if is_nightly:
            world.call(f"{world.tick()}.0")

    builder = PipelineBuilder("nightly")
    builder.stage(sync)(True)
    world.app.periodic(EVERY_NIGHT, builder.build())

    def on_tick(tick: int) -> None:
        sync.options(delay="30m").enqueue(False)
        _intend_latest(world, "catalogue")(tick)

    return on_tick


# --- durable functions ---


@program(HOUR, "steps", "undo")
def flow_undo(world):
    @world.app.job
    def sell(flow: Flow, item: str) -> None:
        flow.step(world.record, f"charge {item}")
        flow.undo(world.record, f"refund {item}")
        flow.step(world.call, item)

    def on_tick(tick: int) -> None:
        (item,) = world.new_items(tick)
        sell.enqueue(item)
        world.intend(f"charge {item}", tick)
        world.intend(f"refund {item}", tick, reacts_to=item, reaction="undo")

    return on_tick


@program(HOUR, "steps", "tolerant")
def flow_fallback(world):
    @world.app.job
    def notify(flow: Flow, item: str) -> None:
        try:
            flow.step(world.call, item)
        except OSError, ServiceError:
            flow.step(world.record, f"letter {item}")

    def on_tick(tick: int) -> None:
        (item,) = world.new_items(tick)
        notify.enqueue(item)
        world.intend(f"letter {item}", tick, reacts_to=item, reaction="fallback")

    return on_tick


@program(HOUR, "steps", "tolerant")
def flow_catch_all(world):
    @world.app.job
    def ship(flow: Flow, item: str) -> None:
        try:
            flow.step(world.call, item)
        except Exception:  # noqa: BLE001
            flow.step(world.record, f"cancel {item}")

    def on_tick(tick: int) -> None:
        (item,) = world.new_items(tick)
        ship.enqueue(item)
        world.intend(f"cancel {item}", tick, reacts_to=item, reaction="fallback")

    return on_tick


@program(HOUR, "tolerant")
def flow_fan_out(world):
    @world.app.job
    def convert(item: str) -> None:
        world.call(item)

    @world.app.job
    def publish(flow: Flow, tick: int, items: list[str]) -> None:
        flow.fan_out([convert.call(item) for item in items], concurrency=2)
        flow.step(world.record, f"album {tick}")

    def on_tick(tick: int) -> None:
        items = world.new_items(tick, 3)
        publish.enqueue(tick, list(items))
        world.intend(f"album {tick}", tick, uses=items)

    return on_tick
