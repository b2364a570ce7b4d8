"""Steps that 0.13.0 gave up after five minutes. It has recorded `failures-0.13.json` with this."""

import json
import sys

from coord.workers import App, Flow, Kit

app = App()
effects: list[str] = []
outages: set[str] = set()


class Declined(Exception):
    pass


def do(effect: str) -> None:
    if effect in outages:
        raise Declined(effect)
    effects.append(effect)


@app.job(name="order")
def order(flow: Flow, has_fallback: bool) -> None:
    flow.undo(do, "refunded")
    is_shipped = True
    try:
        flow.step(do, "shipped")
    except Exception:  # noqa: BLE001
        is_shipped = False
    if not (is_shipped or has_fallback):
        raise Declined("not shipped")
    flow.sleep(hours=1)
    flow.step(do, "invoiced" if is_shipped else "apologized")


def _record(has_fallback: bool, seconds: int) -> dict[str, object]:
    outages.add("shipped")
    with Kit(app, check_flows=False, check_failures=False) as kit:
        handle = order.enqueue(has_fallback)
        kit.advance(seconds=seconds)
        stored = kit.client.get("coord/", prefix=True)
        return {
            "id": handle.id,
            "now_unix_ms": kit.now_unix_ms,
            "revision": stored.revision,
            "keys": {kv.key.decode(): kv.value.hex() for kv in stored.kvs if not kv.lease},
        }


def print_cases() -> None:
    """Print the golden file. Import this, because the journals name the module of `Declined`."""
    cases = {
        "before its last attempt": _record(True, 290),
        "fallen back": _record(True, 310),
        "about to undo": _record(False, 302),
    }
    sys.stdout.write(json.dumps(cases, indent=1) + "\n")
