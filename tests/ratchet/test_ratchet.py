"""What coord's processes load, and what a plain job costs, grows only by a recorded decision."""

import sys
from collections import Counter

import pytest

from tests.ratchet.counts import measure
from tests.ratchet.record import describe_changes, read_figures

ADVICE = """
Import a feature with `lazy`, and keep it out of the path of a plain job. If the change is intended,
record the figures again, and give the reason in the commit:

    .venv/bin/python -m tests.ratchet.record"""
UNNEEDED = {
    "member": {"asyncio", "ssl"},
    "worker": {"coord.workers.flows.waker", "coord.workers.limits.store", "cronsim", "rich"},
}


@pytest.mark.integration
@pytest.mark.real_start
@pytest.mark.skipif(sys.platform != "linux", reason="this machine loads other modules than Linux")
def test_the_costs_are_as_recorded():
    figures, modules = measure()
    if changes := describe_changes(read_figures(), figures):
        pytest.fail("\n".join([*changes, ADVICE]), pytrace=False)
    for process, unneeded in UNNEEDED.items():
        assert unneeded & modules[process].keys() == set(), process
    chores = [name for name in modules["worker"] if name.endswith(".chore")]
    assert chores == ["coord.workers.steward.chore"]


@pytest.mark.parametrize(
    ("parts", "changes"),
    [
        ({"coord.cli": 102}, []),
        ({"coord.cli": 90}, []),
        ({"coord.cli": 99, "ssl": 4}, ["modules rose from 100 to 103 (ssl +4, coord.cli -1)"]),
        ({"coord.cli": 89}, ["modules fell from 100 to 89 (coord.cli -11)"]),
    ],
)
def test_a_change_beyond_the_range_is_described(parts, changes):
    recorded = {"modules": Counter({"coord.cli": 100})}
    assert describe_changes(recorded, {"modules": Counter(parts)}) == changes
