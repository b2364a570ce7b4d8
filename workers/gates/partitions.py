"""Decides which partitions belong to a run, and evaluates queue conditions on them. No I/O.

The rule: a run's conditions see only the partitions in its own window, and each partition counts
once. Nothing is consumed, so the order and the time in which jobs arrive do not matter.

After a skipped time, the window includes that time's partitions, as the run's interval does. But
their successes are not counted, because they would open the gate before the run's own input.

A pipeline that you start with `due` or `params` but without a schedule sees the whole of its
`ctx.run.day`.

An equal data version of a partition still counts as a change in these cases:

- Since the last version, an attempt has failed or was interrupted, a job was cancelled, a job has
  stated no version, or a backup was restored or copied into the job space.
- A gate stopped waiting, for example at its deadline, while the job was unfinished.
"""

from collections import Counter
from collections.abc import Iterable
from datetime import UTC, date, datetime, time, timedelta

from attrs import evolve, field, frozen

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, CompareResult, CompareTarget, TxnOp
from coord.workers.gates.conditions import (
    Condition,
    Drained,
    LeafState,
    NoneDead,
    QueueSize,
    store_leaves,
)
from coord.workers.jobs.fields.partition_names import time_name
from coord.workers.jobs.lifecycle.partition_records import (
    PartitionKeys,
    PartitionState,
    is_mark,
    mark_key,
)
from coord.workers.jobs.run_info import RunInfo, local_time
from coord.workers.timetable.zones import find_zone, first_shown, offset_at

DAYS_AGO_MAX = 366
_ONE_DAY = timedelta(days=1)
_ONE_HOUR = timedelta(hours=1)

PartitionLeaf = QueueSize | Drained | NoneDead


def partition_leaves(condition: Condition | None) -> list[PartitionLeaf]:
    """Return the conditions that are evaluated on partitions if their queue has any."""
    return [
        leaf
        for leaf in store_leaves(condition)
        if isinstance(leaf, Drained | NoneDead)
        or (isinstance(leaf, QueueSize) and leaf.place in ("done", "dead"))
    ]


@frozen
class Window:
    """The dates and times whose partitions belong to one run.

    Attributes:
        first_day, last_day: the dates, including both.
        start, end: the times in UTC, including `start` and excluding `end`.
        skipped: how far the clocks were put forward in the window.
        whole: after a skipped time, the window of the whole interval. The other fields then
            describe only the part in which successes are counted.
    """

    first_day: date
    last_day: date
    start: datetime
    end: datetime
    skipped: timedelta = field(default=timedelta(), eq=False)  # it follows from the bounds
    whole: Window | None = None

    @classmethod
    def of(cls, run: RunInfo, days_ago: int = 0) -> Window:
        """Return the window of a run. A stage's `days_ago` applies only if it has no period."""
        if period := run.covered:
            return cls._between(
                period.first_day, period.last_day, period.start, period.end, period.zone
            )
        whole = cls._since(run.previous_unix_ms, run, days_ago)
        if run._last_skip_unix_ms:
            return evolve(cls._since(run._last_skip_unix_ms, run, days_ago), whole=whole)
        return whole

    @classmethod
    def _since(cls, start_unix_ms: int, run: RunInfo, days_ago: int) -> Window:
        start = local_time(start_unix_ms, run.zone)
        end = run.due
        first_day = min(start.date() + _ONE_DAY, run.day) - timedelta(days_ago)
        last_day = run.day - timedelta(days_ago)
        has_interval = run.previous_unix_ms < run.due_unix_ms
        if days_ago or not has_interval:
            start = _start_of_day(first_day, run.zone)
            end = _start_of_day(last_day + _ONE_DAY, run.zone)
        return cls._between(first_day, last_day, start, end, run.zone)

    @classmethod
    def _between(
        cls, first_day: date, last_day: date, start: datetime, end: datetime, zone: str
    ) -> Window:
        # Use the second before each bound, because some zones change their clocks at midnight.
        start_offset_s, end_offset_s = (
            offset_at(find_zone(zone), int(bound.timestamp()) - 1) for bound in (start, end)
        )
        skipped = timedelta(seconds=max(0, end_offset_s - start_offset_s))
        return cls(first_day, last_day, start.astimezone(UTC), end.astimezone(UTC), skipped)

    def count_per_hour(self, count: int) -> int:
        """Return the hourly share of a count for whole days, if these lack an hour; else 0."""
        usual_length = self.end - self.start + self.skipped
        if not self.skipped or usual_length % _ONE_DAY:
            return 0
        share, remainder = divmod(count, usual_length // _ONE_HOUR)
        return 0 if remainder else share

    @property
    def hours(self) -> int:
        """The number of whole hours that pass in the window."""
        return (self.end - self.start) // _ONE_HOUR

    def ranges(self, keys: PartitionKeys) -> list[tuple[bytes, bytes]]:
        """Return the key ranges of the records in this window."""
        return (self.whole or self).counted_ranges(keys)

    def counted_ranges(self, keys: PartitionKeys) -> list[tuple[bytes, bytes]]:
        """Return the part of `ranges` in which successes are counted."""
        bounds = (
            (keys.dates, str(self.first_day), str(self.last_day + _ONE_DAY)),
            (keys.times, time_name(self.start), time_name(self.end)),
        )
        return [
            (prefix + low.encode(), prefix + high.encode())
            for prefix, low, high in bounds
            if low < high
        ]

    def reaches_back_to(self, day: date) -> bool:
        """Tell whether the window may contain a partition dated `day` or earlier."""
        whole = self.whole or self
        return min(whole.first_day, whole.start.date()) <= day


def _start_of_day(day: date, zone: str) -> datetime:
    return datetime.fromtimestamp(first_shown(find_zone(zone), datetime.combine(day, time())), UTC)


class PartitionTally:
    """The partitions of one queue in one window. An update looks only at its own partition.

    Attributes:
        window: the dates and times.
        ranges: the key ranges of the records.
        revision: the revision up to which the tally is complete.
        by_state: for each state, its partitions with the revision of their last change.
    """

    def __init__(self, keys: PartitionKeys, window: Window) -> None:
        self._keys = keys
        self._records: dict[str, dict[bytes, KeyValue]] = {}
        self.window = window
        self.ranges = window.ranges(keys)
        self._counted_ranges = window.counted_ranges(keys)
        self.revision = 0
        self.by_state: dict[PartitionState, dict[str, int]] = {
            state: {} for state in PartitionState
        }

    def covers(self, key: bytes) -> bool:
        """Tell whether a key is that of a record in the window."""
        return any(low <= key < high for low, high in self.ranges)

    def update(self, written: Iterable[KeyValue] = (), deleted: Iterable[KeyValue] = ()) -> None:
        """Apply changes of records."""
        changed_names: dict[str, None] = {}
        for record in written:
            name = self._keys.partition_of(record.key)
            self._records.setdefault(name, {})[record.key] = record
            changed_names[name] = None
        for record in deleted:
            name = self._keys.partition_of(record.key)
            self._records.setdefault(name, {}).pop(record.key, None)
            changed_names[name] = None
        for name in changed_names:
            self._update_partition_state(name)

    def _update_partition_state(self, name: str) -> None:
        """Derive a partition's state from its records: running if any is, else the newest.

        A failed job that adds to the partition counts even if it is not the newest.
        """
        for names in self.by_state.values():
            names.pop(name, None)
        records = self._records[name]
        if not records:
            del self._records[name]
            return
        job_records = [record for record in records.values() if not is_mark(record.key)]
        if not job_records:
            return
        failed_value = PartitionState.FAILED.value.encode()
        # An older job that is still running may overwrite the data of the newest one.
        running_value = PartitionState.RUNNING.value.encode()
        deciding_record = max(
            job_records,
            key=lambda record: (
                record.value == running_value,
                record.value == failed_value and mark_key(record.key) in records,
                record.key,
            ),
        )
        state = PartitionState(deciding_record.value.decode())
        is_counted = any(low <= deciding_record.key < high for low, high in self._counted_ranges)
        if is_counted or state is not PartitionState.SUCCEEDED:
            self.by_state[state][name] = deciding_record.mod_revision

    def required(self, count: int) -> int:
        """Return how many successes a count for the whole window needs.

        If the clocks skip an hour, and every other hour has its share, nothing more can arrive.
        """
        share = self.window.count_per_hour(count)
        succeeded = self.by_state[PartitionState.SUCCEEDED]
        reduced_count = share * self.window.hours
        if not share or len(succeeded) < reduced_count:
            return count
        times = (datetime.fromisoformat(name.partition("/")[0]) for name in succeeded)
        by_hour = Counter(
            (moment - self.window.start) // _ONE_HOUR for moment in times if moment.tzinfo
        )
        is_complete = all(by_hour[hour] >= share for hour in range(self.window.hours))
        return reduced_count if is_complete else count

    def state_of(self, leaf: PartitionLeaf, accepted_revision: int) -> LeafState:
        """Return the state of a condition.

        Args:
            leaf: the condition.
            accepted_revision: when the stage last opened for this scheduled time; 0 if never.
                Partitions that were missing, failed or unfinished then are not awaited again.
        """
        if isinstance(leaf, QueueSize):
            state = PartitionState.SUCCEEDED if leaf.place == "done" else PartitionState.FAILED
            count = len(self.by_state[state])
            # Accepting the input excuses missing successes. It does not make failures appear.
            required = self.required(leaf.at_least) if leaf.place == "done" else leaf.at_least
            if accepted_revision and leaf.place == "done" and count < required:
                return ACCEPTED
            note = "partitions of this run"
            reduced_count = self.window.count_per_hour(required) * self.window.hours
            if leaf.place == "done" and 0 < reduced_count <= count < required:
                note += (
                    f", which has only {self.window.hours} hours because the clocks change. To "
                    'wait for each hour, start the partitions with their time: partition="{hour}"'
                )
            return LeafState(count, required, by=note)
        state = PartitionState.RUNNING if isinstance(leaf, Drained) else PartitionState.FAILED
        for name, revision in reversed(self.by_state[state].items()):
            if revision > accepted_revision:
                return LeafState(0, 1, by=f"{state.value}: partition {name}")
        return LeafState(1, 1)

    def delete_running_versions(self) -> list[TxnOp]:
        """Return the operations for a gate that stops waiting although partitions are running.

        The run continues without them, so their success must outdate it even with unchanged data.
        One range keeps the transaction small. Deleting too many versions is safe.
        """
        running_keys = [self._keys.version(name) for name in self.by_state[PartitionState.RUNNING]]
        if not running_keys:
            return []
        return [ops.delete(min(running_keys), range_end=ops.key_after(max(running_keys)))]

    def unchanged(self) -> list[Compare]:
        """Return the conditions that no record in the window was written after `revision`."""
        return [
            Compare(low, CompareTarget.MOD, CompareResult.LESS, self.revision + 1, high)
            for low, high in self.ranges
        ]


ACCEPTED = LeafState(1, 1, by="the input for this scheduled time was accepted earlier")
