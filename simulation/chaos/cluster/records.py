"""What writers and watchers of a campaign record, and the rules for it.

`violations` checks the records without I/O. A write without an answer may exist or not, but never
twice; an acknowledged one must exist exactly once, at the revision in its answer; every watcher
must have received every revision once and in order.
"""

from collections.abc import Mapping, Sequence
from itertools import pairwise

import attrs


@attrs.define
class WriterRecord:
    """The puts of one writer, each to a different key."""

    acknowledged: dict[bytes, int] = attrs.field(factory=dict)
    """For each key, the revision in its answer."""
    unknown: list[bytes] = attrs.field(factory=list)
    """Keys whose put ended as "maybe done"."""
    undone: list[bytes] = attrs.field(factory=list)
    """Keys whose put ended as "not done"."""
    answered_s: list[float] = attrs.field(factory=list)
    """The time of each answer, on the campaign's monotonic clock."""


@attrs.define
class WatcherRecord:
    """The events of one watcher: (revision, key), in order of arrival."""

    seen: list[tuple[int, bytes]] = attrs.field(factory=list)


@attrs.frozen
class Found:
    """One key in the store at the end."""

    create_revision: int
    version: int


def violations(
    writers: Sequence[WriterRecord], watchers: Sequence[WatcherRecord], store: Mapping[bytes, Found]
) -> list[str]:
    """Return a message for each violation."""
    broken: list[str] = []
    for writer in writers:
        broken.extend(_of_writer(writer, store))
    known = {*(*writer.acknowledged, *writer.unknown, *writer.undone) for writer in writers}
    broken.extend(
        f"{key!r} is there, yet no put of it was ever made" for key in store.keys() - known
    )
    truth = sorted((stored_key.create_revision, key) for key, stored_key in store.items())
    for number, watcher in enumerate(watchers):
        broken.extend(f"watcher {number}: {fault}" for fault in _of_watcher(watcher, truth))
    return broken


def _of_writer(writer: WriterRecord, store: Mapping[bytes, Found]) -> list[str]:
    broken: list[str] = []
    for key, revision in writer.acknowledged.items():
        stored_key = store.get(key)
        if stored_key is None:
            broken.append(f"{key!r} was acknowledged at {revision} and is not there")
        elif stored_key.version != 1:
            broken.append(f"{key!r} was put once and applied {stored_key.version} times")
        elif stored_key.create_revision != revision:
            broken.append(f"{key!r} was told {revision} and is at {stored_key.create_revision}")
    for key in writer.unknown:
        if key in store and store[key].version != 1:
            broken.append(f"{key!r} (answer lost) was applied {store[key].version} times")
    broken.extend(
        f"{key!r} was told not done and is there" for key in writer.undone if key in store
    )
    return broken


def _of_watcher(watcher: WatcherRecord, truth: Sequence[tuple[int, bytes]]) -> list[str]:
    seen = watcher.seen
    if seen == list(truth):
        return []
    missed = len(set(truth) - set(seen))
    repeated = len(seen) - len(set(seen))
    disorder = sum(1 for a, b in pairwise(seen) if b[0] <= a[0])
    invented = len(set(seen) - set(truth))
    return [f"{missed} missed, {repeated} repeated, {disorder} out of order, {invented} invented"]


def resume_gaps_ms(kills_s: Sequence[float], writers: Sequence[WriterRecord]) -> list[float]:
    """Return, for each kill, the longest time without any answer until the next kill.

    Args:
        kills_s: the time of each kill, ascending.
        writers: with the times of their answers on the same clock.
    """
    answers = sorted(*writer.answered_s for writer in writers)
    gaps = []
    for kill, until in pairwise([*kills_s, float("inf")]):
        moments = [kill, *(moment for moment in answers if kill < moment <= until)]
        pairs = pairwise(moments)
        gaps.append(max((later - sooner for sooner, later in pairs), default=float("inf")) * 1000)
    return gaps


def longest_pause_ms(writers: Sequence[WriterRecord]) -> float:
    """Return the longest time in which no writer got an answer."""
    answers = sorted(*writer.answered_s for writer in writers)
    return max((later - sooner for sooner, later in pairwise(answers)), default=0.0) * 1000
