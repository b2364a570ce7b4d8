"""Runs a load in several processes that start together, and collects their times."""

import json
import subprocess
import sys
from array import array

import attrs

from coord.cli.benchmark.bench_plan import LoadPlan
from coord.errors import NotDone

PATIENCE_S = 600.0  # a load that takes longer is stuck


@attrs.frozen
class Share:
    """What one process measured."""

    began_ns: int
    ended_ns: int
    failed: int
    first_failure: str
    took_ns: array[int]


def run_plans(plans: list[LoadPlan]) -> list[Share]:
    """Run each plan in its own process, all at the same time.

    Returns:
        The measurements, in the order of `plans`.

    Raises:
        NotDone: a process ended early; its message is on stderr.
    """
    workers = [
        subprocess.Popen(
            [sys.executable, "-m", "coord.cli.benchmark.bench_worker"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        for _ in plans
    ]
    try:
        for worker, plan in zip(workers, plans, strict=True):
            _send_line(worker, plan.to_line())
        for worker in workers:
            _read_line(worker)  # "ready"
        for worker in workers:
            _send_line(worker, b"go\n")
        return [_read_share(worker) for worker in workers]
    finally:
        for worker in workers:
            _end(worker)


def _send_line(worker: subprocess.Popen[bytes], line: bytes) -> None:
    assert worker.stdin is not None
    worker.stdin.write(line)
    worker.stdin.flush()


def _read_line(worker: subprocess.Popen[bytes]) -> bytes:
    assert worker.stdout is not None
    line = worker.stdout.readline()
    if not line.endswith(b"\n"):
        raise NotDone(f"a load generator process exited early with code {worker.wait(PATIENCE_S)}")
    return line


def _read_share(worker: subprocess.Popen[bytes]) -> Share:
    head = json.loads(_read_line(worker))
    assert worker.stdout is not None
    took_ns = array("q")
    took_ns.frombytes(worker.stdout.read(head.pop("times") * took_ns.itemsize))
    return Share(took_ns=took_ns, **head)


def _end(worker: subprocess.Popen[bytes]) -> None:
    for stream in (worker.stdin, worker.stdout):
        if stream is not None:
            stream.close()
    if worker.poll() is None:
        worker.terminate()
    worker.wait(PATIENCE_S)
