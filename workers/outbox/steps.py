"""Divides a batch of rows into steps, each of which the relay applies with few requests. No I/O.

A step has rows of one kind. A row joins the earliest step of its kind that it can, so it may pass
rows of other transactions. It never passes an earlier row that it depends on: one of its own
transaction, one with the same key, or the row whose job it signals.
"""

from collections.abc import Sequence
from enum import Enum, auto
from itertools import islice

import msgspec

from coord.workers.outbox.rows import AnyRow, Row
lazy from coord.workers.app.operations import SignalJob, SignalOrStart


class StepKind(Enum):
    """How the rows of a step are applied."""

    JOBS = auto()  #: in order, in shared transactions of the cluster
    SIGNALS = auto()  #: likewise; these are signals to IDs
    SIGNALS_BY_KEY = auto()  #: concurrently, so no row of the step may depend on another
    OTHER = auto()  #: a single row. It passes no row and none passes it, as a pipeline may need all


class Step(msgspec.Struct, frozen=True):
    """Rows of one kind, oldest first."""

    kind: StepKind
    rows: list[AnyRow]


# A signal to an ID and a signal by key may reach the same job, which their rows do not show.
_MUST_FOLLOW = {
    StepKind.SIGNALS: StepKind.SIGNALS_BY_KEY,
    StepKind.SIGNALS_BY_KEY: StepKind.SIGNALS,
}


def plan_steps(rows: Sequence[AnyRow]) -> list[Step]:
    """Return the steps for some rows, which must be given oldest first."""
    steps: list[Step] = []
    last_steps: dict[object, int] = {}  # for each transaction, key, row ID and kind
    for row in rows:
        kind = _kind_of(row)
        dependencies = [row.transaction, *row.keys, StepKind.OTHER, _MUST_FOLLOW.get(kind)]
        # A row of the kind OTHER follows all rows anyway, and its content may be unreadable.
        if not isinstance(row, Row) and kind is not StepKind.OTHER:
            dependencies += row.operation.needed_rows
        after = max(last_steps.get(dependency, -1) for dependency in dependencies)
        index = _find_step(steps, kind, after)
        if index == len(steps):
            steps.append(Step(kind, []))
        steps[index].rows.append(row)
        for name in (row.transaction, *row.keys, row.id, kind):
            last_steps[name] = max(last_steps.get(name, -1), index)
    return steps


def _kind_of(row: AnyRow) -> StepKind:
    if isinstance(row, Row):
        return StepKind.JOBS
    if isinstance(row.operation, SignalJob):
        return StepKind.SIGNALS
    return StepKind.SIGNALS_BY_KEY if isinstance(row.operation, SignalOrStart) else StepKind.OTHER


def _find_step(steps: Sequence[Step], kind: StepKind, after: int) -> int:
    """Return the first step for a row that depends on the step `after`; `len(steps)` if none."""
    if kind is StepKind.OTHER:
        return len(steps)
    # A step that keeps the order of its rows can also take a row that depends on one of them.
    first = after + 1 if kind is StepKind.SIGNALS_BY_KEY else max(after, 0)
    later_steps = islice(enumerate(steps), first, None)
    return next((index for index, step in later_steps if step.kind is kind), len(steps))
