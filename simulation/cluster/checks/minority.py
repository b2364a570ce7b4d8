"""Runs in which a minority of the members has a lasting fault, and the rest must continue.

Other runs check progress only after their faults have ended. Here nothing else goes wrong, so after
a short time, clients must be served as if that minority were not there.
"""

from collections.abc import Iterable, Sequence
from random import Random

import attrs

from coord.errors import ErrorCode
from simulation.cluster.checks.history import Call
from simulation.cluster.checks.watch_checks import WatchRecord
from simulation.cluster.faults import (
    LEADER,
    DiskFull,
    Fault,
    FaultAction,
    Partition,
    Shape,
    SlowDisk,
    Swarm,
)
from simulation.cluster.violation import Violation

BEGIN_MS = 1_500.0  # the cluster has a leader by then
SETTLED_MS = BEGIN_MS + 3_000.0
END_MS = SETTLED_MS + 3_000.0
_SLOW_MS = 250.0  # a healthy cluster takes a tenth of this; a client tries another node after 300
_CONSUMED_MS = 500.0  # an application takes up to 400 for a batch
MINORITY = Swarm(
    fault_ms=END_MS, snapshot_log_bytes=96 * 1024, clients=3, think_ms=60.0, stays_available=True
)


def draw_minority_run(rng: Random) -> tuple[Swarm, tuple[Fault, ...]]:
    """Draw a cluster, and faults for one of its three members or two of its five."""
    nodes = rng.choice((3, 3, 5))
    swarm = attrs.evolve(MINORITY, nodes=nodes)
    targets = rng.sample((LEADER, LEADER, *range(nodes)), nodes // 2)
    return swarm, tuple(Fault(BEGIN_MS, _draw_fault(rng, target)) for target in targets)


def _draw_fault(rng: Random, target: int) -> FaultAction:
    faults: tuple[FaultAction, ...] = (
        DiskFull(target, END_MS, suddenly=rng.random() < 0.5),
        SlowDisk(target, END_MS, rng.choice((300.0, 1_500.0))),
        Partition(rng.choice((Shape.DEAF, Shape.MUTE, Shape.ISOLATE)), target, END_MS, 0),
    )
    return rng.choice(faults)


def check_watches_move(watches: Iterable[WatchRecord], revision: int) -> None:
    """Check at END_MS that the watches that existed at SETTLED_MS have reached its `revision`.

    A watch that still gets batches may be behind: its application is slow, and its window is small.

    Raises:
        Violation: one has stayed with a member that gets no entries.
    """
    stalled = [watch for watch in watches if max(watch.told_ms, default=0) < END_MS - _CONSUMED_MS]
    if any(watch.is_behind(revision) for watch in stalled):
        raise Violation(f"availability: a watch stands still before revision {revision}")


def check_availability(calls: Sequence[Call]) -> None:
    """Check that no write was refused for lack of space, and that soon no request had to wait.

    Raises:
        Violation: the minority has harmed the others.
    """
    for call in calls:
        description = f"availability: {call.op} of {call.client} at {call.called_ms:.0f} ms"
        if call.error is not None and call.error.code is ErrorCode.NO_SPACE:
            raise Violation(f"{description} was refused, though a majority has space")
        if call.returned_ms is not None and call.called_ms < END_MS:
            waited_ms = min(call.returned_ms, END_MS) - max(call.called_ms, SETTLED_MS)
            if waited_ms > _SLOW_MS:
                raise Violation(
                    f"{description} waited {waited_ms:.0f} ms beside a healthy majority"
                )
    if not any(call.reply and call.is_write and call.called_ms > SETTLED_MS for call in calls):
        raise Violation("availability: nothing was written beside a healthy majority")
