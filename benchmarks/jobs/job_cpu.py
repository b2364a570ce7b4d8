"""The CPU time of a no-op job in client, member, worker and children (Linux).

    python benchmarks/jobs/job_cpu.py [--realistic] [--async] [--alone] [OTHER_PYTHON ...]

Client, worker and store share one process, without sockets, log or disk; the children are real
processes. Checkouts take turns, and batches keep their size, so the ratios hold on a busy machine.
"""

# ruff: noqa: T201

import argparse
import asyncio
import gc
import json
import os
import random
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from importlib import import_module
from pathlib import Path
from typing import Any

PARTS = ("client", "member", "worker", "children", "all")
JOBS, LONE_JOBS = 1_000, 30  # in each round
ADDRESS = "tcp://127.0.0.1:1"  # never dialled
used_s: defaultdict[str, float] = defaultdict(float)


@contextmanager
def counted_as(part: str) -> Iterator[None]:
    """Count the CPU time of a block, less that of the blocks within."""
    began_s = time.process_time() - sum(used_s.values())
    yield
    used_s[part] += time.process_time() - sum(used_s.values()) - began_s


def exact_cpu_s(pids: Iterable[int]) -> float:
    """Return the CPU time of the living threads of other processes."""
    files = (each for pid in pids for each in Path(f"/proc/{pid}/task").glob("*/schedstat"))
    return sum(int(each.read_text().split()[0]) for each in files) / 1e9


def connector() -> Any:
    """Return a function that connects to a store, which does a leader's work but for I/O."""
    from coord.client.client import Client
    from coord.client.config.settings import Settings
    from coord.node.refusals import sanitize_write_frame
    from coord.protocol.frames import Batch, WatchEvents, WriteFrame
    from coord.store.sizes import answer_bytes
    from coord.store.watches import WatchIndex, WatchSpec
    from coord.testing.local import _UNRECORDED_WRITER
    from coord.testing.local_claims import Link, LocalCarrier, LocalClaims

    try:
        instant: Any = import_module("coord.testing.instant_node")  # until 0.11.0
    except ModuleNotFoundError:
        instant = import_module("simulation.cluster.harness.instant_node")
    node, claims = instant.InstantNode(lambda: 1), LocalClaims()

    @cache
    def index_of(*specs: WatchSpec) -> WatchIndex:
        index = WatchIndex()
        for number, spec in enumerate(specs):
            index.add(number, spec)
        return index

    def apply(frame: Any) -> Any:
        assert sanitize_write_frame(frame) is None
        node._index += 1
        applied = node.store.apply(node._index, Batch(1, (frame,)))
        node.store.footprint.follow()
        sum(map(answer_bytes, applied.replies[0]))
        watches = [(to, watch) for to in node.channels for watch in to.watches.values()]
        index = index_of(*(watch.spec for _, watch in watches))
        revisions = node.store.events(applied.first_revision, applied.last_revision, index.starts)
        for _, watch in watches:
            watch.next_revision = applied.last_revision + 1
        for found in index.match(event for some in revisions for event in some):
            for to, watch in map(watches.__getitem__, found.watchers):
                to.say(WatchEvents((watch.number,), applied.last_revision, False, found.events))
        claims.serve(node.store)
        return applied.replies[0]

    @counted_as("member")
    def claim(txn: Any) -> Any:
        return apply(WriteFrame(_UNRECORDED_WRITER, 0, node._index + 1, (txn,)))[0]

    def carry_claims(_: Any, sources: bytes, lease: int, target: bytes, sink: Any) -> Any:
        """Hold claims, which the node itself cannot."""
        link = Link(claim, to_claimer=asyncio.get_running_loop().call_soon)
        return LocalCarrier(claims, lambda: node.store, link, (sources, lease, target), sink)

    setattr(Client, "_carry_claims", carry_claims)  # noqa: B010 - it replaces a method
    node.apply = apply
    instant.InstantChannel.send = counted_as("member")(instant.InstantChannel.send)
    dialer = partial(instant.InstantDialer, {ADDRESS: node})
    return lambda: Client(Settings(endpoints=(ADDRESS,), make_dialer=dialer, draw=random.randint))


def ignore_load() -> None:
    """Keep the worker from returning jobs, and batches from shrinking, on a busy machine."""
    changes = {"KEEP_S": 60, "BACKLOG_WAIT_S": 60, "STUCK_S": 60, "_mean": lambda *_: 20.0}
    for name, module in sys.modules.items():
        if name.startswith("coord.workers.worker."):
            vars(module).update({key: changes[key] for key in changes.keys() & vars(module)})


async def serve(options: argparse.Namespace) -> None:
    """Measure one round for each line of input, and print its microseconds for each job."""
    from job_cpu_app import ARGUMENT, LIMITS, create  # type: ignore[import-not-found]

    from coord.workers import Limit
    from coord.workers.limits.store import LimitStore
    from coord.workers.worker.settings import PoolSettings, WorkerSettings
    from coord.workers.worker.shutdown import Urgency
    from coord.workers.worker.telemetry import configure_log
    from coord.workers.worker.worker import Worker

    ignore_load()
    configure_log("info", "console")
    app, job = create(connect=(connect := connector()))
    pool = PoolSettings("job_cpu_app:app", 64 if options.is_async else 2)
    worker: Any = Worker(await connect(), WorkerSettings("w", pool, ttl_ms=3_000_000))
    for name in LIMITS:
        await LimitStore(await connect()).set(name, Limit(100 * JOBS))
    running = asyncio.create_task(worker.run())
    await (await job.enqueue_async(ARGUMENT)).result()
    gc.set_threshold(50_000)
    while sys.stdin.readline():
        gc.freeze()
        used_s.clear()
        before_s, done = exact_cpu_s(worker.pids), worker.tally.done
        if options.alone:
            with counted_as("worker"):  # with the client, whose steps lie between the worker's
                for _ in range(LONE_JOBS):
                    await (await job.enqueue_async(ARGUMENT)).result()
        else:
            with counted_as("client"):
                await app.enqueue_many_async(job.call(ARGUMENT) for _ in range(JOBS))
            with counted_as("worker"):
                while worker.tally.done < done + JOBS:  # noqa: ASYNC110 - it has no event
                    await asyncio.sleep(0.05)
        used_s["children"] = exact_cpu_s(worker.pids) - before_s
        used_s["all"] = sum(used_s.values())
        count = LONE_JOBS if options.alone else JOBS
        print(json.dumps({part: used_s[part] * 1e6 / count for part in PARTS}), flush=True)
    worker.shutdown.request(Urgency.STOP)
    await running


def compare(options: argparse.Namespace) -> None:
    """Print the medians of each checkout, and their ratios to the first."""
    kind = {"REALISTIC": f"{options.realistic:d}", "ASYNC": f"{options.is_async:d}"}
    kind["LIMITED"] = f"{options.limited:d}"
    start = partial(
        subprocess.Popen, cwd=Path(__file__).parent, env=os.environ | kind, bufsize=0,
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL,
    )  # fmt: skip
    rounds: dict[str, list[Any]] = {each: [] for each in (*options.pythons, sys.executable)}
    with ExitStack() as stack:
        servers: dict[str, Any] = {
            each: stack.enter_context(start([each, __file__, *sys.argv[1:], "--serve"]))
            for each in rounds
        }
        for python in list(rounds) * options.rounds:
            servers[python].stdin.write(b"\n")
            if not (line := servers[python].stdout.readline()):
                sys.exit(f"{python} has failed; run it with --serve in this folder to see why")
            rounds[python].append(json.loads(line))
    first = next(iter(rounds.values()))
    for python, own in rounds.items():
        for part in filter(first[0].get, PARTS):
            ratio = statistics.median(a[part] / b[part] for a, b in zip(own, first, strict=True))
            median_us = statistics.median(each[part] for each in own)
            print(f"{part} {median_us:5.1f} us ({ratio:.2f})", end="  ")
        print(python)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pythons", nargs="*", type=os.path.abspath)
    parser.add_argument("--rounds", type=int, default=11)
    parser.add_argument("--realistic", action="store_true", help="300 loggers, Pydantic, a hook")
    parser.add_argument("--async", action="store_true", dest="is_async", help="an async function")
    parser.add_argument("--limited", action="store_true", help="under a limit that never binds")
    parser.add_argument("--alone", action="store_true", help="one round trip after another")
    parser.add_argument("--serve", action="store_true", help="a round for each line of input")
    arguments = parser.parse_args()
    if arguments.serve:
        import_module("uvloop").run(serve(arguments))
    else:
        compare(arguments)
