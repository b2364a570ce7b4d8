"""First revisions from the clock: short ones for new stores, and never a repeated one."""

from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.store.snapshots.revision_clock import (
    new_store_revision,
    restored_unix_ms,
    start_revision,
)

NOW_MS = 1_800_000_000_000
WRITES_PER_MS = 150  # more than twice the rate of the fastest benchmark


@pytest.mark.parametrize("year", [1970, 2027, 2041])
def test_a_new_store_has_at_most_14_digits_also_after_a_restore(year: int) -> None:
    unix_ms = int(datetime(year, 1, 1, tzinfo=UTC).timestamp() * 1000)
    first = new_store_revision(unix_ms)
    assert 1 < first < start_revision(first + 5, unix_ms + 1_000) < 10**14


@pytest.mark.parametrize("first", [1, new_store_revision(NOW_MS), NOW_MS * 1_000])
@given(steps=st.lists(st.tuples(st.integers(1, 10**9), st.integers(0, 10)), max_size=10))
def test_no_restore_repeats_a_revision(first: int, steps: list[tuple[int, int]]) -> None:
    backups = [first]
    revision = first
    unix_ms = NOW_MS
    for running_ms, backup in steps:
        unix_ms += running_ms
        reached = revision + running_ms * WRITES_PER_MS
        backups.append(reached)
        revision = start_revision(backups[backup % len(backups)], unix_ms)
        assert reached < revision < 2**53
        assert restored_unix_ms(revision, unix_ms + 5) == unix_ms


def test_an_old_backup_is_restored_above_an_earlier_restore_of_it_by_0_12_0() -> None:
    assert start_revision(5_000, NOW_MS + 1) > NOW_MS * 1_000


def test_an_empty_store_starts_above_a_lost_one() -> None:
    reached = new_store_revision(NOW_MS) + 60_000 * WRITES_PER_MS
    assert new_store_revision(NOW_MS + 60_000) > reached
