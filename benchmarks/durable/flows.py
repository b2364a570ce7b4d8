"""What durable functions cost: beside a plain job, a put and DBOS, and in large numbers.

Three members; one worker with two child processes, and one with 100 slots in an event loop. What is
compared is measured in turns.
"""

import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import click

import coord
from benchmarks.durable import flows_app as jobs
from benchmarks.support.cpu_time import children, cpu_seconds, resident_bytes
from coord.testing.local_cluster import LocalProcesses, started_cluster, wait_for
from coord.workers import Kit, State

PATIENCE_S = 280.0
MANY = 10_000
FUNCTIONS = 1_000
SIGNALS = 1_000
TURNS = 100
FAN_OUTS = (100, 400, 4_000)
SLEEP_S = 45
Peer = Callable[[int, int], float]


def timed(work: Callable[[], object]) -> float:
    start_s = time.perf_counter()
    work()
    return time.perf_counter() - start_s


def say(what: str, figure: object) -> None:
    click.echo(f"{what:58} {figure}")


class Bench:
    """A cluster, its workers, and the peers by name."""

    def __init__(self, cluster: LocalProcesses, workers: list[int], peers: dict[str, Peer]) -> None:
        self.members = [pid for name in ("n1", "n2", "n3") if (pid := cluster.pid(name))]
        self.workers = workers
        self.peers = peers
        self.client = coord.connect(cluster.endpoints, read_from="leader")

    def member_bytes(self) -> float:
        return statistics.mean(map(resident_bytes, self.members))

    def kept_bytes(self) -> int:
        """Return what a member reckons for its keys, without any history."""
        self.client.compact(self.client.put("bench", "x").revision)
        return self.client.status().machine.store_bytes

    def worker_pids(self) -> list[int]:
        return [*self.workers, *(pid for worker in self.workers for pid in children(worker, ""))]

    def until(self, holds: Callable[[], bool]) -> None:
        wait_for(holds, PATIENCE_S, lambda: "the jobs did not come so far")

    def keys(self, prefix: str) -> int:
        return self.client.get(f"coord/{prefix}", prefix=True, count_only=True).count

    def latency(self) -> None:
        sides: dict[str, Callable[[], float]] = {
            "put": partial(timed, partial(self.client.put, "bench", "x")),
            "plain job": partial(timed, lambda: jobs.plain.enqueue(1).result()),
        }
        for count in (0, 1, 10):
            sides[f"{count} steps"] = partial(timed, partial(_run, jobs.steps, count))
        sides |= {f"{name}, 10 steps": partial(peer, 1, 10) for name, peer in self.peers.items()}
        turns = [{name: side() for name, side in sides.items()} for _ in range(10 + TURNS)][10:]
        ms = {name: 1000 * statistics.median(turn[name] for turn in turns) for name in sides}
        for name, each in ms.items():
            say(
                f"{name}: median ms; times a plain job", f"{each:.2f}; {each / ms['plain job']:.2f}"
            )
        step_ms = (ms["10 steps"] - ms["1 steps"]) / 9
        say("a further step: ms; times a put", f"{step_ms:.2f}; {step_ms / ms['put']:.2f}")

    def throughput(self) -> None:
        def ours(functions: int, count: int) -> float:
            calls = [jobs.steps_async.call(count)] * functions
            return timed(
                lambda: [e.result() for e in jobs.app.results(jobs.app.enqueue_many(calls))]
            )

        # The peers get fewer functions, to keep the turns short.
        sides = {"coord": (ours, FUNCTIONS)} | {
            name: (peer, FUNCTIONS // 5) for name, peer in self.peers.items()
        }
        turns = [{name: 10 * n / run(n, 10) for name, (run, n) in sides.items()} for _ in range(3)]
        for name in sides:
            rates = sorted(round(turn[name]) for turn in turns)
            say(f"{name}: steps/s, 100 functions of 10 steps at once", rates)

    def sleepers(self) -> None:
        jobs.app.jobs.pause("loop")
        before, workers_bytes = self.member_bytes(), sum(map(resident_bytes, self.worker_pids()))
        kept_before, due_s = self.kept_bytes(), time.time() + SLEEP_S
        handles = jobs.app.enqueue_many([jobs.sleeper.call(due_s)] * MANY)
        jobs.app.jobs.resume("loop")
        took_s = timed(lambda: self.until(lambda: self.keys("queue/loop/later/") == MANY))
        say(f"{MANY:,} functions fall asleep: s", f"{took_s:.1f}")
        say(
            "  bytes of each in a member, history included",
            round((self.member_bytes() - before) / MANY),
        )
        say("  of them for its keys, estimated", (self.kept_bytes() - kept_before) // MANY)
        grown = sum(map(resident_bytes, self.worker_pids())) - workers_bytes
        say("  growth of all worker processes: MiB", f"{grown / 2**20:.1f}")
        jobs.app.jobs.pause("loop")
        cpu_s, idle_s = cpu_seconds(self.worker_pids()), max(due_s - time.time(), 0.1)
        time.sleep(idle_s)
        say(
            "  cores of the workers meanwhile",
            f"{(cpu_seconds(self.worker_pids()) - cpu_s) / idle_s:.3f}",
        )
        self.until(lambda: self.keys("queue/loop/later/") == 0)
        say("  all ready after their time: s", f"{time.time() - due_s:.1f}")
        jobs.app.jobs.resume("loop")
        say("  all done after that: s", f"{timed(lambda: list(jobs.app.results(handles))):.1f}")

    def long(self) -> None:
        before, handle = self.member_bytes(), jobs.dying.enqueue(MANY)
        took_s = timed(lambda: self.until(lambda: self.keys("queue/default/later/") == 1))
        grown = (self.member_bytes() - before) / 2**20
        say(f"{MANY:,} steps: s; MiB in a member", f"{took_s:.1f}; {grown:.1f}")
        handle.signal("die")
        back_s = handle.result() - handle.wait().history[-1].ended_unix_ms / 1000
        say("  back after the death of its process: s", f"{back_s:.2f}")

    def rounds(self, count: int) -> None:
        handle, most = jobs.rounds.enqueue(count), 0
        while handle.status().state is not State.DONE:
            most = max(most, self.keys(f"flow/{handle.id}/"))
            time.sleep(0.05)
        times_s = handle.result()
        tenths_s = f"{times_s[1] - times_s[0]:.1f}, {times_s[-1] - times_s[-2]:.1f}"
        say(f"{count:,} rounds: most records; s of first, last tenth", f"{most}; {tenths_s}")

    def signals(self) -> None:
        late_ms = []
        for _ in range(SIGNALS):
            handle = jobs.listener.enqueue()
            time.sleep(random.uniform(0, 0.01))  # around the moment when it falls asleep
            handle.signal("now", time.time())
            late_ms.append(1000 * handle.result())
        late_ms.sort()
        figures = ", ".join(f"{late_ms[at]:.0f}" for at in (SIGNALS // 2, SIGNALS * 99 // 100, -1))
        say(f"{SIGNALS:,} signals until the next step: median, 99 %, most ms", figures)

    def kit(self) -> None:
        def test() -> None:
            with Kit(jobs.kit_app) as kit:
                handle = jobs.reminder.enqueue(7)
                kit.advance(days=3)
                assert handle.result() == 7

        median_s = statistics.median(timed(test) for _ in range(21))
        say("test kit, a sleep of three days and two steps: median ms", f"{1000 * median_s:.0f}")

    def cpu(self) -> None:
        self.cost(
            f"{FUNCTIONS:,} async functions of 10 steps", [jobs.steps_async.call(10)] * FUNCTIONS
        )
        fewer = FUNCTIONS // 10
        self.cost(f"{fewer:,} functions of 10 steps", [jobs.steps.call(10)] * fewer)

    def fan_out(self) -> None:
        self.cost("400 plain jobs", [jobs.plain.call(1)] * 400)
        for count in FAN_OUTS:
            self.cost(f"{count:,} children, five at a time", [jobs.fan_out.call(count)])

    def cost(self, what: str, calls: list[Any]) -> None:
        groups = self.worker_pids(), self.members
        before = list(map(cpu_seconds, groups))
        took_s = timed(lambda: [e.result() for e in jobs.app.results(jobs.app.enqueue_many(calls))])
        used = (f"{cpu_seconds(pids) - s:.2f}" for pids, s in zip(groups, before, strict=True))
        say(f"{what}: s; CPU of workers, members", f"{took_s:.2f}; {', '.join(used)}")

    def check(self) -> None:
        for count in (MANY // 10, MANY):
            more = range(self.keys("queue/loop/later/"), count)
            jobs.app.enqueue_many(map(jobs.order.call, more))
            self.until(lambda: self.keys("queue/loop/later/") == count)  # noqa: B023 - used at once
            command = ("-m", "coord.cli", "job", "check", "-A", "benchmarks.durable.flows_app:app")
            start_s = time.perf_counter()
            pid = os.posix_spawn(sys.executable, [sys.executable, *command], os.environ)
            _, status, used = os.wait4(pid, 0)
            assert status == 0
            times = f"{time.perf_counter() - start_s:.1f}; {used.ru_utime + used.ru_stime:.1f}"
            say(f"check of {count:,} jobs: s; CPU; most MiB", f"{times}; {used.ru_maxrss >> 10}")

    def stream(self) -> None:
        took_s = timed(lambda: list(jobs.talker.enqueue(MANY).stream()))
        say(f"{MANY:,} items from a step to a reader: s", f"{took_s:.1f}")

    def children(self) -> None:
        handle = jobs.parent.enqueue(MANY)
        all_s, (took_s, is_right) = timed(handle.wait), handle.result()
        say(f"{MANY:,} children: s to enqueue; in all", f"{took_s:.1f}; {all_s:.1f}")
        say("  replays of the parent; results in order", f"{handle.wait().snoozes}; {is_right}")


def _run(job: Any, *args: object) -> object:
    return job.enqueue(*args).result()


@contextmanager
def _process(*command: str, **options: Any) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(command, text=True, **options) as process:
        try:
            yield process
        finally:
            process.terminate()


def _ask(peer: subprocess.Popen[str], functions: int, count: int) -> float:
    assert peer.stdin is not None
    assert peer.stdout is not None
    peer.stdin.write(f"{functions} {count}\n")
    peer.stdin.flush()
    return float(peer.stdout.readline())


PARTS = (
    "latency",
    "throughput",
    "sleepers",
    "long",
    "rounds",
    "signals",
    "children",
    "kit",
    "cpu",
    "fan_out",
    "check",
    "stream",
)


@click.command()
@click.argument("parts", nargs=-1, type=click.Choice(PARTS))
@click.option("--dbos", metavar="PYTHON", help="An interpreter that has DBOS, to compare with it.")
@click.option("--postgres", metavar="URL", help="A database for DBOS, beside SQLite.")
@click.option("--rounds", default=100_000, show_default=True, help="Rounds of the loop with save.")
def main(parts: tuple[str, ...], dbos: str | None, postgres: str | None, rounds: int) -> None:
    """Measure PARTS, or all."""
    with tempfile.TemporaryDirectory(prefix="coord-flows-") as name, ExitStack() as stack:
        cluster = stack.enter_context(started_cluster(Path(name), nodes=3))
        os.environ["COORD_ENDPOINTS"] = cluster.endpoints
        start = (sys.executable, "-m", "coord.cli", "worker", "start", "--log-level", "error")
        workers = [
            stack.enter_context(_process(*start, *options)).pid
            for options in (
                (
                    "-n",
                    "children",
                    "-Q",
                    "default",
                    "-c",
                    "2",
                    "-A",
                    "benchmarks.durable.flows_app:app",
                ),
                (
                    "-n",
                    "loop",
                    "-Q",
                    "loop",
                    "-c",
                    "100",
                    "-A",
                    "benchmarks.durable.flows_app:loop_app",
                ),
            )
        ]
        peers: dict[str, Peer] = {}
        script, pipe = str(Path(__file__).with_name("flows_dbos.py")), subprocess.PIPE
        for kind, url in (("SQLite", f"sqlite:///{name}/dbos.sqlite"), ("PostgreSQL", postgres)):
            if dbos and url:
                peer = stack.enter_context(
                    _process(dbos, "-P", script, url, stdin=pipe, stdout=pipe)
                )
                peers[f"DBOS with {kind}"] = partial(_ask, peer)
        bench = Bench(cluster, workers, peers)
        stack.enter_context(bench.client)
        stack.enter_context(jobs.app)
        _run(jobs.steps, 1), _run(jobs.steps_async, 1)
        for part in parts or PARTS:
            bench.rounds(rounds) if part == "rounds" else getattr(bench, part)()
            say("  load average", f"{os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main()
