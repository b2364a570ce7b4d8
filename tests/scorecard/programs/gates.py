"""Programs with a nightly pipeline that waits at a gate."""

from datetime import date, timedelta
from math import inf

from coord.workers import (
    AllOf,
    Approval,
    Context,
    Drained,
    NoneDead,
    PipelineBuilder,
    RunDone,
    all_done,
)
from tests.scorecard.program import EVERY_NIGHT, SHOPS, OnTick, program
from tests.scorecard.programs.schedules import item_of_day
from tests.scorecard.situations import (
    CORRECTIONS,
    DAY,
    EPOCH,
    HOUR,
    MANY_BAD_INPUTS,
    MINUTE,
    OTHER_ERRORS,
    Trouble,
)
from tests.scorecard.world import World


def _declare_report(world: World, gate, covers: str = "previous day") -> None:
    @world.job
    def report(ctx: Context) -> None:
        world.record(f"report {world.tick(ctx.run.due)}")

    builder = PipelineBuilder("nightly")
    builder.stage(report, gate=gate)()
    world.app.periodic(EVERY_NIGHT, builder.build(), covers=covers)


def _intend_load_and_report(world: World) -> OnTick:
    def on_tick(tick: int) -> None:
        items = world.new_items(tick, is_scheduled=True)
        world.intend(f"report {tick}", tick, needs=items, is_scheduled=True)

    return on_tick


@program(DAY, is_scheduled=True, is_fed=True, also=CORRECTIONS)
def gate_partitions(world: World) -> OnTick:
    @world.job(queue="uploads", partition="{day}/{shop}", latest_wins=True)
    def upload(item: str, day: date, shop: str) -> None:
        world.call(item)

    _declare_report(world, all_done("uploads", len(SHOPS)))

    def on_tick(tick: int) -> None:
        day = EPOCH.date() + timedelta(days=tick - 1)
        items = world.new_keyed_items(tick, [f"{day}/{shop}" for shop in SHOPS], "replaces")
        for item, partition in items.items():
            upload.enqueue(item, day, partition.partition("/")[2])
        world.intend(f"report {tick}", tick, needs=tuple(items), is_scheduled=True)

    return on_tick


def _declare_parsing(world: World, gate, dependence: str) -> OnTick:
    """Files arrive all day, and several of them just before the report."""

    @world.job(queue="parse")
    def parse(item: str) -> None:
        world.call(item)

    _declare_report(world, gate)

    def on_tick(tick: int) -> None:
        has_report = tick * world.program.interval % DAY == 0
        items = world.new_items(tick, 3 if has_report else 1)
        for item in items:
            parse.enqueue(item)
        if has_report:
            inputs = {dependence: (f"{tick - 1}.0", *items)}
            world.intend(f"report {tick}", tick, is_scheduled=True, **inputs)

    return on_tick


@program(2 * HOUR, is_scheduled=True, is_fed=True, also=(*OTHER_ERRORS, *MANY_BAD_INPUTS, "9h"))
def gate_drained(world: World) -> OnTick:
    return _declare_parsing(world, Drained("parse"), "uses")


@program(2 * HOUR, is_scheduled=True, is_fed=True, only=("404", "declared", "slow", "20m", "4h"))
def gate_none_dead(world: World) -> OnTick:
    return _declare_parsing(world, AllOf((Drained("parse"), NoneDead("parse"))), "needs")


@program(DAY, is_scheduled=True)
def gate_run_done(world: World) -> OnTick:
    """The report waits for the tables that the load of its own day has spawned."""

    @world.job
    def load_table(item: str) -> None:
        world.call(item)

    @world.app.periodic(EVERY_NIGHT, covers="previous day")
    @world.job
    def load(ctx: Context) -> None:
        ctx.spawn(load_table.call(f"{world.tick(ctx.run.due)}.0"))

    _declare_report(world, RunDone("load"))
    return _intend_load_and_report(world)


@program(DAY, is_scheduled=True)
def gate_if_failed(world: World) -> OnTick:
    @world.job
    def load(ctx: Context) -> None:
        world.call(f"{world.tick(ctx.run.due)}.0")

    builder = PipelineBuilder("load")
    builder.stage(load)()
    world.app.periodic(EVERY_NIGHT, builder.build())
    _declare_report(world, RunDone("load", if_failed="fail"), covers="")
    return _intend_load_and_report(world)


@program(DAY, is_scheduled=True, also=("weekend",))
def gate_approval(world: World) -> OnTick:
    """Each day is paid, from a draft that all runs share. Somebody approves it within a minute."""
    staging = {}
    approved = set()

    @world.job
    def draft(ctx: Context) -> None:
        staging["item"] = item_of_day(ctx)

    @world.job
    def pay() -> None:
        world.call(staging["item"])

    builder = PipelineBuilder("payout")
    builder.stage(pay, after=builder.stage(draft)(), gate=Approval("finance"))()
    world.app.periodic(EVERY_NIGHT, builder.build())

    def approve() -> None:
        if world.situation.has(Trouble.NO_APPROVER, world.now):
            return
        for run in world.app.schedules.runs("payout"):
            if run.state in ("running", "waiting") and run.id not in approved:
                world.app.pipelines.signal(run.id, "finance")
                approved.add(run.id)

    def on_tick(tick: int) -> None:
        world.new_items(tick, is_scheduled=True)
        world.fleet.at(tick * DAY + MINUTE, approve)

    if world.situation.ends < inf:  # the runs that have piled up are approved one after another
        for minute in range(1, 6):
            world.fleet.at(world.situation.ends + minute * MINUTE, approve)
    return on_tick
