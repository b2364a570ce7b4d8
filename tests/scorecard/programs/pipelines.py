"""Programs with pipelines whose stages wait only for each other."""

from coord.workers import Context, PipelineBuilder, Unique
from tests.scorecard.program import EVERY_HOUR, EVERY_NIGHT, SHOPS, OnTick, program
from tests.scorecard.programs.schedules import intend_each_in_order, intend_latest
from tests.scorecard.situations import DAY, HOUR, MINUTE
from tests.scorecard.world import World


def _declare_hourly_report(world: World, on_failure: str) -> OnTick:
    @world.job
    def list_items() -> list[str]:
        return [f"{world.tick()}.{part}" for part in range(len(SHOPS))]

    @world.job
    def fetch(item: str) -> None:
        world.call(item)

    @world.job
    def report(items: list[str]) -> None:
        world.record(f"report {items[0].partition('.')[0]}")

    builder = PipelineBuilder("hourly")
    listed = builder.stage(list_items)()
    fetched = builder.stage(fetch, on_failure=on_failure)(listed.each())
    builder.stage(report, after=fetched)(listed.result())
    world.app.periodic(EVERY_HOUR, builder.build())

    def on_tick(tick: int) -> None:
        items = tuple(intend_latest(world, *SHOPS)(tick))
        inputs = {"needs" if on_failure == "stop" else "uses": items}
        world.intend(
            f"report {tick}", tick, key="report", relation="replaces", is_scheduled=True, **inputs
        )

    return on_tick


@program(HOUR, is_scheduled=True, also=("gone",))
def pipe_stop(world: World) -> OnTick:
    return _declare_hourly_report(world, "stop")


@program(HOUR, is_scheduled=True, also=("gone", "own", "slow-own", "provider"))
def pipe_continue(world: World) -> OnTick:
    return _declare_hourly_report(world, "continue")


def _declare_started_report(world: World, **pipeline_options) -> OnTick:
    @world.job
    def fetch(item: str) -> None:
        world.call(item)

    @world.job
    def report(tick: int) -> None:
        world.record(f"report {tick}")

    def on_tick(tick: int) -> None:
        items = world.new_items(tick, 3)
        builder = PipelineBuilder(f"report{tick}", **pipeline_options)
        fetched = builder.calls("fetch", list(map(fetch.call, items)), on_failure="continue")
        builder.stage(report, after=fetched)(tick)
        world.app.pipelines.start(builder.build())
        world.intend(f"report {tick}", tick, uses=items)

    return on_tick


@program(HOUR, only=("404", "declared", "slow", "20m", "20m-library"))
def pipe_started(world: World) -> OnTick:
    """No later run can replace a report, because the program starts each pipeline itself."""
    return _declare_started_report(world)


@program(HOUR, patience=30 * MINUTE, only=("404", "20m", "4h"))
def pipe_deadline(world: World) -> OnTick:
    return _declare_started_report(world, timeout="1h")


@program(HOUR, is_scheduled=True, only=("404", "declared", "slow-2h", "4h"))
def pipe_staging(world: World) -> OnTick:
    """All runs pass their data through the same staging table."""
    staging = {}

    @world.job
    def extract(ctx: Context) -> None:
        staging["item"] = f"{world.tick(ctx.run.due)}.0"

    @world.job
    def load() -> None:
        world.call(staging["item"])

    builder = PipelineBuilder("hourly")
    builder.stage(load, after=builder.stage(extract)())()
    world.app.periodic(EVERY_HOUR, builder.build(), covers="previous hour")
    return intend_each_in_order(world)


@program(DAY, is_scheduled=True)
def pipe_message(world: World) -> OnTick:
    @world.job
    def compose() -> str:
        return f"{world.tick()}.0"

    @world.job
    def send(text: str) -> None:
        world.call(text)

    builder = PipelineBuilder("newsletter")
    composed = builder.stage(compose)()
    builder.stage(send)(composed.result())
    world.app.periodic(EVERY_NIGHT, builder.build())
    return intend_latest(world, "newsletter")


@program(DAY, is_scheduled=True, is_fed=True)
def pipe_unique(world: World) -> OnTick:
    """A delayed call holds the unique key of a stage."""

    @world.job(unique=Unique(key="catalogue", policy="keep"))
    def sync(is_nightly: bool) -> None:
        if is_nightly:
            world.call(f"{world.tick()}.0")

    builder = PipelineBuilder("nightly")
    builder.stage(sync)(True)
    world.app.periodic(EVERY_NIGHT, builder.build())

    def on_tick(tick: int) -> None:
        sync.options(delay="3m").enqueue(False)
        intend_latest(world, "catalogue")(tick)

    return on_tick


@program(DAY, is_scheduled=True)
def failure_stage(world: World) -> OnTick:
    @world.job
    def load(ctx: Context) -> None:
        world.call(f"{world.tick(ctx.run.due)}.0")

    @world.job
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
