"""ScheduleStore: the operations on schedules for programs and consoles.

Every change is one transaction, which writes the schedule, its state and the edit in its history.
Stewards follow changes with a watch, so they take effect immediately. If the answer to a change is
lost, the call raises MaybeDone. Repeating `set`, `pause`, `resume` and `remove` then does no harm.
`undo` may go back one more version, and `run` without an idempotency key may start a second run.
"""

from coord.workers.schedules.store_methods.backfills import Backfills
from coord.workers.schedules.store_methods.bulk import BulkActions
from coord.workers.schedules.store_methods.edits import ScheduleEdits
from coord.workers.schedules.store_methods.occurrences import OccurrenceActions
from coord.workers.schedules.store_methods.reads import Listed as Listed
from coord.workers.schedules.store_methods.reads import Summary as Summary
from coord.workers.schedules.store_methods.runs import ScheduleRuns
from coord.workers.timetable.intervals import Fired as Fired


class ScheduleStore(ScheduleEdits, ScheduleRuns, Backfills, BulkActions, OccurrenceActions):
    """The schedules of one space, accessed through one client."""
