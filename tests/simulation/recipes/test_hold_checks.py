"""The checks of holders, told lies: each must be noticed, and the truth must pass."""

from collections.abc import Sequence

import pytest

from coord.protocol.model import Cause, Event, EventKind, KeyValue
from simulation.cluster.checks.lease_checks import SessionRecord
from simulation.cluster.violation import Violation
from simulation.recipes.hold_checks import LINES, Observations, check_holders
from simulation.recipes.journal import Guarded, Journal, Tenure

LOCK, _, SEMAPHORE, _ = LINES
TTL_MS = 1_000


def _made(revision: int, key: str, lease: int = 1, value: str = "") -> list[Event]:
    kv = KeyValue(key.encode(), value.encode(), revision, revision, 1, lease)
    return [Event(EventKind.PUT, Cause.WRITTEN, kv)]


def _gone(revision: int, key: str, cause: Cause = Cause.DELETED) -> list[Event]:
    return [Event(EventKind.DELETE, cause, KeyValue(key.encode(), b"", 0, revision, 0))]


def _observations(*steps: list[Event], sessions: Sequence[SessionRecord] = ()) -> Observations:
    """Each step is a revision, 2 and up, and is seen 100 ms after the one before."""
    events = {events[0].kv.mod_revision: events for events in steps}
    seen_ms = {revision: 100.0 * revision for revision in events}
    known = {session.lease: session for session in sessions}
    for lease in (1, 2, 3):
        known.setdefault(lease, SessionRecord(lease, TTL_MS, 1e9))
    return Observations(events, seen_ms, known, Journal())


def _tenure(key: str, token: int, got_ms: float, until_ms: float, what: str = "lock") -> Tenure:
    return Tenure(what, key.encode(), token, got_ms, until_ms)


def _two_in_line() -> Observations:
    return _observations(_made(2, "lock/a", 1), _made(3, "lock/b", 2), _gone(4, "lock/a"))


def test_sequential_holds_pass() -> None:
    observations = _two_in_line()
    observations.journal.tenures += [
        _tenure("lock/a", 2, 210.0, 390.0),
        _tenure("lock/b", 3, 410.0, 900.0),
    ]
    counts = check_holders(observations, LOCK)
    assert counts["lock: held"] == 2


def test_hold_before_its_turn_is_detected() -> None:
    observations = _two_in_line()
    observations.journal.tenures.append(_tenure("lock/b", 3, 350.0, 900.0))
    with pytest.raises(Violation, match=r"its turn came at 400\.0 ms"):
        check_holders(observations, LOCK)


def test_hold_whose_turn_never_came_is_detected() -> None:
    observations = _observations(_made(2, "lock/a"), _made(3, "lock/b", 2), _gone(4, "lock/b"))
    observations.journal.tenures.append(_tenure("lock/b", 3, 500.0, 900.0))
    with pytest.raises(Violation, match="its turn never came"):
        check_holders(observations, LOCK)


def test_hold_without_a_queue_entry_is_detected() -> None:
    observations = _two_in_line()
    observations.journal.tenures.append(_tenure("lock/c", 5, 500.0, 900.0))
    with pytest.raises(Violation, match="no place in the log"):
        check_holders(observations, LOCK)


def test_hold_assumed_after_release_is_detected() -> None:
    observations = _two_in_line()
    observations.journal.tenures.append(_tenure("lock/a", 2, 210.0, 401.0))
    with pytest.raises(Violation, match=r"it ended at 400\.0 ms"):
        check_holders(observations, LOCK)


@pytest.mark.parametrize(("until_ms", "is_too_long"), [(480.0, False), (490.0, True)])
def test_hold_may_be_assumed_after_expiry_within_clock_skew(
    until_ms: float, is_too_long: bool
) -> None:
    session = SessionRecord(1, TTL_MS, until_ms)
    observations = _observations(
        _made(2, "lock/a"), _gone(4, "lock/a", Cause.EXPIRED), sessions=[session]
    )
    observations.journal.tenures.append(_tenure("lock/a", 2, 210.0, 9_000.0))
    if is_too_long:
        with pytest.raises(Violation, match="it ended at 485"):
            check_holders(observations, LOCK)
    else:
        check_holders(observations, LOCK)


def test_write_by_a_waiter_that_is_not_first_is_detected() -> None:
    observations = _observations(
        _made(2, "lock/a"), _made(3, "lock/b", 2), _made(4, "effect/lock", 0, "3")
    )  # fmt: skip
    with pytest.raises(Violation, match="a write was accepted"):
        check_holders(observations, LOCK)


def test_write_by_a_departed_holder_is_detected() -> None:
    observations = _observations(
        _made(2, "lock/a"), _gone(3, "lock/a"), _made(4, "effect/lock", 0, "2")
    )
    with pytest.raises(Violation, match="a write was accepted"):
        check_holders(observations, LOCK)


def test_a_write_refused_to_the_holder_is_noticed() -> None:
    observations = _two_in_line()
    tenure = _tenure("lock/a", 2, 210.0, 390.0)
    observations.journal.tenures.append(tenure)
    observations.journal.guarded.append(Guarded(tenure, 3, accepted=False))
    with pytest.raises(Violation, match="Guarded"):
        check_holders(observations, LOCK)


def test_two_permits_may_be_held_concurrently_but_not_three() -> None:
    observations = _observations(
        _made(2, "sem/permits/a"), _made(3, "sem/permits/b", 2), _made(4, "sem/permits/c", 3)
    )  # fmt: skip
    observations.journal.tenures.append(_tenure("sem/permits/b", 3, 310.0, 900.0, "sem"))
    check_holders(observations, SEMAPHORE)
    observations.journal.tenures.append(_tenure("sem/permits/c", 4, 410.0, 900.0, "sem"))
    with pytest.raises(Violation, match="its turn never came"):
        check_holders(observations, SEMAPHORE)
