"""Converts the settings of a run to those of the in-memory network."""

from simulation.cluster.faults import Swarm
from simulation.transport.memory import FaultRates

STILL = FaultRates(delay_min_ms=0.2, delay_mean_ms=0.5)  # a network without faults


def weather_of(swarm: Swarm) -> FaultRates:
    """Return the network's fault rates for the faulty part of a run."""
    return FaultRates(
        loss=swarm.loss,
        duplicate=swarm.duplicate,
        breaks=swarm.loss / 20,
        delay_min_ms=swarm.delay_min_ms,
        delay_mean_ms=swarm.delay_mean_ms,
        straggler=swarm.straggler,
    )
