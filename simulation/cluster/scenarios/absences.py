"""Runs in which a member is away for long, and then catches up from the log on another's disk."""

from random import Random

import attrs

from simulation.cluster.faults import (
    LEADER,
    Fault,
    Leave,
    Load,
    Partition,
    Requests,
    Run,
    Shape,
    Swarm,
)
from simulation.cluster.scenarios.overload import draw_backlog_run
from simulation.cluster.scenarios.short_runs import ELECTED_MS, draw_short_swarm

_WHOLE_LOG_BYTES = 1 << 30


def with_kept_log(rng: Random, swarm: Swarm) -> Swarm:
    """Draw how much log the members keep for each other, and how often it is damaged."""
    if swarm.load is Load.TRANSFER:
        return swarm  # these runs are about snapshots
    return attrs.evolve(
        swarm,
        kept_bytes_min=swarm.kept_bytes_min or rng.choice((0, 0, 20_000, _WHOLE_LOG_BYTES)),
        kept_damages=rng.choice((0.0, 0.0, 3.0)),
    )


def draw_absence_run(rng: Random) -> Run:
    """Draw a run in which leaders are cut off while one of five members is away.

    Their last entries are replaced, but stay in their segments. One of them often leads again when
    the absent member returns.
    """
    cuts_ms = [ELECTED_MS + 300 + 600 * number for number in range(3)]
    away_ms = ELECTED_MS + 200
    back_ms = cuts_ms[-1] + rng.uniform(600, 900)
    plan = [Fault(away_ms, Partition(Shape.ISOLATE, rng.randrange(5), back_ms - away_ms, salt=0))]
    plan += [Fault(at_ms, Partition(Shape.ISOLATE, LEADER, 450.0, salt=0)) for at_ms in cuts_ms]
    if rng.random() < 0.3:
        plan.append(Fault(back_ms + rng.uniform(0, 150), Leave(LEADER, 20.0, 1.0)))
    swarm = attrs.evolve(
        draw_short_swarm(rng, 5),
        fault_ms=back_ms + 200,
        bursts_ms=tuple(cuts_ms),
        clients=2,
        lanes=2,
        think_ms=50.0,
        requests=Requests.REGISTERS,
        log_bytes_in_memory=512,
        snapshot_log_bytes=2_048,
        kept_bytes_min=_WHOLE_LOG_BYTES,
    )
    return swarm, tuple(plan)


def draw_replay_run(rng: Random) -> Run:
    """Draw a run in which a member with a memory limit misses more writes than fit into it."""
    swarm, _ = draw_backlog_run(rng)
    away = Partition(Shape.ISOLATE, rng.randrange(3), rng.uniform(900, 1_500), salt=0)
    swarm = attrs.evolve(
        swarm, nodes=3, drift=(), fault_ms=2_200.0, kept_bytes_min=_WHOLE_LOG_BYTES
    )
    return swarm, (Fault(ELECTED_MS, away),)
