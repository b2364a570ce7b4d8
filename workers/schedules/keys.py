"""The keys of schedules in the store.

schedule/spec/NAME           its definition                              value: Schedule
schedule/state/NAME          its progress and counters                   value: State
schedule/seen/NAME           a copy of it that only 0.5.0 writes and reads
schedule/history/NAME/SEQ    each edit, in order                         value: Edit
schedule/fired/NAME/N/ID     its last jobs, N is their number            value: Interval
schedule/backfill/NAME       past scheduled times to run                 value: Backfill
schedule/deadline/MS/DUE/KIND/NAME   a deadline to check at MS           value: Deadline
schedule/late/NAME           the last deadline that it has missed        value: MissedDeadline
schedule/missed/NAME         the last run that 0.6.0 has missed          value: Interval
schedule/misses/NAME/MS      runs missed in a row, up to MS              value: Misses
schedule/misses/NAME/MS/run  a run was later requested for this scheduled time
schedule/misses/NAME/MS/PART a late run has read its day or interval   value: the run's number
schedule/expired/NAME/MS     a scheduled time whose run has expired, until it is run again
schedule/action/record/ID    a bulk action                               value: ScheduleAction
schedule/action/names/ID/N   some of the action's schedules              value: their runs, by name
schedule/action/open/mark/ID    the action is unfinished            value: "all or nothing", or ""
schedule/action/open/alive/ID   the action's process is alive, under a lease
receipt/@schedule/NAME/...   the idempotency key of a request, under a lease
receipt/@schedule/NAME/request.ID   a run for the steward to start       value: RunRequest
receipt/@schedule/NAME/stop.ID      runs for the steward to cancel       value: StopRequest
group/@run/NAME/N            how the run with this number has ended      value: RunOutcome
group/@run/NAME/N/steps      whether it has recorded durable steps       value: true or false
group/@run/NAME/N/stages     how its stages ended, once a failed or repaired pipeline is deleted
unique/schedule.NAME/ID      its job that has not ended, unless it allows overlap

SEQ and ID are assigned by the store; ID is that of a job or of a pipeline. State and history remain
when a schedule is removed.
"""

from attrs import frozen

from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.keys import Places
from coord.workers.jobs.keys import unique_of as unique_of

KEPT_RUNS_MIN = 10  # the minimum number of runs kept, and the number shown with a schedule
ALL_OR_NOTHING = b"all or nothing"  # the value of the mark of an action


@frozen
class SchedulePlaces:
    """The keys of all schedules of a space."""

    space: Places

    @property
    def specs(self) -> bytes:
        """The prefix of all schedules."""
        return self.space.schedules + b"spec/"

    @property
    def states(self) -> bytes:
        """The prefix of all states."""
        return self.space.schedules + b"state/"

    @property
    def histories(self) -> bytes:
        """The prefix of all edits."""
        return self.space.schedules + b"history/"

    @property
    def backfills(self) -> bytes:
        """The prefix of all backfills."""
        return self.space.backfill("")

    @property
    def receipts(self) -> bytes:
        """The prefix of the idempotency keys of requests, followed by the schedule."""
        return self.space.receipts + b"@schedule/"

    @property
    def schedule_uniques(self) -> bytes:
        """The prefix of the unique keys that the unfinished runs of all schedules hold."""
        return self.space.unique(unique_of(""))[:-1]

    @property
    def deadlines(self) -> bytes:
        """The prefix of all deadlines, earliest first."""
        return self.space.schedules + b"deadline/"

    @property
    def missed_deadlines(self) -> bytes:
        """The prefix of the last missed deadline of each schedule."""
        return self.space.schedules + b"late/"

    @property
    def missed_due_times(self) -> bytes:
        """The prefix under which a 0.6.0 steward stores each schedule's last missed time."""
        return self.space.schedules + b"missed/"

    def missed_due(self, name: str) -> bytes:
        """Return a schedule's key under `missed_due_times`."""
        return self.missed_due_times + name.encode()

    @property
    def all_misses(self) -> bytes:
        """The prefix of all missed scheduled times, and of the markers of their later runs."""
        return self.space.misses

    def misses(self, name: str) -> bytes:
        """Return the prefix of a schedule's missed times, which sort earliest first."""
        return self.all_misses + name.encode() + b"/"

    def miss(self, name: str, last_unix_ms: int) -> bytes:
        """Return the key of the consecutive missed times that end at `last_unix_ms`."""
        return self.misses(name) + b"%016x" % max(last_unix_ms, 0)

    def miss_requested(self, name: str, due_unix_ms: int) -> bytes:
        """Return the key which records that a run was requested for a missed time."""
        return self.miss(name, due_unix_ms) + b"/run"

    @property
    def all_of_actions(self) -> bytes:
        """The prefix of all keys of bulk actions."""
        return self.space.schedules + b"action/"

    @property
    def actions(self) -> bytes:
        """The prefix of the records of bulk actions, oldest first."""
        return self.all_of_actions + b"record/"

    @property
    def open_actions(self) -> bytes:
        """The common prefix of `action_marks` and `live_actions`."""
        return self.all_of_actions + b"open/"

    @property
    def action_marks(self) -> bytes:
        """The prefix of the markers of unfinished bulk actions."""
        return self.open_actions + b"mark/"

    @property
    def live_actions(self) -> bytes:
        """The prefix of the leased keys which show that a bulk action's process is alive."""
        return self.open_actions + b"alive/"

    @property
    def names_of_actions(self) -> bytes:
        """The prefix of the lists of schedules that bulk actions apply to."""
        return self.all_of_actions + b"names/"

    def action_mark(self, action: str) -> bytes:
        """Return the key that marks a bulk action as unfinished."""
        return self.action_marks + action.encode()

    def live_action(self, action: str) -> bytes:
        """Return the leased key that must exist for a bulk action's writes to succeed."""
        return self.live_actions + action.encode()

    def action_names(self, action: str) -> bytes:
        """Return the prefix of the names of a bulk action's schedules."""
        return self.names_of_actions + action.encode() + b"/"

    def receipts_of(self, name: str) -> bytes:
        """Return the prefix of the idempotency keys of one schedule."""
        return self.receipts + check_name("schedule", name).encode() + b"/"

    def spec(self, name: str) -> bytes:
        """Return the key of a schedule's definition."""
        return self.specs + name.encode()

    def state(self, name: str) -> bytes:
        """Return the key of a schedule's state."""
        return self.states + name.encode()

    def seen(self, name: str) -> bytes:
        """Return the key of the copy of a schedule's state that 0.5.0 keeps."""
        return self.space.schedules + b"seen/" + name.encode()

    def history(self, name: str) -> bytes:
        """Return the prefix of a schedule's edits."""
        return self.histories + name.encode() + b"/"

    def fired_runs(self, name: str) -> bytes:
        """Return the prefix of a schedule's recent runs."""
        return self.space.fired_runs(name)

    def fired_run(self, name: str, number: int) -> bytes:
        """Return the prefix of a schedule's run with the given number."""
        return self.space.fired_run(name, number)

    def backfill(self, name: str) -> bytes:
        """Return the key of a schedule's backfill."""
        return self.space.backfill(name)

    def deadline(self, name: str, kind: str, due_unix_ms: int, at_unix_ms: int) -> bytes:
        """Return the key of one deadline of one scheduled time."""
        return self.deadlines + f"{at_unix_ms:016x}/{due_unix_ms:016x}/{kind}/{name}".encode()

    def missed_deadline(self, name: str) -> bytes:
        """Return the key of the last deadline that a schedule has missed."""
        return self.missed_deadlines + name.encode()

    def schedule_unique(self, name: str) -> bytes:
        """Return the prefix of the unique key that a schedule's unfinished run holds."""
        return self.space.schedule_unique(name)
