"""A watch that is behind must be told from one that stands still."""

import pytest

from simulation.cluster.checks.minority import END_MS, SETTLED_MS, check_watches_move
from simulation.cluster.checks.watch_checks import PlannedWatch, WatchRecord
from simulation.cluster.violation import Violation


def test_a_watch_may_be_behind_only_while_it_gets_batches() -> None:
    watch = WatchRecord(PlannedWatch(b"k", start_revision=2))
    watch.observe((), 100, SETTLED_MS)
    check_watches_move([watch], 100)
    with pytest.raises(Violation, match="stands still"):
        check_watches_move([watch], 200)
    watch.observe((), 150, END_MS - 100)
    check_watches_move([watch], 200)
