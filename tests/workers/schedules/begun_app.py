"""A schedule in the middle of its work. Run by a release, it prints the keys that it has left."""

import base64
import json
import sys
from datetime import date

from coord.workers import (
    App,
    Collect,
    Context,
    Kit,
    NoRetry,
    Pipeline,
    Signal,
    Stage,
    listed,
    template,
)

app = App()
broken: set[int] = set()
published: list[tuple[str, str, int]] = []


@app.job(name="load")
def load(ctx: Context, rows: int) -> int:
    if rows == 5 and ctx.run.day.day in broken:
        raise NoRetry("no file")
    return rows


@app.job(name="publish")
def publish(ctx: Context, counts: list[int]) -> None:
    published.append((str(ctx.run.day), ctx.run.params["region"], sum(counts)))


if __name__ == "__main__":
    stages = (
        Stage("load", listed(load.call(100), load.call(5))),
        Stage(
            "publish", collect=Collect(("load",), template(publish), "counts"), gate=Signal("go")
        ),
    )
    with Kit(app) as kit:
        broken.add(1)
        app.schedule("nightly", "0 1 * * *", Pipeline("nightly", stages), params={"region": "eu"})
        app.schedules.start_backfill(
            "nightly", date(2025, 12, 1), date(2025, 12, 3), params={"region": "us"}
        )
        kit.advance(hours=2)
        kvs = [kv for kv in kit.client.get("coord/", prefix=True).kvs if not kv.lease]
        keys = {kv.key.decode(): base64.b64encode(kv.value).decode() for kv in kvs}
        sys.stdout.write(
            json.dumps({"revision": max(kv.mod_revision for kv in kvs), "keys": keys}, indent=0)
        )
