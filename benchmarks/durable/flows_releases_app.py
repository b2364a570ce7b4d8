"""One side of `flows_releases`: a member, a worker and a producer of one release.

It reads the name of a load and its size from each line, and prints the figures as JSON. It uses
only what 0.3.0 already had.
"""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

import psutil
from pydantic import BaseModel

import coord
from coord.testing.local_cluster import LocalProcesses, started_cluster, wait_for
from coord.workers import App, AsyncFlow

PATIENCE_S = 120.0
AT_ONCE = 100
STEPS = 10
TURNS = 5

app = App()


async def same(number: int) -> int:
    return number


@app.job
async def steps(flow: AsyncFlow, count: int) -> None:
    for number in range(count):
        await flow.step(same, number)


@app.job
async def sleeper(flow: AsyncFlow) -> None:
    await flow.sleep(days=1)


class Message(BaseModel):
    role: str
    text: str


async def reply(messages: list[Message]) -> Message:
    return Message(role="assistant", text=f"{len(messages):1000}")


@app.job
async def chat(flow: AsyncFlow, count: int) -> None:
    """Pass the growing list of messages to each step; after `count` of them, wait for each turn."""
    messages: list[Message] = []
    while len(messages) < count or await flow.wait("turn", bool):
        messages.append(await flow.step(reply, messages))


class Side:
    """The loads; each returns its figures by name."""

    def __init__(self, cluster: LocalProcesses, client: coord.Client, worker: int) -> None:
        self._client = client
        self._member = psutil.Process(cluster.pid("n1"))
        self._worker = psutil.Process(worker)

    def steps(self, functions: int) -> dict[str, float]:
        def run() -> None:
            for each in app.results(app.enqueue_many([steps.call(STEPS)] * functions)):
                each.result()

        worker_s, member_s = self._used_s(run)
        count = functions * STEPS
        return {
            "a step: µs in the worker": 1e6 * worker_s / count,
            "a step: µs in the member": 1e6 * member_s / count,
        }

    def sleepers(self, count: int) -> dict[str, float]:
        before = self._bytes()
        app.enqueue_many([sleeper.call()] * count)
        later = "coord/queue/default/later/"
        _until(lambda: self._client.get(later, prefix=True, count_only=True).count == count)
        return {f"a sleeper: {n}": (each - before[n]) / count for n, each in self._bytes().items()}

    def chat(self, count: int) -> dict[str, float]:
        handle = chat.enqueue(count)

        def until_asleep(times: int) -> None:
            _until(lambda: (job := handle.status().job) is not None and job.snoozes >= times)

        def talk() -> None:
            for turn in range(TURNS):
                handle.signal("turn", True)
                until_asleep(turn + 2)

        until_asleep(1)
        return {f"a turn after {count:,} messages: ms": 1000 * self._used_s(talk)[0] / TURNS}

    def _used_s(self, work: Callable[[], None]) -> list[float]:
        groups = [self._worker, *self._worker.children(recursive=True)], [self._member]

        def so_far() -> list[float]:
            return [sum(sum(each.cpu_times()[:2]) for each in group) for group in groups]

        before = so_far()
        work()
        return [end - start for start, end in zip(before, so_far(), strict=True)]

    def _bytes(self) -> dict[str, int]:
        resident = self._member.memory_info().rss  # before the member serves a large read
        kvs = self._client.get("coord/", prefix=True).kvs
        return {
            "resident bytes of the member": resident,
            "estimated bytes, with history": self._client.status().machine.store_bytes,
            "bytes of its keys and values": sum(len(kv.key) + len(kv.value) for kv in kvs),
        }


def _until(holds: Callable[[], bool]) -> None:
    wait_for(holds, PATIENCE_S, lambda: "the jobs did not come so far")


def main() -> None:
    """Serve loads until the input ends."""
    here = Path(__file__)
    command = [sys.executable, "-m", "coord.cli", "worker", "start", "--log-level", "error"]
    command += ["-A", f"{here.stem}:app", "-c", str(AT_ONCE)]
    with tempfile.TemporaryDirectory() as folder, started_cluster(Path(folder), nodes=1) as cluster:
        os.environ["COORD_ENDPOINTS"] = cluster.endpoints
        with subprocess.Popen(command, cwd=here.parent, stdout=sys.stderr) as worker:
            try:
                with app, coord.connect(cluster.endpoints) as client:
                    steps.enqueue(1).result()
                    side = Side(cluster, client, worker.pid)
                    for load, size in map(str.split, sys.stdin):
                        sys.stdout.write(json.dumps(getattr(side, load)(int(size))) + "\n")
                        sys.stdout.flush()
            finally:
                worker.terminate()


if __name__ == "__main__":
    main()
