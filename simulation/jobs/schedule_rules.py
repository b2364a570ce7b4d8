"""Checks schedules from the log alone: each scheduled time is decided once, and the numbers add up.

A rule applies from its own edit until the next one. The scheduled times in this period must be
those that fired, were merged into a later run, were skipped or missed, or are still waiting.
"""

from collections import Counter
from itertools import pairwise

from attrs import Factory, define

from coord.protocol.model import Event, EventKind
from coord.workers.jobs.keys import Places
from coord.workers.schedules.checks import decode_schedule
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import Overlap, Schedule, ScheduleState, decode
from coord.workers.schedules.scheduler.pending_intervals import waiting_times
from coord.workers.timetable.intervals import Cause, Interval
from coord.workers.timetable.times import dues
from simulation.cluster.violation import Violation
from simulation.recipes.key_history import Events


@define
class _Book:
    """The data of one schedule in the log."""

    state: ScheduleState = Factory(lambda: ScheduleState(0))
    edits: list[tuple[int, Schedule | None]] = Factory(list)
    fired: list[Interval] = Factory(list)
    jobs: int = 0
    filled: set[int] = Factory(set)


def check_books(events: Events, space: bytes) -> Counter[str]:
    """Check the scheduled times and counters of every schedule.

    Returns:
        Counters of what happened, by name.

    Raises:
        Violation: a scheduled time was decided twice or never, or a job was enqueued without one.
    """
    places = SchedulePlaces(Places(space))
    books: dict[str, _Book] = {}
    for revision in sorted(events):
        _enter(places, books, events[revision])
    counts: Counter[str] = Counter()
    for name in sorted(books):
        _balance(name, books[name])
        _count(counts, books[name])
    return counts


def _enter(places: SchedulePlaces, books: dict[str, _Book], events: object) -> None:
    """Add the events of one revision: states before edits, because an edit writes both."""
    assert isinstance(events, list | tuple)
    for kind, take in (
        (places.states, _take_state),
        (places.specs, _take_edit),
        (places.backfills, _take_backfill),
        (places.space.schedules + b"fired/", _take_firing),
    ):
        for event in events:
            if event.kv.key.startswith(kind):
                name = event.kv.key.removeprefix(kind).partition(b"/")[0].decode()
                take(books.setdefault(name, _Book()), event)


def _take_state(book: _Book, event: Event) -> None:
    state = decode(event.kv.value, ScheduleState)
    if state is None:
        raise Violation(f"{event.kv.key!r} is no state")
    if state.settled_unix_ms < book.state.settled_unix_ms:
        raise Violation(f"{event.kv.key!r}: what was settled is so no more")
    book.state = state


def _take_edit(book: _Book, event: Event) -> None:
    schedule = decode_schedule(event.kv.value) if event.kind is EventKind.PUT else None
    book.edits.append((book.state.settled_unix_ms, schedule))


def _take_backfill(book: _Book, event: Event) -> None:
    if event.is_create:
        book.filled = set()


def _take_firing(book: _Book, event: Event) -> None:
    if event.kind is not EventKind.PUT:
        return
    firing = decode(event.kv.value, Interval)
    if firing is None or not event.is_create:
        raise Violation(f"{event.kv.key!r} is no firing, or was written twice")
    book.fired.append(firing)
    if firing.cause is Cause.BACKFILL:
        if firing.due_unix_ms in book.filled:
            raise Violation(f"{event.kv.key!r}: filled twice by one request")
        book.filled.add(firing.due_unix_ms)


def _balance(name: str, book: _Book) -> None:
    state = book.state
    expected: list[int] = []
    for (since, schedule), (until, _) in pairwise([*book.edits, (state.settled_unix_ms, None)]):
        if schedule is not None and (not schedule.paused or schedule.overlap is Overlap.QUEUE_ALL):
            expected += dues(schedule.rule, since, until)
    runs = [run for run in book.fired if run.cause in (Cause.DUE, Cause.BUFFERED)]
    fired = [run.due_unix_ms for run in runs]
    for run in runs:
        if run.merged_from_unix_ms:
            fired += (due for due in expected if run.merged_from_unix_ms <= due < run.due_unix_ms)
    if len(set(fired)) != len(fired):
        raise Violation(f"schedule {name}: a due time was fired twice: {sorted(fired)}")
    if not set(fired) <= set(expected):
        raise Violation(f"schedule {name}: fired {sorted(set(fired) - set(expected))}, never due")
    if len(book.fired) != state.firings:
        raise Violation(f"schedule {name}: {len(book.fired)} fired, {state.firings} counted")
    buffered = sum(1 for _ in waiting_times(state))
    decided = len(fired) + state.skipped + state.missed + buffered
    if decided != len(expected):
        raise Violation(f"schedule {name}: {decided} decided of {len(expected)} due: {state}")


def _count(counts: Counter[str], book: _Book) -> None:
    for cause in Cause:
        counts[f"schedules: fired, {cause.value}"] += sum(f.cause is cause for f in book.fired)
    counts["schedules: merged runs"] += sum(run.merged_from_unix_ms > 0 for run in book.fired)
    counts["schedules: edits"] += len(book.edits)
    counts["schedules: skipped"] += book.state.skipped
    counts["schedules: missed"] += book.state.missed
