"""Failing jobs. Run by 0.13.0, which sets them aside, this prints `set-aside-0.13.json`."""

import json
import sys
from collections.abc import Callable

from coord.workers import App, Context, Flow, JobFailed, Kit, Snooze

START = "2026-03-02T00:30:00Z"
app = App()
effects: list[str] = []
missing_files: set[str] = set()


def read(file: str) -> None:
    if file in missing_files:
        raise FileNotFoundError(file)
    effects.append(file)


@app.job(name="parse", queue="parse")
def parse(file: str) -> None:
    read(file)


@app.job(name="load")
def load(ctx: Context) -> None:
    hour = ctx.run.due.hour
    if hour == 4 and "hour 4 has begun" not in effects:
        effects.append("hour 4 has begun")
        raise Snooze(after="50m")
    read(f"hour {hour}")


@app.job(name="collect")
def collect(flow: Flow, file: str) -> None:
    try:
        parse.enqueue(file).result()
    except JobFailed:
        flow.step(read, "fallback")


def _fail_in_a_queue(kit: Kit) -> None:
    parse.enqueue("late")
    parse.enqueue("punctual")
    kit.advance(minutes=10)


def _fail_in_a_schedule(kit: Kit) -> None:
    app.schedule("load", "0 * * * *", load, covers="previous hour")
    kit.advance(hours=3, workers=False)  # catching up shows that the function works
    kit.advance(minutes=35)


def _fail_in_a_child(kit: Kit) -> None:
    collect.enqueue("late")
    parse.enqueue("punctual")
    kit.advance(minutes=4)


def _record(play: Callable[[Kit], None]) -> dict[str, object]:
    effects.clear()
    missing_files.update(("late", "hour 2"))
    with Kit(app, start=START, check_flows=False, check_failures=False) as kit:
        play(kit)
        stored = kit.client.get("coord/", prefix=True)
        return {
            "now_unix_ms": kit.now_unix_ms,
            "revision": stored.revision,
            "effects": [*effects],
            "keys": {kv.key.decode(): kv.value.hex() for kv in stored.kvs if not kv.lease},
        }


if __name__ == "__main__":
    cases = {
        "queue": _record(_fail_in_a_queue),
        "schedule": _record(_fail_in_a_schedule),
        "child": _record(_fail_in_a_child),
    }
    sys.stdout.write(json.dumps(cases, indent=1) + "\n")
