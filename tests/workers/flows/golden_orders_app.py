"""Orders that are stuck in an outage. Run by 0.12.0, this prints `orders-0.12.json`."""

import json
import sys
from urllib.error import URLError

from coord.workers import App, Flow, Kit, NoRetry

app = App()
effects: list[str] = []
outages: set[str] = set()


def do(effect: str) -> None:
    if effect in outages:
        raise URLError("503")
    effects.append(effect)


@app.job(name="label", max_attempts=1)
def label() -> None:
    do("labelled")


@app.job(name="order")
def order(flow: Flow, is_declined: bool) -> None:
    flow.step(do, "charged")
    flow.undo(do, "refunded")
    flow.step(do, "packed")
    flow.undo(do, "unpacked")
    if is_declined:
        raise NoRetry("declined")
    label.enqueue().result()
    flow.step(do, "shipped")


def _stuck(outage: str, hours: float) -> dict[str, object]:
    effects.clear()
    outages.clear()
    outages.add(outage)
    with Kit(app, check_flows=False, check_failures=False) as kit:
        handle = order.enqueue(outage == "refunded")
        kit.advance(hours=hours)
        stored = kit.client.get("coord/", prefix=True)
        kvs = [kv for kv in stored.kvs if not kv.lease or b"/done/" in kv.key]
        return {
            "id": handle.id,
            "now_unix_ms": kit.now_unix_ms,
            "revision": stored.revision,
            "effects": effects.copy(),
            "keys": {kv.key.decode(): kv.value.hex() for kv in kvs},
        }


if __name__ == "__main__":
    cases = {
        "retrying": _stuck("shipped", 0.01),
        "suspended": _stuck("shipped", 8),
        "suspended by its child": _stuck("labelled", 0.01),
        "half undone": _stuck("refunded", 0.01),
    }
    sys.stdout.write(json.dumps(cases, indent=1) + "\n")
