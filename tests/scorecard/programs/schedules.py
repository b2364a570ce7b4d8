"""Programs whose schedules run a job, which may spawn others."""

from collections import deque

from coord.workers import Context, Unique
from tests.scorecard.program import EVERY_HOUR, EVERY_NIGHT, SHOPS, OnTick, program
from tests.scorecard.situations import DAY, EPOCH, HOUR, MANY_BAD_INPUTS
from tests.scorecard.world import World


def intend_latest(world: World, *keys: str) -> OnTick:
    """For a schedule whose next run replaces a failed one."""
    return lambda tick: world.new_keyed_items(tick, keys, "replaces", is_scheduled=True)


def intend_each(world: World) -> OnTick:
    """For a schedule of which each run is needed."""
    return lambda tick: world.new_items(tick, is_scheduled=True)


def intend_each_in_order(world: World) -> OnTick:
    return lambda tick: world.new_keyed_items(tick, ["balance"], "follows", is_scheduled=True)


def item_of_day(ctx: Context) -> str:
    return f"{(ctx.run.day - EPOCH.date()).days}.0"


@program(HOUR, is_scheduled=True)
def hourly_poll(world: World) -> OnTick:
    @world.app.periodic(EVERY_HOUR)
    @world.job
    def poll() -> None:
        world.call(f"{world.tick()}.0")

    return intend_latest(world, "feed")


@program(HOUR, is_scheduled=True, also=(*MANY_BAD_INPUTS, "own", "9h"))
def hourly_covers(world: World) -> OnTick:
    """Each hour is added to a running balance."""

    @world.app.periodic(EVERY_HOUR, covers="previous hour")
    @world.job
    def add_hour(ctx: Context) -> None:
        world.call(f"{world.tick(ctx.run.period.end)}.0")

    return intend_each_in_order(world)


@program(HOUR, is_scheduled=True, only=("404", "often", "slow-2h", "4h"))
def hourly_allow(world: World) -> OnTick:
    """The hours are independent of each other."""

    @world.app.periodic(EVERY_HOUR, covers="previous hour", overlap="allow")
    @world.job
    def load(ctx: Context) -> None:
        world.call(f"{world.tick(ctx.run.period.end)}.0")

    return intend_each(world)


@program(
    HOUR,
    is_scheduled=True,
    catches_up_pause=True,
    only=("404", "declared", "slow-2h", "4h", "away", "pause"),
)
def queue_all(world: World) -> OnTick:
    @world.app.periodic(EVERY_HOUR, overlap="queue_all")
    @world.job
    def post(ctx: Context) -> None:
        world.call(f"{world.tick(ctx.run.due)}.0")

    return intend_each_in_order(world)


@program(DAY, is_scheduled=True)
def daily_day(world: World) -> OnTick:
    @world.app.periodic(EVERY_NIGHT)
    @world.job
    def invoice(ctx: Context) -> None:
        world.call(item_of_day(ctx))

    return intend_each(world)


@program(DAY, is_scheduled=True, only=("away",))
def daily_day_logged(world: World) -> OnTick:
    """The job handles one day, but logs its whole interval."""
    log = []

    @world.app.periodic(EVERY_NIGHT)
    @world.job
    def invoice(ctx: Context) -> None:
        log.append(ctx.run.interval)
        world.call(item_of_day(ctx))

    return intend_each(world)


@program(DAY, is_scheduled=True)
def daily_message(world: World) -> OnTick:
    @world.app.periodic(EVERY_NIGHT)
    @world.job
    def announce() -> None:
        world.call(f"{world.tick()}.0")

    return intend_latest(world, "announcement")


def _declare_switch(world: World, **options) -> OnTick:
    """Two schedules turn one switch on and off."""

    def switch(ctx: Context) -> None:
        world.call(f"{world.tick(ctx.run.due)}.0")

    world.app.periodic(EVERY_NIGHT)(world.job(name="begin_day", **options)(switch))
    world.app.periodic("0 14 * * *")(world.job(name="end_day", **options)(switch))
    return intend_latest(world, "switch")


@program(12 * HOUR, is_scheduled=True)
def daily_pair(world: World) -> OnTick:
    return _declare_switch(world)


@program(12 * HOUR, is_scheduled=True, only=("away",))
def pair_ordered(world: World) -> OnTick:
    return _declare_switch(world, order="switch")


# --- spawned jobs ---


def _declare_stock_updates(world: World, **options) -> OnTick:
    @world.job(**options)
    def publish(item: str, shop: str) -> None:
        world.call(item)

    @world.app.periodic(EVERY_HOUR)
    @world.job
    def count_stock(ctx: Context) -> None:
        for part, shop in enumerate(SHOPS):
            ctx.spawn(publish.call(f"{world.tick()}.{part}", shop))

    return intend_latest(world, *SHOPS)


@program(HOUR, is_scheduled=True, also=("gone",))
def hourly_spawn(world: World) -> OnTick:
    return _declare_stock_updates(world)


@program(HOUR, is_scheduled=True, only=("after", "slow-2h", "4h"))
def spawn_ordered(world: World) -> OnTick:
    return _declare_stock_updates(world, order="shop.{shop}")


@program(HOUR, is_scheduled=True, only=("after", "slow-2h", "9h"))
def spawn_replace(world: World) -> OnTick:
    return _declare_stock_updates(world, unique=Unique(key="{shop}", policy="replace"))


@program(HOUR, is_scheduled=True, also=("9h",))
def equal_spawns(world: World) -> OnTick:
    """Each run spawns the same call, and each of these calls charges one hour."""
    unassigned_items = deque()
    item_by_job = {}

    @world.job
    def charge(ctx: Context, customer: str) -> None:
        if ctx.id not in item_by_job:
            item_by_job[ctx.id] = unassigned_items.popleft()
        world.call(item_by_job[ctx.id])

    @world.app.periodic(EVERY_HOUR)
    @world.job
    def meter(ctx: Context) -> None:
        unassigned_items.extend(world.new_items(world.tick()))
        ctx.spawn(charge.call("acme"))

    return lambda tick: None  # each run states its own intent
