"""Checks holders against the log: one at a time, in order, with growing tokens and valid guards.

The log alone determines who held what at which revision. It must agree with what the holders were
told, and with how long they believed it. A holder believes that it holds until it releases or its
session ends.
"""

from collections.abc import Callable, Mapping, Sequence

import attrs

from coord.protocol.model import Cause
from simulation.cluster.checks.lease_checks import SessionRecord
from simulation.cluster.violation import Violation
from simulation.recipes.actor import EFFECTS
from simulation.recipes.holders import PERMITS, SEVERAL
from simulation.recipes.journal import Guarded, Journal, Tenure
from simulation.recipes.key_history import (
    FOREVER,
    Events,
    KeyLifetime,
    in_order,
    key_lifetimes,
    turn_of,
)

_NOTICE_MS = 25.0  # until a client checks its clock
_PACE = 0.06  # largest difference between clocks, as a share of a time to live


@attrs.frozen
class Line:
    """A resource with a waiting line, such as a lock.

    Each contender has a key under `folder`, its "place" in the line. Up to `holders` hold the
    resource at once. `blocks` tells whether an earlier place keeps a later one waiting.
    """

    name: str
    folder: bytes
    holders: int = 1
    blocks: Callable[[KeyLifetime, KeyLifetime], bool] = lambda earlier, later: True
    is_exclusive: bool = True


def _excludes(earlier: KeyLifetime, later: KeyLifetime) -> bool:
    return earlier.key.startswith(b"rw/write/") or later.key.startswith(b"rw/write/")


LINES = (
    Line("lock", b"lock/"),
    Line("rw", b"rw/", blocks=_excludes, is_exclusive=False),
    Line("sem", b"sem/permits/", holders=PERMITS, is_exclusive=False),
    Line("office", b"office/"),
)

SEVERAL_LINES = tuple(Line(name, name.encode() + b"/") for name in SEVERAL)


@attrs.frozen
class Observations:
    """What to check: the log, when its revisions were first seen, and what programs were told."""

    events: Events
    seen_ms: Mapping[int, float]
    sessions: Mapping[int, SessionRecord]
    journal: Journal


def check_holders(told: Observations, line: Line) -> dict[str, int]:
    """Check all tenures and guarded writes of one line.

    Returns:
        The number of events of each kind.

    Raises:
        Violation: somebody held, wrote or was refused something that the log does not confirm.
    """
    places = key_lifetimes(told.events, line.folder)
    by_token = {life.token: life for life in places}
    tenures = [tenure for tenure in told.journal.tenures if tenure.what == line.name]
    guarded = [write for write in told.journal.guarded if write.tenure.what == line.name]
    for tenure in tenures:
        _check_tenure(told, line, places, by_token, tenure)
    for write in guarded:
        _check_answer(by_token, write)
    _check_effects(told.events, line, places, by_token)
    expired = {life.token for life in places if life.cause is Cause.EXPIRED}
    return {
        f"{line.name}: places in line": len(places),
        f"{line.name}: held": len(tenures),
        f"{line.name}: held and lost": sum(tenure.token in expired for tenure in tenures),
        "guarded writes accepted": sum(write.accepted for write in guarded),
        "stale writes refused": sum(not write.accepted for write in guarded),
    }


def check_observers(told: Observations, line: Line) -> dict[str, int]:
    """Check that observers saw only true leaders, in order."""
    places = key_lifetimes(told.events, line.folder)
    leaders = {life.token for life in places if _turn(line, places, life) < life.end}
    for seen in told.journal.observed:
        if seen != sorted(seen) or not set(seen) <= leaders:
            raise Violation(f"{line.name}: saw {seen}, but the leaders were {sorted(leaders)}")
    return {f"{line.name}: leaders seen": sum(map(len, told.journal.observed))}


def _turn(line: Line, places: Sequence[KeyLifetime], life: KeyLifetime) -> int:
    """Return the revision from which a place in the line was entitled to hold the resource."""
    return turn_of(life, places, line.holders, lambda earlier: line.blocks(earlier, life))


def _check_tenure(
    observations: Observations,
    line: Line,
    places: Sequence[KeyLifetime],
    by_token: Mapping[int, KeyLifetime],
    tenure: Tenure,
) -> None:
    life = by_token.get(tenure.token)
    if life is None or life.key != tenure.key:
        raise Violation(f"{line.name}: {tenure} has no place in the log")
    turn = _turn(line, places, life)
    if turn >= life.end:
        raise Violation(f"{line.name}: {tenure}, but its turn never came")
    turn_ms = observations.seen_ms.get(turn, float("inf"))
    if turn_ms > tenure.got_ms:
        raise Violation(f"{line.name}: {tenure}, but its turn came at {turn_ms:.1f} ms")
    check_belief(observations, tenure, life)


def check_belief(told: Observations, tenure: Tenure, life: KeyLifetime) -> None:
    """Check that a holder did not believe longer than the log and the precision of clocks allow."""
    session = told.sessions[life.lease]
    ends = [end for end in (tenure.until_ms, session.believed_until_ms) if end is not None]
    if not ends:
        raise Violation(f"{tenure.what}: {tenure} never ended")
    if life.end == FOREVER:
        return
    allowed_ms = told.seen_ms.get(life.end, float("inf"))
    if life.cause is Cause.EXPIRED:
        allowed_ms += session.ttl_ms * _PACE + _NOTICE_MS
    if min(ends) > allowed_ms:
        raise Violation(
            f"{tenure.what}: {tenure}, {session}, but it ended at {allowed_ms:.1f} ms ({life})"
        )


def _check_answer(by_token: Mapping[int, KeyLifetime], guarded: Guarded) -> None:
    """Check that a guarded write was accepted exactly while the key of its tenure existed."""
    life = by_token[guarded.tenure.token]
    if guarded.accepted != (guarded.revision < life.end):
        raise Violation(f"{guarded.tenure.what}: {guarded}, but the log has {life}")


def _check_effects(
    events: Events, line: Line, places: Sequence[KeyLifetime], by_token: Mapping[int, KeyLifetime]
) -> None:
    """Check that every write that took effect came from a holder, in the order of tokens."""
    newest = 0
    for event in in_order(events):
        if event.kv.key != EFFECTS + line.name.encode():
            continue
        token = int(event.kv.value)
        revision = event.kv.mod_revision
        life = by_token[token]
        if not _turn(line, places, life) < revision < life.end:
            raise Violation(f"{line.name}: at {revision} a write was accepted from {life}")
        if line.is_exclusive and token < newest:
            raise Violation(f"{line.name}: at {revision} {token} wrote after {newest}")
        newest = token
