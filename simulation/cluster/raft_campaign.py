"""Seeds for simulations of consensus cores only, which are ten times faster than whole nodes."""

import traceback
from random import Random

import attrs

from simulation.cluster.campaign import Outcome
from simulation.cluster.faults import Swarm, draw_plan, draw_swarm
from simulation.cluster.raft_world import Pace, RaftWorld
from simulation.cluster.scenarios.closed_links import with_closed_links
from simulation.cluster.schedule import Schedule
from simulation.cluster.violation import Violation


def draw_rough(luck: Random) -> Swarm:
    """Draw a run with three or five nodes and frequent crashes and partitions."""
    swarm = draw_swarm(luck)
    nodes = luck.choice((3, 5))
    return attrs.evolve(
        swarm,
        nodes=nodes,
        drift=tuple(luck.uniform(0.95, 1.05) for _ in range(nodes)),
        partitions=luck.uniform(0.5, 3.0),
        crashes=luck.uniform(0.5, 3.0),
        freezes=luck.uniform(0.0, 2.0),
    )


TRICKLE = Pace(append_bytes_max=1, append_inflight_max=1, snapshot_entries=1_000)
"""Sends one entry at a time, as in figure 8: leaders often die with partly replicated entries."""


def draw_trickle(luck: Random) -> Swarm:
    """Draw a run of five nodes with slow links and short-lived leaders."""
    return attrs.evolve(
        draw_swarm(luck),
        nodes=5,
        drift=tuple(luck.uniform(0.95, 1.05) for _ in range(5)),
        delay_mean_ms=20.0,
        sync_mean_ms=2.0,
        loss=luck.uniform(0.0, 0.1),
        partitions=1.0,
        crashes=0.0,
        leaves=0.0,
        pauses=0.0,
        freezes=0.0,
        think_ms=20.0,
        fault_ms=8_000.0,
    )


def run_raft_seed(seed: int, *, rough: bool = False, trickle: bool = False) -> Outcome:
    """Run one seed with consensus cores only; see `campaign.run_seed`.

    Args:
        seed: determines the whole run.
        rough: with frequent crashes and partitions.
        trickle: with short-lived leaders that send one entry at a time.
    """
    rng = Schedule(seed).stream("plan")
    draw = draw_trickle if trickle else draw_rough if rough else draw_swarm
    swarm = attrs.evolve(draw(rng), spares=0, wipes=0.0, changes=0.0)  # the members do not change
    plan = draw_plan(rng, swarm)
    if not trickle:  # those runs need one rare order of crashes, which more faults would dilute
        swarm, plan = with_closed_links(Schedule(seed).stream("closed links"), (swarm, plan))
    world = RaftWorld(seed, swarm, pace=TRICKLE if trickle else None, assassin=trickle)
    failure = ""
    try:
        world.run(plan)
    except Violation as violation:
        failure = f"{type(violation).__name__}: {violation}"
    except Exception:  # noqa: BLE001 - whatever it is, it ended a core or a check: a finding
        failure = traceback.format_exc()
    counts = {
        "commits": world.checks.committed,
        "elections": world.checks.leaders,
        "log truncations": world.checks.truncations,
        "snapshots installed": world.checks.installs,
        "torn writes": sum(host.machine.torn for host in world.hosts),
        "crashes": sum(host.starts - 1 for host in world.hosts),
    }
    return Outcome(seed, failure, counts, world.schedule.trace.digest(), 0.0)
