"""What large pipelines cost: many stages, many results, and many stages that wait.

Store, steward and worker are the real ones, in one process and in virtual time. So the figures are
CPU time, without Raft, disk and sockets. Each load checks what it has computed.
"""

import time
from collections.abc import Callable
from datetime import UTC, date, datetime

import click

from coord.workers import App, Context, Kit, PipelineBuilder, Signal, all_done

app = App()
STATEMENT: list[tuple[str, int]] = []
PAYMENTS: list[int] = []


@app.job
def step(number: int) -> int:
    """Return its argument."""
    return number


@app.job
def numbers(count: int) -> list[int]:
    """Return the items of a fan-out."""
    return list(range(count))


@app.job
def are_in_order(records: list[int]) -> int:
    """Return how many records there are; -1 if one is out of its place."""
    return len(records) if records == list(range(len(records))) else -1


@app.job(queue="uploads", partition="{day}/{shop}", latest_wins=False)
def upload(ctx: Context, day: date, shop: int, shops: int) -> None:
    """Stand for the upload of one shop, and let another one arrive a second later."""
    if shop + 10 < shops:
        ctx.spawn(upload.options(delay=1).call(day, shop + 10, shops))


@app.job
def shares() -> list[tuple[str, int]]:
    """Return what each payee is owed."""
    return STATEMENT


@app.job
def pay(ctx: Context, share: tuple[str, int]) -> int:
    """Pay what an earlier run of the day has not paid."""
    PAYMENTS.append(share[1] - (ctx.previous.result if ctx.previous else 0))
    return share[1]


def run(kit: Kit, builder: PipelineBuilder, expected: int) -> float:
    """Return the processor seconds of a pipeline, whose stage "last" must give a result."""
    began_s = time.process_time()
    made = app.pipelines.start(builder.build())
    kit.run()
    took_s = time.process_time() - began_s
    if (found := list(app.pipelines.results(made, "last"))) != [expected]:
        raise click.ClickException(f"{builder.build().name} gave {found}, not {expected}")
    return took_s


def wide(kit: Kit, size: int) -> float:
    """Run stages side by side, and one after them."""
    builder = PipelineBuilder("wide")
    first = [builder.stage(step, f"s{number}")(number) for number in range(size - 1)]
    builder.stage(step, "last", after=first)(size)
    return run(kit, builder, size)


def chain(kit: Kit, size: int) -> float:
    """Run stages one after another."""
    builder = PipelineBuilder("chain")
    before = builder.stage(step, "first")(0)
    for number in range(2, size):
        before = builder.stage(step, f"s{number}", after=[before])(number)
    builder.stage(step, "last", after=[before])(size)
    return run(kit, builder, size)


def results(kit: Kit, size: int) -> float:
    """Run a job for each record, and one that takes all their results."""
    builder = PipelineBuilder("results")
    records = builder.stage(step)(builder.stage(numbers)(size).each())
    builder.stage(are_in_order, "last")(records.results())
    return run(kit, builder, size)


def beside_waiting(kit: Kit, size: int) -> float:
    """Run a chain of 50 stages while the stages of another pipeline wait for a signal."""
    if size:
        builder = PipelineBuilder("waiting")
        for number in range(size):
            builder.stage(step, f"s{number}", gate=Signal("never"))(number)
        app.pipelines.start(builder.build())
        kit.run()
    return chain(kit, 50)


def partitions(kit: Kit, size: int) -> float:
    """Let the uploads of a day finish ten at a time while its run is waiting for all of them."""
    began_s = time.process_time()
    builder = PipelineBuilder("nightly")
    builder.stage(step, "last", gate=all_done("uploads", size))(size)
    app.schedule("nightly", "0 0 * * *", builder.build(), paused=True)
    day = datetime.fromtimestamp(kit.now_unix_ms / 1000, UTC).date()
    made = app.schedules.run("nightly", due=day)
    app.enqueue_many(upload.call(day, shop, size) for shop in range(min(size, 10)))
    kit.advance(seconds=1 + size // 10)
    took_s = time.process_time() - began_s
    stage = app.pipelines.explain(made).stage("last")
    if not stage.done or stage.partitions[0].late:
        raise click.ClickException("the gate did not open after the last upload")
    return took_s


def correction(kit: Kit, size: int) -> float:
    """Pay each of a day's items, and then correct one. Only the recomputation is timed."""
    builder = PipelineBuilder("payouts")
    owed = builder.stage(shares, gate=all_done("uploads", 1))()
    builder.stage(pay, item_key="{share[0]}")(owed.each())
    app.schedule("payouts", "0 0 * * *", builder.build(), covers="same day", recompute="35d")
    day = datetime.fromtimestamp(kit.now_unix_ms / 1000, UTC).date()
    STATEMENT[:] = [(f"payee-{number}", 100) for number in range(size)]
    upload.enqueue(day, 0, 1)
    app.schedules.run("payouts", due=day)
    kit.advance(minutes=5)
    prefixes = (app.places.items("payouts"), app.places.space)
    before = [count_bytes(kit, prefix) for prefix in prefixes]
    PAYMENTS.clear()
    STATEMENT[0] = ("payee-0", 150)
    began_s = time.process_time()
    upload.enqueue(day, 0, 1)
    kit.advance(minutes=5)
    took_s = time.process_time() - began_s
    if PAYMENTS != [50] or app.schedules.runs("payouts")[-1].state != "done":
        raise click.ClickException(f"the correction caused {len(PAYMENTS)} payments")
    added = count_bytes(kit, app.places.space) - before[1]
    click.echo(f"item records: {before[0]:,} bytes; the correction adds {added:,}", err=True)
    return took_s


def count_bytes(kit: Kit, prefix: bytes) -> int:
    """Return the size of the keys and values under a prefix."""
    return sum(len(kv.key) + len(kv.value) for kv in kit.client.get(prefix, prefix=True).kvs)


LOADS: dict[str, tuple[Callable[[Kit, int], float], tuple[int, ...]]] = {
    "wide": (wide, (100, 1_000)),
    "chain": (chain, (100, 1_000)),
    "results": (results, (10_000, 100_000)),
    "partitions": (partitions, (1_000, 10_000)),
    "correction": (correction, (1_000, 10_000)),
    "beside-waiting": (beside_waiting, (0, 1_000)),
}


@click.command()
@click.argument("loads", nargs=-1, type=click.Choice(list(LOADS)))
@click.option("--share", type=float, default=1.0, help="Size of the loads; 1.0 is full.")
def main(loads: tuple[str, ...], share: float) -> None:
    """Print the CPU time of large pipelines, each at two sizes."""
    for name in loads or LOADS:
        load, sizes = LOADS[name]
        for size in (max(2, round(each * share)) if each else 0 for each in sizes):
            with Kit(app) as kit:
                click.echo(f"{name:16}{size:>8,}{load(kit, size):>9.2f} s")


if __name__ == "__main__":
    main()
