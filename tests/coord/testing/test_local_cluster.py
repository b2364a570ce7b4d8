"""Ports for clusters of test processes that run side by side."""

import subprocess
import sys

from coord.testing.local_cluster import free_base_port

CHOOSE_FROM = """
import sys
from coord.testing import local_cluster
local_cluster._PORTS = [int(port) for port in sys.argv[1:]]
print(local_cluster.free_base_port(3))
"""


def choose_elsewhere(*ports):
    """Let another process choose from these ranges."""
    return subprocess.run(
        [sys.executable, "-c", CHOOSE_FROM, *map(str, ports)],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def test_two_processes_never_choose_the_same_range():
    mine, other = free_base_port(3), free_base_port(3)
    refused = choose_elsewhere(mine, other)
    assert refused.returncode != 0
    assert "no free ports" in refused.stderr


def test_a_range_is_free_again_after_twenty_more(monkeypatch):
    # Tests that run beside this one would take the range once it is free.
    monkeypatch.setattr("coord.testing.local_cluster._PORTS", range(2_000, 7_000, 100))
    first = free_base_port(3)
    later = [free_base_port(3) for _ in range(20)]
    assert first not in later
    assert len(set(later)) == 20
    chosen = choose_elsewhere(first)
    assert chosen.stdout.split() == [str(first)], chosen.stderr
