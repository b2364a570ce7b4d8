"""Programs with durable functions: undos, handlers of errors, and child jobs."""

from urllib.error import URLError

from coord.workers import Context, Flow, StepFailed
from tests.scorecard.program import OnTick, program
from tests.scorecard.situations import HOUR, MINUTE, OTHER_ERRORS, ServiceError
from tests.scorecard.world import World

HANDLER_SITUATIONS = ("404", "declared", "slow", "slow-file", "slow-own", "20m", "4h")


@program(HOUR, also=(*OTHER_ERRORS, "from", "4h", "9h"))
def flow_undo(world: World) -> OnTick:
    @world.job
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


@program(HOUR, only=("20m", "4h"))
def flow_cancelled(world: World) -> OnTick:
    """An order is cancelled while the ledger entry of its charge may still be retrying."""

    @world.job
    def post(item: str) -> None:
        world.call(item)

    @world.job
    def charge(ctx: Context, item: str) -> None:
        ctx.spawn(post.call(item))

    @world.job
    def order(flow: Flow, item: str) -> None:
        flow.undo(world.record, f"refund {item}")
        charge.enqueue(item).result()
        call_off.enqueue(flow.id)
        flow.wait("shipped")

    @world.job
    def call_off(job_id: str) -> None:
        world.app.handle(job_id).cancel()

    def on_tick(tick: int) -> None:
        (item,) = world.new_items(tick)
        order.enqueue(item)
        world.intend(f"refund {item}", tick)

    return on_tick


# --- handlers ---


def _enqueue_with_fallback(world: World, job) -> OnTick:
    def on_tick(tick: int) -> None:
        (item,) = world.new_items(tick)
        job.enqueue(item)
        world.intend(f"letter {item}", tick, reacts_to=item, reaction="fallback")

    return on_tick


@program(HOUR, gives_up_on=(ConnectionError, URLError, ServiceError), also=OTHER_ERRORS)
def flow_fallback(world: World) -> OnTick:
    """The clause names one error's class and the bases of two others, but not every error."""

    @world.job
    def notify(flow: Flow, item: str) -> None:
        try:
            flow.step(world.call, item)
        except ConnectionError, URLError, ServiceError:
            flow.step(world.record, f"letter {item}")

    return _enqueue_with_fallback(world, notify)


@program(HOUR, also=OTHER_ERRORS)
def flow_catch_all(world: World) -> OnTick:
    @world.job
    def notify(flow: Flow, item: str) -> None:
        try:
            flow.step(world.call, item)
        except Exception:  # noqa: BLE001
            flow.step(world.record, f"letter {item}")

    return _enqueue_with_fallback(world, notify)


@program(HOUR, only=HANDLER_SITUATIONS)
def flow_catch_broad(world: World) -> OnTick:
    @world.job
    def notify(flow: Flow, item: str) -> None:
        try:
            flow.step(world.call, item)
        except OSError, StepFailed:
            flow.step(world.record, f"letter {item}")

    return _enqueue_with_fallback(world, notify)


@program(HOUR, patience=30 * MINUTE, only=("404", "20m", "4h"))
def flow_deadline(world: World) -> OnTick:
    @world.job(total_limit="1h")
    def notify(flow: Flow, item: str) -> None:
        try:
            flow.step(world.call, item)
        except Exception:  # noqa: BLE001
            flow.step(world.record, f"letter {item}")

    return _enqueue_with_fallback(world, notify)


@program(HOUR, only=HANDLER_SITUATIONS)
def flow_reraise(world: World) -> OnTick:
    """The handler has an effect, but is no fallback."""

    @world.job
    def ship(flow: Flow, item: str) -> None:
        try:
            flow.step(world.call, item)
        except ConnectionError, URLError, ServiceError:
            flow.step(world.record, f"apology {item}")
            raise

    def on_tick(tick: int) -> None:
        (item,) = world.new_items(tick)
        ship.enqueue(item)
        world.intend(f"apology {item}", tick, reacts_to=item, reaction="alarm")

    return on_tick


@program(HOUR, also=("slow-own", "provider"))
def flow_helper(world: World) -> OnTick:
    """The handler looks like a fallback, but the function that it calls raises the error again."""

    def report(error: Exception) -> None:
        raise error

    @world.job
    def ship(flow: Flow, item: str) -> None:
        try:
            flow.step(world.call, item)
        except (ConnectionError, URLError, ServiceError) as error:
            report(error)

    return lambda tick: ship.enqueue(*world.new_items(tick))


@program(HOUR, also=("own", "provider"))
def flow_finally(world: World) -> OnTick:
    @world.job
    def ship(flow: Flow, item: str) -> None:
        try:
            flow.step(world.call, item)
        finally:
            flow.step(world.record, f"release {item}")

    def on_tick(tick: int) -> None:
        items = world.new_items(tick)
        ship.enqueue(*items)
        world.intend(f"release {items[0]}", tick, uses=items)

    return on_tick


# --- child jobs ---


@program(HOUR, also=("own", "three", "slow-file", "provider", "9h"))
def flow_fan_out(world: World) -> OnTick:
    @world.job
    def convert(item: str) -> None:
        world.call(item)

    @world.job
    def publish(flow: Flow, tick: int, items: list[str]) -> None:
        flow.fan_out([convert.call(item) for item in items], concurrency=2)
        flow.step(world.record, f"album {tick}")

    def on_tick(tick: int) -> None:
        items = world.new_items(tick, 5 if tick == 0 else 2)
        publish.enqueue(tick, list(items))
        world.intend(f"album {tick}", tick, uses=items)

    return on_tick


@program(HOUR, also=("own", "provider"))
def fan_out_of_one(world: World) -> OnTick:
    """A concurrency of 1 states an order."""

    @world.job
    def apply(item: str) -> None:
        world.call(item)

    @world.job
    def migrate(flow: Flow, items: list[str]) -> None:
        flow.fan_out([apply.call(item) for item in items], concurrency=1)

    def on_tick(tick: int) -> None:
        keys = [f"migration {tick}"] * (4 if tick == 0 else 2)
        migrate.enqueue(list(world.new_keyed_items(tick, keys, "follows")))

    return on_tick
