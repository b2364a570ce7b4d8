"""Prints the calls and requests of plain jobs, from enqueuing to the stored result, as JSON.

It uses the test kit, where the real worker and store run on a virtual clock. Real processes would
form other batches on a busy machine. So the network and the loop of a child are not counted.
"""

import gc
import itertools
import json
import sys
import time
from collections import Counter

# The worker also measures real durations, which decide the sizes of its batches. So each look at
# these clocks takes a microsecond, on any machine. Modules bind them during their import.
_nanoseconds = itertools.count(10**12, 1000)
time.monotonic_ns = time.perf_counter_ns = lambda: next(_nanoseconds)
time.monotonic = time.perf_counter = lambda: next(_nanoseconds) / 1e9
gc.disable()  # a collection would run the finalizers of an earlier case

from coord.testing.local import LocalClient  # noqa: E402
from coord.workers import App, Kit  # noqa: E402

BULK_JOBS = 100
REQUESTS = {LocalClient._read.__code__: "reads", LocalClient._write.__code__: "writes"}

app = App()
calls = Counter()
requests = Counter()


@app.job(name="empty")
async def empty() -> None:
    """A coroutine, because the timing of a thread would change the counts."""


def count_call(code, _offset):
    module = sys._getframe(1).f_globals.get("__name__", "")
    if code in REQUESTS:
        requests[REQUESTS[code]] += 1
    elif module.startswith("coord.") and ".testing." not in module:
        calls[module] += 1
    else:
        return sys.monitoring.DISABLE
    return None


def count(enqueue):
    """Return the calls and requests for running some jobs, with the start of the worker."""
    with Kit(app) as kit:
        calls.clear()
        requests.clear()
        enqueue()
        kit.run()
        return calls.copy(), requests.copy()


def main():
    cases = {
        "one plain job": empty.enqueue,
        f"{BULK_JOBS} plain jobs": lambda: app.enqueue_many([empty.call()] * BULK_JOBS),
    }
    for enqueue in cases.values():
        count(enqueue)  # imports modules, and fills caches
    tool = sys.monitoring.PROFILER_ID
    sys.monitoring.use_tool_id(tool, "ratchet")
    sys.monitoring.register_callback(tool, sys.monitoring.events.PY_START, count_call)
    sys.monitoring.set_events(tool, sys.monitoring.events.PY_START)
    idle_calls, idle_requests = count(lambda: None)
    figures = {}
    for case, enqueue in cases.items():
        job_calls, job_requests = count(enqueue)
        figures[f"{case}: calls"] = job_calls - idle_calls
        figures[f"{case}: requests"] = job_requests - idle_requests
    sys.monitoring.free_tool_id(tool)
    json.dump(figures, sys.stdout)


if __name__ == "__main__":
    main()
