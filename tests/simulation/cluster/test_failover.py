"""How long writes wait for a new leader, with the timeouts of production, in virtual time."""

import pytest

from coord.protocol import limits
from coord.raft.follower import Follower
from simulation.cluster import world as world_module
from simulation.cluster.campaign import run_seed
from simulation.cluster.faults import LEADER, Closure, Fault, Flap, Pause, Requests, Swarm
from simulation.cluster.world import World
from tests.seeds import find_seed

FAULT_MS = 2_500.0


@pytest.fixture
def _production_timeouts(monkeypatch):
    monkeypatch.setattr(world_module, "_HEARTBEAT_MS", limits.HEARTBEAT_TICKS * limits.TICK_MS)
    monkeypatch.setattr(world_module, "ELECTION_MS", limits.ELECTION_TICKS * limits.TICK_MS)


def new_world(seed, **settings):
    swarm = Swarm(
        fault_ms=FAULT_MS + 1_500,
        tick_ms=limits.TICK_MS,
        clients=2,
        lanes=1,
        requests=Requests.REGISTERS,
        bursts_ms=(FAULT_MS + 1,),
        reports_exits=True,
        **{"think_ms": 2_000.0, **settings},
    )
    return World(seed, swarm)


def leading_host(world):
    return next(host for host in world.hosts if host.process and host.process.core.is_leader)


def gap_ms(world):
    """The time from the fault until a request that began after it was answered."""
    later = [call for call in world.history.calls if call.called_ms > FAULT_MS]
    served = [call for call in later if call.reply is not None and not call.serializable]
    return min(call.returned_ms for call in served) - FAULT_MS


@pytest.mark.usefixtures("_production_timeouts")
@pytest.mark.parametrize("nodes", [3, 5])
@pytest.mark.parametrize("think_ms", [40.0, 2_000.0])
def test_a_dead_leader_is_replaced_in_one_election_within_a_quarter_second(nodes, think_ms):
    world = new_world(nodes, nodes=nodes, think_ms=think_ms)
    terms = []

    def kill():
        terms.append(leading_host(world).process.core.term)
        leading_host(world).crash()

    world.schedule.at(FAULT_MS, kill)
    world.run(())
    assert gap_ms(world) < 250
    assert leading_host(world).process.core.term == terms[0] + 1


@pytest.mark.usefixtures("_production_timeouts")
def test_a_frozen_leader_gets_its_whole_timeout():
    world = new_world(1)
    world.run((Fault(FAULT_MS, Pause(LEADER, 450.0)),))
    assert world.checks.leaders == 1


@pytest.mark.usefixtures("_production_timeouts")
@pytest.mark.parametrize("closure", [each for each in Closure if each is not Closure.DISGUISE])
def test_closed_connections_do_not_depose_a_healthy_leader(closure):
    world = new_world(2, keeps_leader=True)
    world.run((Fault(FAULT_MS, Flap(closure, LEADER, 350.0, salt=1)),))
    assert world.checks.leaders == 1


@pytest.mark.usefixtures("_production_timeouts")
def test_a_healthy_leader_that_looks_dead_is_replaced_safely():
    world = new_world(3, think_ms=40.0)
    world.run((Fault(FAULT_MS, Flap(Closure.DISGUISE, LEADER, 450.0, salt=1)),))
    assert world.checks.leaders == 2


def test_followers_that_take_any_closed_connection_for_an_exit_are_noticed(monkeypatch):
    def is_leader_gone(self):
        return self._state.leader not in (0, *self._state.peers.connected)

    monkeypatch.setattr(Follower, "_is_leader_gone", is_leader_gone)
    find_seed(range(10), lambda seed: "stability" in run_seed(seed, kind="flapping").failure)
