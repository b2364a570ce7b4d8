"""Short runs of few clients in which machines are often sick, for long campaigns on that alone.

Of the ordinary runs, only some have such faults, and most of their time goes to the clients.
"""

from random import Random

import attrs

from simulation.cluster.faults import (
    Fault,
    Partition,
    Shape,
    Swarm,
    draw_damages,
    draw_plan,
    draw_swarm,
)

SICKNESSES = (
    "full disks", "slow disks", "partitions", "files damaged", "damages found", "space alarms",
    "disk errors", "keys packed", "stores loaded with packed keys",
)  # fmt: skip
"""Events that must occur at least once in a campaign of these runs."""
_ONE_WAY = (Shape.ONE_WAY, Shape.DEAF, Shape.MUTE)


def draw_sick_run(rng: Random) -> tuple[Swarm, tuple[Fault, ...]]:
    """Draw full and slow disks, links that work one way and damaged files, between crashes."""
    swarm = attrs.evolve(
        draw_swarm(rng), fault_ms=2_500.0, clients=2, lanes=2, think_ms=60.0,
        full_disks=0.5, slow_disks=0.5, partitions=0.5, crashes=0.4,
    )  # fmt: skip
    if swarm.nodes == 1:
        swarm = attrs.evolve(swarm, partitions=0.0)
    plan = [_one_way(rng, fault) for fault in draw_plan(rng, swarm)]
    plan += (*draw_damages(rng, swarm), *draw_damages(rng, swarm))
    return swarm, tuple(sorted(plan, key=lambda fault: fault.at_ms))


def _one_way(rng: Random, fault: Fault) -> Fault:
    if not isinstance(fault.blow, Partition):
        return fault
    return Fault(fault.at_ms, attrs.evolve(fault.blow, shape=rng.choice(_ONE_WAY)))
