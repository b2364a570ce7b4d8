"""Derives the first revision of a new or restored store from the wall clock.

The clock advances faster than a store creates revisions. A store therefore starts above every
earlier one, and repeats none of its job IDs or fencing tokens. There are two scales:

- *Short* revisions grow by 200,000 a second, and have at most 14 digits until 2041. Lua's JSON
  encoder rounds longer numbers, so that an etcd client would resume a watch at the wrong revision.
  New stores use this scale.
- *Long* revisions are the Unix time in microseconds. They have 16 digits, and stay exact in
  JavaScript until 2255. Version 0.12.0 created and restored all stores on this scale.

Only a backup with short revisions is restored on the short scale. The store of any other backup may
have reached long revisions since, even if it began at revision 1.

A watch that resumes from a long revision on a new store ends with `HistoryCompacted`.
"""

# More revisions than a cluster creates between a backup and its restore.
REVISION_BUMP = 1_000_000_000

_SHORT = range(10**12, 10**15)
_SHORT_PER_MS = 200
_SHORT_EPOCH_UNIX_MS = 1_767_225_600_000  # the beginning of 2026
_LONG = range(10**15, 10**16)
_LONG_PER_MS = 1_000


def new_store_revision(unix_ms: int) -> int:
    """Return the first revision of an empty store that is created at this time."""
    return _SHORT.start + max(unix_ms - _SHORT_EPOCH_UNIX_MS, 0) * _SHORT_PER_MS


def clock_revision(saved: int, unix_ms: int) -> int:
    """Return a revision that a store has not reached at this time, given any earlier one of it."""
    return new_store_revision(unix_ms) if saved in _SHORT else unix_ms * _LONG_PER_MS


def start_revision(saved: int, unix_ms: int) -> int:
    """Return the lowest revision for a cluster that is restored now from revision `saved`."""
    by_clock = clock_revision(saved, unix_ms)
    # Not the greater of both: a cluster ahead of the clock would be ahead of the next restore.
    return by_clock if by_clock > saved else saved + REVISION_BUMP


def restored_unix_ms(revision: int, now_unix_ms: int) -> int:
    """Return when a cluster at this revision was restored; the present if that does not tell."""
    if revision in _SHORT:
        return min(_SHORT_EPOCH_UNIX_MS + (revision - _SHORT.start) // _SHORT_PER_MS, now_unix_ms)
    return min(revision // _LONG_PER_MS, now_unix_ms) if revision in _LONG else now_unix_ms


def is_from_replaced_store(revision: int, current: int) -> bool:
    """Tell whether a revision is a long one, which the store that is at `current` never reaches.

    Still larger numbers do not count, because etcd's proxy watches from one to get no events.
    """
    return revision in _LONG and current in _SHORT
