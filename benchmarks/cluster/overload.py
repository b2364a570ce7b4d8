"""Three members under a hard memory limit, an endless producer, and the most expensive requests.

    python -m benchmarks.cluster.overload [--seconds 600] [--limit-mib 300] [--seed 1]

Each member is killed and started again while the cluster is full. Then a worker comes. The exit
code is 1 if a member dies or exceeds its limit, a lease is lost, or the backlog does not drain.
Members take further settings from the environment, such as COORD_SERVE_ELECTION_TICKS.
Linux only: the kernel enforces the limit as RLIMIT_DATA, and reports the peak of resident memory.
"""

import argparse
import asyncio
import contextlib
import os
import re
import resource
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from random import Random
from typing import Any

import click
from msgspec.structs import replace

from benchmarks.cluster.overload_app import app, durable, measure, split
from coord import aio, ops
from coord.client.client import Client
from coord.errors import CoordError, ErrorCode
from coord.protocol.limits import MIB
from coord.protocol.requests import (
    Compare,
    CompareResult,
    CompareTarget,
    Range,
    SortOrder,
    SortTarget,
)
from coord.workers import ForEach, Pipeline, Stage, listed, template
from coord.workers.pipelines.run import RunState

COORD = (sys.executable, "-m", "coord.cli")
RECORD = bytes(8000)
TIMEOUT_MS = 60_000
DAY_MS = 86_400_000


def free_port() -> int:
    """Return a port of the loopback interface that is free now."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return int(probe.getsockname()[1])


class Member:
    """One process under the limit."""

    def __init__(self, name: str, peers: dict[str, str], folder: Path, limit_bytes: int) -> None:
        self.name, self.address = name, f"tcp://127.0.0.1:{free_port()}"
        self.peaks_mib: list[int] = []
        """Of resident memory, for each start."""
        self._log, self._limit_bytes = folder / f"{name}.log", limit_bytes
        self._command = [
            *(*COORD, "serve", "--name", name, "--data-dir", str(folder / name)),
            *("--listen-client", self.address, "--listen-peer", peers[name]),
            *("--initial-cluster", ",".join(map("=".join, peers.items()))),
            *("--memory-bytes", str(limit_bytes)),
        ]
        self.start()

    def start(self) -> None:
        """Start the process."""
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(self._command, stdout=log, stderr=log)
        resource.prlimit(self._process.pid, resource.RLIMIT_DATA, (self._limit_bytes,) * 2)
        self._is_up = True
        self.peaks_mib.append(0)

    def kill(self) -> None:
        """End the process without warning."""
        self._is_up = False
        self._process.kill()
        self._process.wait()

    def check(self) -> None:
        """Note the peak of its memory, and fail if it has died or taken too much."""
        if self._is_up:
            assert self._process.poll() is None, (
                f"{self.name} died: {self._log.read_text()[-2000:]}"
            )
            status = Path(f"/proc/{self._process.pid}/status").read_text()
            for peak_kib in re.findall(r"VmHWM:\s*(\d+)", status):
                self.peaks_mib[-1] = int(peak_kib) // 1024
            assert self.peaks_mib[-1] * MIB < self._limit_bytes, f"{self.name} exceeded its limit"


class Drill:
    """The programs that use the cluster."""

    def __init__(self, members: list[Member], seed: int, records: int) -> None:
        self.members, self.seed, self.records = members, seed, records
        self.endpoints = ",".join(member.address for member in members)
        self.outcomes: Counter[tuple[str, str]] = Counter()
        self.jobs: list[tuple[Any, int]] = []  # handles and right results
        self._began_s = time.monotonic()

    def connect(self) -> Client:
        """Return another client."""
        return aio.connect(self.endpoints, timeout=TIMEOUT_MS / 1000)

    def report(self, text: str) -> None:
        """Print a step."""
        peaks = [member.peaks_mib for member in self.members]
        click.echo(f"{time.monotonic() - self._began_s:4.0f} s  {text}; peaks in MiB {peaks}")

    async def count(self, kind: str, request: Awaitable[object]) -> bool:
        """Count what comes of a request; return whether it was answered."""
        try:
            await request
        except CoordError as error:
            self.outcomes[kind, error.code.name if error.code else str(error)] += 1
            return False
        self.outcomes[kind, "answered"] += 1
        return True

    async def fill(self, client: Client) -> None:
        """Write more than fits unless it is packed."""
        lease = (await client.grant(ttl=DAY_MS / 1000)).lease
        for prefix, keys, value, step in (
            ("old", self.records, RECORD, 125),
            ("small", self.records, b"", 1000),
        ):
            for start in range(0, keys, step):
                puts = [
                    ops.put(f"{prefix}/{at:05}", value, lease=lease)
                    for at in range(start, start + step)
                ]
                while not await self.count("fill", client.txn(success=puts)):  # noqa: ASYNC110
                    await asyncio.sleep(0.2)
                await self.count("compact", client.compact((await client.get("x")).revision))

    async def produce(self) -> None:
        """Enqueue jobs that do not compress, whatever the answer."""
        random = Random(self.seed)

        def enqueue() -> None:
            text = random.randbytes(random.choice([50, 2000, 100_000, 400_000])).hex()
            self.jobs.append((measure.enqueue(text), len(text)))

        while True:
            calls = [self.count("enqueue", asyncio.to_thread(enqueue)) for _ in range(4)]
            if not all(await asyncio.gather(*calls)):
                await asyncio.sleep(0.5)

    async def strain(self, random: Random) -> None:
        """Send expensive requests, one kind after the other, for half of the time."""
        revision = 1
        async with self.connect() as client:
            while True:
                with contextlib.suppress(CoordError):  # the last one will do
                    revision = (await client.get("x")).revision
                kind, requests = random.choice([*self.kinds(client, random, revision).items()])
                began_s = time.monotonic()
                await asyncio.gather(*[self.count(kind, each) for each in requests()])
                await asyncio.sleep(time.monotonic() - began_s)

    def kinds(
        self, client: Client, random: Random, revision: int
    ) -> dict[str, Callable[[], Iterable[Awaitable[object]]]]:
        """Return the kinds of requests, with random options."""
        prefix, value = random.choice([("old/", RECORD), ("small/", b"")])
        whole, delete = ops.get(prefix, prefix=True), ops.delete(prefix, prefix=True)
        read = replace(
            whole,
            limit=random.choice([0, 1, 1000, 25_000]),
            sort_order=random.choice(list(SortOrder)),
            sort_target=random.choice(list(SortTarget)),
            keys_only=random.random() < 0.3,
            min_mod_revision=random.choice([0, 2]),
        )
        largest = replace(whole, limit=1100 if value else 28_000)
        same = Compare(whole.key, CompareTarget.VALUE, CompareResult.EQUAL, value, whole.range_end)
        unchanged = replace(
            same, target=CompareTarget.MOD, result=CompareResult.LESS, value=revision
        )
        # None of these needs memory, so that they reach all members also during an alarm.
        write, fail = ops.delete("nothing"), Range(b"x", revision=2**62)
        pieces = [ops.delete(f"{prefix}{at:03}", prefix=True) for at in range(400)]
        some = [f"{prefix}{at:05}" for at in random.sample(range(self.records), 1000)]

        async def alone() -> None:
            async with self.connect() as other:
                await other.txn(success=[largest])

        async def short_lease(number: int) -> None:
            await client.put(f"short/{number}", lease=(await client.grant(ttl=3)).lease)

        return {
            "read": lambda: [client.txn(success=[read])],
            "read in a write": lambda: [client.txn(success=[write, read])],
            "1,000 reads in a write": lambda: [client.txn(success=[write, *[read] * 1000])],
            "largest answers to writes": lambda: [
                client.txn(success=[write, largest]) for _ in range(12)
            ],
            "largest answers to 12 clients": lambda: [alone() for _ in range(12)],
            "compare values": lambda: [client.txn([same] * random.choice([1, 100]), [write])],
            "compare revisions": lambda: [client.txn([unchanged], [write]) for _ in range(50)],
            "delete and fail": lambda: [client.txn(success=[delete, fail])],
            "delete pieces and fail": lambda: [client.txn(success=[*pieces, fail])],
            "delete keys and fail": lambda: [client.txn(success=[*map(ops.delete, some), fail])],
            "delete and read the past": lambda: [
                client.txn(success=[delete, replace(read, revision=revision), fail])
            ],
            "delete and return values": lambda: [
                client.txn(success=[replace(delete, prev_kv=True), fail])
            ],
            "overwrite packed keys": lambda: [client.put(key, value) for key in some],
            "leases that end together": lambda: map(short_lease, range(2000)),
        }

    async def restart(self, member: Member, down_s: float) -> None:
        """Kill a member, and wait until it has caught up again."""
        member.check()
        member.kill()
        await asyncio.sleep(down_s)
        async with self.connect() as client, asyncio.timeout(180):
            revision = (await client.get("x")).revision
            member.start()
            while True:
                with contextlib.suppress(CoordError):
                    if (await client.status(member.address)).revision >= revision:
                        break
                await asyncio.sleep(0.5)
        self.report(f"{member.name} has restarted")

    async def supervise(self) -> None:
        """Fail as soon as a member does."""
        while True:
            for member in self.members:
                member.check()
            await asyncio.sleep(0.2)

    def start_features(self) -> Callable[[], None]:
        """Start durable functions and a pipeline in a queue of their own; return their check."""
        flows = [durable.enqueue("text") for _ in range(5)]
        each = ForEach("split", template(measure.options(queue="features")), "text")
        stages = (Stage("split", listed(split.call(20))), Stage("measure", for_each=each))
        pipeline = app.pipelines.start(Pipeline("drill", stages))

        def check() -> None:
            assert [flow.result(timeout=180) for flow in flows] == [12] * len(flows)
            assert app.pipelines.wait(pipeline, timeout=180).state is RunState.DONE

        return check

    def start_worker(self, stack: contextlib.AsyncExitStack, queue: str) -> None:
        """Start a worker, which ends with the drill."""
        worker = subprocess.Popen(
            [
                *COORD,
                "worker",
                "start",
                "--app=benchmarks.cluster.overload_app:app",
                "--queues",
                queue,
                "--slots",
                "2",
                "--log-level",
                "warning",
            ],
            cwd=Path(__file__).parents[2],
            env={**os.environ, "COORD_ENDPOINTS": self.endpoints},
        )
        stack.callback(worker.wait)
        stack.callback(worker.terminate)

    async def run(self, seconds: float, ttl_s: float) -> None:
        """Run all phases; an assertion fails if a promise is broken."""
        app.configure(endpoints=self.endpoints)
        async with contextlib.AsyncExitStack() as stack, asyncio.TaskGroup() as group:
            stack.enter_context(app)
            client = await stack.enter_async_context(self.connect())
            tasks = [group.create_task(self.supervise())]
            await self.fill(client)
            check_features = await asyncio.to_thread(self.start_features)
            sessions = [
                await stack.enter_async_context(client.session(ttl=ttl_s)) for _ in range(20)
            ]
            self._began_s = time.monotonic()
            self.report("filled")
            tasks += map(group.create_task, (self.produce(), self.strain(Random(self.seed))))
            await asyncio.sleep(seconds / 5)
            async with asyncio.timeout(300):
                while self.outcomes["enqueue", ErrorCode.NO_SPACE.name] < 20:  # noqa: ASYNC110
                    await asyncio.sleep(1)
            self.report(f"full with {len(self.jobs)} jobs")
            for member in self.members:
                await self.restart(member, seconds / 30)
                await asyncio.sleep(seconds / 30)
            self.start_worker(stack, "features")
            await asyncio.to_thread(check_features)
            self.report("a new worker has run durable functions and a pipeline in the full cluster")
            backlog = list(self.jobs)
            self.start_worker(stack, "default")
            results = await asyncio.to_thread(
                lambda: list(app.results([job for job, _ in backlog], timeout=300))
            )
            assert sorted(each.result() for each in results) == sorted(size for _, size in backlog)
            self.report(f"the backlog of {len(backlog)} jobs has drained")
            await asyncio.sleep(max(self._began_s + seconds - time.monotonic(), 5))
            assert len(self.jobs) > len(backlog), "writes did not return"
            assert (await client.delete("old/", prefix=True)).deleted == self.records
            await self.restart(self.members[0], 0)
            assert not any(session.lost.is_set() for session in sessions), "a lease was lost"
            self.report(f"no member died, no lease was lost; {len(self.jobs)} jobs in all")
            for task in tasks:
                task.cancel()


def main() -> None:
    """Run the drill."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=600, help="least duration of the load")
    parser.add_argument("--limit-mib", type=int, default=300, help="memory of each member")
    parser.add_argument("--seed", type=int, default=1, help="of the jobs and the requests")
    parser.add_argument("--records", type=int, default=40, help="thousands of packed keys of 8 kB")
    parser.add_argument("--ttl", type=float, default=10, help="of the sessions, in seconds")
    parser.add_argument("--folder", type=Path, help="keep data and logs in this new folder")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = options.folder or Path(stack.enter_context(tempfile.TemporaryDirectory()), "data")
        folder.mkdir()
        peers = {name: f"tcp://127.0.0.1:{free_port()}" for name in ("n1", "n2", "n3")}
        members = []
        for name in peers:
            members.append(Member(name, peers, folder, options.limit_mib * MIB))
            stack.callback(members[-1].kill)
        drill = Drill(members, options.seed, 1000 * options.records)
        try:
            asyncio.run(drill.run(options.seconds, options.ttl))
        finally:
            drill.report("ended")
            for (kind, outcome), count in sorted(drill.outcomes.items()):
                click.echo(f"{count:8}  {kind}: {outcome}")


if __name__ == "__main__":
    main()
