"""Programs that enqueue jobs, with order keys, unique keys, limits and batches."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from coord.workers import Context, Limit, Order, Unique
from tests.scorecard.program import OnTick, program
from tests.scorecard.situations import CORRECTIONS, HOUR, MANY_BAD_INPUTS, MINUTE, OTHER_ERRORS
from tests.scorecard.world import Relation, World


def _enqueue_items(world: World, job, count: int) -> OnTick:
    return lambda tick: [job.enqueue(item) for item in world.new_items(tick, count)]


def _enqueue_keyed_items(world: World, job, keys: Sequence[str], relation: Relation) -> OnTick:
    def on_tick(tick: int) -> None:
        for item, key in world.new_keyed_items(tick, keys, relation).items():
            job.enqueue(item, key)

    return on_tick


@program(HOUR, also=(*OTHER_ERRORS, "4h", "9h", "20m-document"))
def plain_jobs(world: World) -> OnTick:
    @world.job
    def send(item: str) -> None:
        world.call(item)

    return _enqueue_items(world, send, 2)


@program(HOUR, only=("20m-document",))
def retry_for(world: World) -> OnTick:
    @world.job(retry_for="6h")
    def send(item: str) -> None:
        world.call(item)

    return _enqueue_items(world, send, 2)


@program(HOUR, also=CORRECTIONS)
def order_key(world: World) -> OnTick:
    @world.job(order="account.{account}")
    def post(item: str, account: str) -> None:
        world.call(item)

    return _enqueue_keyed_items(world, post, ["ann", "ann", "bob"], "needs")


@program(HOUR, also=(*CORRECTIONS, *OTHER_ERRORS, *MANY_BAD_INPUTS, "9h"))
def order_skip(world: World) -> OnTick:
    @world.job(order=Order("account.{account}", on_dead="skip"))
    def post(item: str, account: str) -> None:
        world.call(item)

    return _enqueue_keyed_items(world, post, ["ann", "ann", "bob"], "follows")


@program(HOUR, also=CORRECTIONS)
def unique_keep(world: World) -> OnTick:
    @world.job(unique=Unique(key="{user}", policy="keep"))
    def export(item: str, user: str) -> None:
        world.call(item)

    return _enqueue_keyed_items(world, export, ["ann", "bob"], "merges")


@program(HOUR)
def keep_first(world: World) -> OnTick:
    """Ann asks for a seat before Bob, who gets it only if her booking fails permanently."""
    taken_seats = set()

    @world.job(unique=Unique(key="{seat}", policy="keep"))
    def book(seat: int, item: str) -> None:
        if seat not in taken_seats:
            world.call(item)
            taken_seats.add(seat)

    def book_for_bob(tick: int, anns_item: str) -> None:
        details = {"is_call": True, "reacts_to": anns_item, "reaction": "fallback"}
        book.enqueue(tick, world.intend(f"{tick}.1", tick, **details))

    def on_tick(tick: int) -> None:
        (item,) = world.new_items(tick)
        book.enqueue(tick, item)
        world.fleet.at(world.now + 3 * MINUTE, partial(book_for_bob, tick, item))

    return on_tick


@program(HOUR, only=("slow", "20m"))
def keep_equal(world: World) -> OnTick:
    """A customer repeats a pending request. The payment must keep its idempotency key."""
    keys = {}

    @world.job(unique=Unique(key="{item}", policy="keep"))
    def pay(ctx: Context, item: str) -> None:
        if keys.setdefault(item, ctx.key) != ctx.key:
            world.record(f"second payment of {item}")
        world.call(item)

    def repeat(item: str) -> None:
        if not world.has_happened(item):
            pay.enqueue(item)

    def on_tick(tick: int) -> None:
        (item,) = world.new_items(tick)
        pay.enqueue(item)
        world.fleet.at(world.now + 10 * MINUTE, partial(repeat, item))

    return on_tick


@program(HOUR, also=CORRECTIONS)
def debounce(world: World) -> OnTick:
    @world.job(delay=2, unique=Unique(key="{folder}", policy="debounce"))
    def index(item: str, folder: str) -> None:
        world.call(item)

    return _enqueue_keyed_items(world, index, ["inbox", "archive"], "replaces")


@program(HOUR)
def limit(world: World) -> OnTick:
    world.app.declare_limit("provider", Limit(concurrency=1, rate=30, period="1m"))

    @world.job(limits=["provider"])
    def send(item: str) -> None:
        world.call(item)

    return _enqueue_items(world, send, 2)


@program(HOUR, only=("declared", "gone", "20m"))
def busy_endpoint(world: World) -> OnTick:
    """For 40 minutes, one endpoint gets an event each minute. Another shares its rate limit."""
    world.app.declare_limit("egress", Limit(rate=60, period="1h", burst=60))

    @world.job(order="endpoint.{endpoint}", limits=["egress"])
    def deliver(item: str, endpoint: str) -> None:
        world.call(item)

    def send_events(tick: int, minute: int) -> None:
        endpoints = ["busy"] if minute % 10 else ["busy", "quiet"]
        for item, endpoint in world.new_keyed_items(tick, endpoints, "needs", 2 * minute).items():
            deliver.enqueue(item, endpoint)

    def on_tick(tick: int) -> None:
        for minute in range(40 if tick == 0 else 1):
            world.fleet.at(world.now + minute * MINUTE, partial(send_events, tick, minute))

    return on_tick


@dataclass
class Row:
    item: str


@program(HOUR)
def batch(world: World) -> OnTick:
    @world.app.batch(Row, size=100, wait=2, **world.job_options)
    def insert(rows: list[Row]) -> None:
        world.call(*(row.item for row in rows))

    return _enqueue_items(world, insert, 3)


@program(HOUR, only=("20m", "4h"))
def shared_mailing(world: World) -> OnTick:
    """Of two mailings to the same recipients, the first is cancelled."""

    @world.job(unique=Unique(policy="keep"), delay="1m")
    def send(item: str) -> None:
        world.call(item)

    @world.job
    def mailing(ctx: Context, items: list[str]) -> None:
        ctx.spawn(map(send.call, items))

    @world.job(delay="30s")
    def call_off(job_id: str) -> None:
        world.app.handle(job_id).cancel()

    def on_tick(tick: int) -> None:
        items = [*world.new_items(tick, 2)]
        first = mailing.enqueue(items)
        mailing.enqueue(items)
        call_off.enqueue(first.id)

    return on_tick
