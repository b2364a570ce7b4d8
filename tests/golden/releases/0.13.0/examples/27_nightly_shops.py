"""Five schedules that depend on uploads, on each other, and on the previous day's run.

Shops upload their sales at irregular times, and a nightly load waits for the uploads. Web orders
are loaded every hour, and a report waits for both loads. A balance carries over from day to day,
and invoices are sent for each month. Corrections recompute only what they change.

`main` simulates a few nights in the test kit. `coord worker start` runs the same jobs.
"""

import contextlib
import logging
import tempfile
from datetime import date, timedelta
from pathlib import Path

from coord.workers import (
    AllOf,
    AnyOf,
    App,
    Call,
    Context,
    Kit,
    Pipeline,
    PipelineBuilder,
    RunDone,
    RunTime,
    Skip,
    all_done,
)

SHOPS = ("north", "south", "west")
app = App()


def write(name: str, value: object) -> None:
    """Write a file that is named after the run, so that repeating a job is safe."""
    draft = Path(f"{name}.draft")
    draft.write_text(str(value))
    draft.replace(name)


def read(name: str) -> str:
    """Return the number in a file, or zero if the file has not arrived."""
    return Path(name).read_text() if Path(name).exists() else "0"


@app.job(queue="uploads", partition="{day}/{shop}", latest_wins=True)
def upload(ctx: Context, shop: str, day: date, text: str) -> None:
    write(f"upload-{day}-{shop}", text)
    ctx.data_version(text)  # the same file again recomputes nothing


@app.job(no_retry_for=[ValueError])
def parse(ctx: Context, shop: str) -> int:
    day = ctx.run.period.day
    sales = sum(map(int, read(f"upload-{day}-{shop}").split()))
    write(f"sales-{day}-{shop}", sales)
    return sales


@app.job
def add_up(ctx: Context, sales: list[int]) -> None:
    write(f"sales-{ctx.run.period.day}", sum(sales))
    ctx.data_version(str(sales))  # not only the sum, because invoices read each shop's figure


@app.job
def load_orders(ctx: Context) -> None:
    hour = ctx.run.period.start
    write(f"orders-{hour:%F-%H%z}.txt", 10 if 8 <= hour.hour < 18 else 0)  # simulates a query


@app.job
def report(ctx: Context) -> None:
    day = ctx.run.period.day
    orders = sum(int(path.read_text()) for path in Path().glob(f"orders-{day}-*.txt"))
    total = int(read(f"sales-{day}")) + orders
    write(f"report-{day}", total)
    ctx.data_version(str(total))  # with the same total, all later balances stay valid


@app.job
def carry_over(ctx: Context) -> None:
    day = ctx.run.period.day
    carried = int(read(f"balance-{day - timedelta(1)}"))
    write(f"balance-{day}", carried + int(read(f"report-{day}")))


@app.job
def send_invoice(ctx: Context, shop: str) -> None:
    month = f"{ctx.run.period.first_day:%Y-%m}"
    amount = sum(int(read(f"sales-{day}-{shop}")) for day in ctx.run.period.days)
    if amount == int(read(f"invoiced-{month}-{shop}")):
        raise Skip("this shop's amount has not changed")
    with Path("invoices").open("a") as sent:  # simulates an email
        sent.write(f"{month} {shop} {amount}\n")
    write(f"invoiced-{month}-{shop}", amount)


def schedules() -> list[tuple[str, str, str, Pipeline | Call[None]]]:
    """Return the name, the cron line, the period and the work of each schedule."""
    load = PipelineBuilder("load")
    uploaded = AnyOf((all_done("uploads", len(SHOPS)), RunTime("06:00")))
    sales = load.calls("parse", map(parse.call, SHOPS), gate=uploaded)
    load.stage(add_up)(sales.results())

    daily = PipelineBuilder("report")
    daily.stage(report, gate=AllOf((RunDone("load"), RunDone("orders"))))()

    balance = PipelineBuilder("balance")
    balance.stage(carry_over, gate=AllOf((RunDone("report"), RunDone("balance"))))()

    monthly = PipelineBuilder("invoices")
    monthly.calls("send", map(send_invoice.call, SHOPS), gate=RunDone("load"))

    return [
        ("load", "0 1 * * *", "previous day", load.build()),
        ("orders", "0 * * * *", "previous hour", load_orders.call()),
        ("report", "0 7 * * *", "previous day", daily.build()),
        ("balance", "30 7 * * *", "previous day", balance.build()),
        ("invoices", "0 8 1 * *", "previous month", monthly.build()),
    ]


for name, line, covers, work in schedules():
    app.periodic(
        line,
        work,
        name=name,
        zone="Europe/Berlin",
        covers=covers,
        recompute="35d" if isinstance(work, Pipeline) else 0,
    )


def main() -> None:
    logging.disable(logging.ERROR)  # hide the intentional failures
    with (
        tempfile.TemporaryDirectory() as folder,
        contextlib.chdir(folder),
        Kit(app, start="2026-03-30T08:15+02:00") as kit,
    ):
        for day, south in ((date(2026, 3, 30), "20"), (date(2026, 3, 31), "twenty")):
            for shop, text in zip(SHOPS, ("1 2", south, "300"), strict=True):
                kit.advance(hours=7)
                upload.enqueue(shop, day, text)
            kit.advance(hours=3)
        print(app.pipelines.explain(app.schedules.runs("report")[-1].id).waits_for)
        # A corrected file, a duplicate, another file with the same sum, and a real change.
        for text in ("25", "25", "20 5", "30"):
            upload.enqueue("south", day, text)
            kit.advance(minutes=10)
            runs = {name: len(app.schedules.runs(name)) for name in ("load", "report")}
            print(f"south sends {text}: balance {read(f'balance-{day}')}, runs {runs}")
        print(Path("invoices").read_text(), end="")


if __name__ == "__main__":
    main()
