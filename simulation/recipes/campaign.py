"""Runs recipes on simulated clusters with many seeds, and counts what happened.

A campaign is a series of such runs, one per seed. A failure is reported with the command that
repeats it. Each event that the campaign is meant to test must happen at least once.
"""

import functools
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from random import Random

import attrs

from simulation.cluster.campaign import Outcome, count, run_seeds
from simulation.cluster.faults import Fault, Swarm, draw_plan, draw_swarm
from simulation.cluster.schedule import Schedule, Trace
from simulation.cluster.violation import Violation
from simulation.recipes.player import ProcessBehaviour
from simulation.recipes.workloads import PARTS, Part
from simulation.recipes.world import RecipeWorld

FROM_BELOW = (
    "elections",
    "snapshots installed",
    "torn writes",
    "repeats answered from the record",
    "partitions",
    "crashes",
    "leaves",
    "pauses",
    "freezes",
    "clients cut off",
    "power losses",
    "slow disks",
    "full disks",
    "disk errors",
    "leases expired",
    "sessions",
    "sessions lost by expiry",
)
"""Events of the cluster underneath the recipes. Each must happen in a campaign."""

# Programs write larger revisions than plain clients do. A connection's queue must have room for all
# parts of one, or a watch would start again for ever. A real queue has room for 10,000.
QUEUE_MIN = 64


@attrs.frozen
class Run:
    """Everything that is chosen at random before a run.

    Attributes:
        swarm: the settings of the cluster and its network, and the rate of each kind of fault.
        plan: the faults to inject.
        manners: how the "players" behave: the simulated processes whose programs use the recipes.
        parts: the recipes to test, each with its programs and its check.
    """

    swarm: Swarm
    plan: tuple[Fault, ...]
    manners: ProcessBehaviour
    parts: tuple[Part, ...]


def draw_run(seed: int, parts: tuple[Part, ...] = PARTS) -> Run:
    """Return the run for a seed, with some of the `parts`."""
    rng = Schedule(seed).stream("plan")
    drawn = draw_swarm(rng)
    swarm = attrs.evolve(
        drawn,
        fault_ms=2 * drawn.fault_ms,  # a program needs many steps to achieve anything
        clients=rng.choice((0, 0, 1)),
        lanes=1,
        restarts=0.0,
        client_queue=max(drawn.client_queue, QUEUE_MIN),
    )
    behaviour = _draw_behaviour(rng, is_calm=not swarm.crashes and not swarm.loss)
    chosen = rng.sample(parts, min(len(parts), rng.choice((1, 2, 2, 3))))
    # The fault plan counts the players as clients, so that faults affect them too.
    swarm_with_players = attrs.evolve(swarm, clients=behaviour.players + swarm.clients)
    return Run(swarm, draw_plan(rng, swarm_with_players), behaviour, tuple(chosen))


def _draw_behaviour(rng: Random, *, is_calm: bool) -> ProcessBehaviour:
    fault_factor = 0.0 if is_calm else 1.0
    return ProcessBehaviour(
        players=rng.randint(2, 5),
        ttl_ms=rng.choice((300, 600, 1_200)),
        think_ms=rng.choice((2.0, 8.0, 40.0)),
        kills=fault_factor * rng.choice((0.0, 0.05, 0.2)),
        pauses=fault_factor * rng.choice((0.0, 0.05, 0.3)),
        pace=rng.choice((0.0, 0.05)),
    )


def run_seed(
    seed: int, parts: tuple[Part, ...] = PARTS, show: Callable[[str], None] | None = None
) -> Outcome:
    """Run one seed from start to end; see simulation.cluster.campaign.run_seed."""
    run = draw_run(seed, parts)
    started = time.monotonic()
    world = RecipeWorld(seed, run.swarm, run.manners, run.parts, Trace(show))
    failure = ""
    try:
        world.run(run.plan)
    except Violation as violation:
        failure = f"{type(violation).__name__}: {violation}"
    except Exception:  # noqa: BLE001 - any error ended a node, a program or a check
        failure = traceback.format_exc()
    counts = {name: number for name, number in count(world).items() if name in FROM_BELOW}
    for player in world.players:
        counts["processes killed"] = counts.get("processes killed", 0) + player.restarts
        counts["processes stopped"] = counts.get("processes stopped", 0) + player.pauses
    counts.update(world.journal.counts)
    wall_s = time.monotonic() - started
    return Outcome(seed, failure, counts, world.schedule.trace.digest(), wall_s)


def run_campaign(seeds: Iterable[int], jobs: int, names: Sequence[str] = ()) -> Iterator[Outcome]:
    """Run many seeds, `jobs` at a time. Yield each outcome when it is ready.

    Args:
        seeds: the seeds.
        jobs: the number of processes.
        names: the names of the parts to choose from, or none for all.
    """
    run = functools.partial(run_named, names=tuple(names))
    return run_seeds(run, seeds, jobs)


def run_named(
    seed: int, names: Sequence[str], show: Callable[[str], None] | None = None
) -> Outcome:
    """Run one seed with parts from `names`, or from all if there are none."""
    return run_seed(seed, parts_named(names), show)


def parts_named(names: Sequence[str]) -> tuple[Part, ...]:
    """Return the parts with these names, or all if there are none."""
    return tuple(part for part in PARTS if part.name in names) if names else PARTS


def never_happened(totals: Counter[str]) -> list[str]:
    """Return the events that had to happen at least once and did not."""
    return [name for name, number in totals.items() if not number]
