"""Runs in which connections between members end, with and without a dead leader."""

from random import Random

import attrs

from simulation.cluster.faults import (
    LEADER,
    Closure,
    Fault,
    Flap,
    Requests,
    Run,
    Swarm,
    draw_flaps,
)
from simulation.cluster.scenarios.short_runs import TIME_SCALE

FLAPS_FROM_MS = 1_500.0  # the cluster has a leader by then
_FLAPS = 6
_FLAP_EVERY_MS = 400.0
_REPORTING_SHARE = 0.7  # in the other runs, only timeouts show that a process has ended
_DOWN_MS_MAX = 100.0  # with a heartbeat before and after, this is less than an election timeout
_DISTINGUISHABLE = (Closure.RESET, Closure.PORT, Closure.ONE_PEER, Closure.ALL)


def with_closed_links(rng: Random, run: Run) -> Run:
    """Draw whether members notice the exits of others, and add flaps to the faults of a run."""
    swarm, plan = run
    if swarm.keeps_leader:
        return run
    swarm = attrs.evolve(swarm, reports_exits=rng.random() < _REPORTING_SHARE)
    if swarm.stays_available or swarm.load or swarm.restores_ms:
        return swarm, plan  # these runs expect progress during their faults
    plan += draw_flaps(rng, swarm)
    return swarm, tuple(sorted(plan, key=lambda fault: fault.at_ms))


def draw_flapping_run(rng: Random) -> Run:
    """Draw a healthy cluster whose connections end again and again, too briefly for a timeout."""
    nodes = rng.choice((3, 3, 5))
    plan = []
    for number in range(_FLAPS):
        flap = Flap(
            closure=rng.choice(_DISTINGUISHABLE),
            target=rng.choice((LEADER, LEADER, rng.randrange(nodes))),
            down_ms=rng.uniform(_DOWN_MS_MAX / 2, _DOWN_MS_MAX),
            salt=rng.randrange(1 << 30),
        )
        plan.append(Fault(FLAPS_FROM_MS + number * _FLAP_EVERY_MS + rng.uniform(0, 40), flap))
    swarm = Swarm(
        nodes=nodes,
        fault_ms=FLAPS_FROM_MS + _FLAPS * _FLAP_EVERY_MS,
        delay_mean_ms=0.5,
        clients=2,
        lanes=1,
        think_ms=rng.choice((30.0, 1_000.0)),
        time_scale=TIME_SCALE,
        requests=Requests.REGISTERS | Requests.LEASES,
        reports_exits=True,
        keeps_leader=True,
    )
    return swarm, tuple(plan)
