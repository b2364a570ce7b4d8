"""Members that answer clients but are cut off from the other members: real processes."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import coord
from simulation.chaos.node_fleet import NodeFleet, started_fleet
from tests.waiting import until

pytestmark = pytest.mark.integration

READS_S = 5.0
SLOW_S = 0.7


@pytest.fixture
def fleet(tmp_path: Path) -> Iterator[NodeFleet]:
    with started_fleet(tmp_path, "n1", "n2", "n3") as fleet:
        yield fleet


def cut_off(fleet: NodeFleet, name: str) -> None:
    """Start a member so that it answers clients and exchanges nothing with the others.

    It speaks only TLS with members, the others do not.
    """
    fleet.stop(name)
    fleet.start(name, "--peer-auto-tls")
    with coord.connect(fleet.client(name)) as client:
        until(lambda: client.status().leader == 0, lambda: fleet.log(name))


def _slow_reads(endpoints: str) -> list[float]:
    """Read for some seconds with a client of its own; return the times of the slow reads."""
    slow_s = []
    with coord.connect(endpoints) as client:
        end_s = time.monotonic() + READS_S
        while (began_s := time.monotonic()) < end_s:
            client.get("a")
            took_s = time.monotonic() - began_s
            if took_s > SLOW_S:
                slow_s.append(took_s)
    return slow_s


def test_clients_wait_at_most_once_for_a_member_that_has_no_leader_contact(
    fleet: NodeFleet,
) -> None:
    endpoints = fleet.endpoints()
    cut_off(fleet, "n3")
    with ThreadPoolExecutor(8) as aside:
        waits = list(aside.map(_slow_reads, [endpoints] * 8))
    assert max(map(len, waits)) <= 1, waits
