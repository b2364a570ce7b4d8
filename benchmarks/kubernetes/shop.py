"""The application of the drill in application.py. Every job records its effect in a database."""

import asyncio
import os
import sqlite3
from contextlib import closing
from datetime import date
from pathlib import Path

from coord.workers import App, Approval, Context, Limit, Outbox, PipelineBuilder, all_done

RELEASE = "1.4"
RARELY = "0 0 29 2 *"


def connect() -> sqlite3.Connection:
    """Open the shop's database."""
    return sqlite3.connect(os.environ["SHOP_DATABASE"], timeout=60)


def record(kind: str, value: object) -> None:
    """Store an effect. A job that runs twice stores it twice."""
    with closing(connect()) as database, database:
        database.execute("INSERT INTO effects VALUES (?, ?)", (kind, str(value)))


def read(kind: str) -> list[str]:
    """Return the effects of one kind, sorted."""
    with closing(connect()) as database:
        rows = database.execute("SELECT value FROM effects WHERE kind = ?", (kind,))
        return sorted(value for (value,) in rows)


app = App()
outbox = Outbox(app, database=connect)
app.declare_limit("provider", Limit(rate=600, period=60))


@app.job
def ship(order: str) -> None:
    """Ship an order."""
    record("shipped", order)


@app.periodic("10s" if RELEASE == "1.5" else RARELY)
@app.job
def sweep() -> None:
    """Run often, but only once the schedule of release 1.5 is stored."""
    record("swept", RELEASE)


@app.job(limits=["provider"])
async def ask_provider() -> None:
    """Occupy a slot until the drill lets the provider answer."""
    for _ in range(300):
        if read("answer"):
            return
        await asyncio.sleep(2)


@app.job(queue="uploads", partition="{day}/{shop}", latest_wins=False)
def upload(day: date, shop: str, sales: int) -> None:
    """Store the sales of one shop."""
    record("sales", sales)


@app.job
def add_sales() -> int:
    """Add the sales of all shops."""
    return sum(map(int, read("sales")))


@app.job
def publish(total: int) -> None:
    """Publish the approved total."""
    record("published", f"{total} by {RELEASE}")


@app.build(blobs="/database/blobs", queue="index")
def order_index(ctx: Context, folder: Path) -> Path:
    """List the shipped orders."""
    (folder / "index").write_text("\n".join(read("shipped")))
    return folder / "index"


night = PipelineBuilder("nightly")
sales_total = night.stage(add_sales, gate=all_done("uploads", 2))()
night.stage(publish, gate=Approval("release"))(sales_total.result())
app.periodic(RARELY, night.build())
