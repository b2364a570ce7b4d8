"""Keeps a request for a past interval from repeating an occurrence that runs at another time.

Such an interval is a "covered hole". It has no successful run, but its occurrence was moved, or was
sent with a different interval. `rerun_decision` decides whether a request runs it.

A manual run or a move of a failed or missed occurrence leaves such a hole. So does an edit that
gives a missed occurrence a later time. Without `again`:

- `run --due` is rejected.
- A backfill after a manual run is rejected if the schedule drops no time, because its job may need
  the interval. With `skip_replaced`, `expires_after` or `covers`, the next two rules apply instead.
- A backfill after a manual run or an individual move skips the hole, with a warning.
- A backfill after an edit of the rule, for a pipeline, or with `overlap="queue_all"` is rejected,
  because skipping the hole could lose data. The error lists the times.

If the manual run failed too, the hole is repaired as usual.

A late run that has read its interval may have processed its earlier days. Only a person can tell,
so a request for those holes is rejected too.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from coord.errors import Refused
from coord.protocol.requests import Compare
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.job_space import JobSpace
from coord.workers.schedules.edits.occurrence_status import read_status
from coord.workers.schedules.occurrences.pairing import scheduled_time
from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.scheduler.intervals import FAILED, IntervalRecord
from coord.workers.schedules.scheduler.rerun_decision import (
    Elsewhere,
    Facts,
    Rerun,
    RerunDecision,
    decide,
)
from coord.workers.schedules.scheduler.runs import read_runs
from coord.workers.timetable.intervals import Interval
from coord.workers.timetable.ledger import Fate
from coord.workers.timetable.times import iso

_AGAIN_HINT = "To run its original interval as well, pass --again (again=True)"
_SKIP_HINT = ". To skip the times that were run manually, pass --skip-replaced (skip_replaced=True)"
_NAMED_MAX = 10  # scheduled times in one message


class CoveredHoles:
    """Checks the intervals of one request. The series must include all stored runs."""

    def __init__(self, job_space: JobSpace, series: Series, request: Rerun) -> None:
        self._request = request
        self._job_space = job_space
        self._series = series
        self._last_runs = series.ledger.last_runs

    def with_occurrence(self, run: Interval) -> Interval:
        """Return `run` with `stands_for_unix_ms` set if its occurrence was due at another time."""
        due = run.due_unix_ms
        if not run.is_decisive or self._series.moved_to(due):
            return run
        occurrence_time = self._occurrence_time(due)
        was_due_at_other_time = due != occurrence_time <= self._series.now_unix_ms
        return replace(run, stands_for_unix_ms=occurrence_time) if was_due_at_other_time else run

    async def check(self, hole: IntervalRecord) -> Sequence[Compare]:
        """Check that a hole may be run, and return the conditions for that transaction.

        Raises:
            Refused: its occurrence has run, or will run, at another time.
        """
        await self._check_late_runs([hole])
        due = hole.due_unix_ms
        occurrence_time = self._occurrence_time(due)
        guards: Sequence[Compare] = ()
        # A failed run with another interval could be retried concurrently, and send the occurrence
        # a second time. The guards detect such a retry.
        if any(run.firing.due_unix_ms != due for run in self._series.runs_of(occurrence_time)):
            guards = (await read_status(self._job_space, self._series, occurrence_time)).guards
        why = await self._why_covered(due, occurrence_time)
        if why and self._decide(hole, occurrence_time) is RerunDecision.SENDS_TWICE:
            raise Refused(f"{why}, so nothing was started. {_AGAIN_HINT}")
        return guards

    async def for_backfill(
        self, records: Sequence[IntervalRecord]
    ) -> tuple[list[IntervalRecord], list[str]]:
        """Return the intervals that a backfill may run, and warnings.

        Raises:
            Refused: an interval is covered, and skipping it could lose data.
        """
        await self._check_late_runs([record for record in records if record.is_hole])
        runnable: list[IntervalRecord] = []
        warnings: list[str] = []
        conflicts: list[str] = []
        selected_times = {record.due_unix_ms for record in records}
        for record in records:
            due = record.due_unix_ms
            occurrence_time = self._occurrence_time(due) if record.is_hole else due
            covered_reason = await self._why_covered(due, occurrence_time) if record.is_hole else ""
            if occurrence_time != due and occurrence_time in selected_times:
                covered_reason = (
                    covered_reason
                    or f"{self._describe_occurrence(due)} is the same as "
                    f"{self._describe_occurrence(occurrence_time)}"
                )
            decision = (
                self._decide(record, occurrence_time) if covered_reason else RerunDecision.START
            )
            if decision is RerunDecision.START:
                runnable.append(record)
                selected_times.add(occurrence_time)
            elif decision is RerunDecision.REPLACED:
                warnings.append(f"{covered_reason}, so the backfill skips it. {_AGAIN_HINT}")
            else:
                conflicts.append(covered_reason)
        if conflicts:
            name = self._series.schedule.name
            can_skip = not (self._series.is_load or self._request.skip_replaced)
            raise Refused(
                f"the backfill could send an occurrence twice: {_join_reasons(conflicts)}. "
                f"Nothing was started. Run each such interval with `coord schedule run {name} "
                "--due TIME --again` (again=True), or skip it with `coord schedule mark-done`. "
                f"Then start the backfill again{_SKIP_HINT if can_skip else ''}"
            )
        return runnable, warnings

    async def _check_late_runs(self, holes: Sequence[IntervalRecord]) -> None:
        """Raise Refused if a late run that has read its interval has left one of the holes."""
        schedule = self._series.schedule
        late_times: dict[int, list[IntervalRecord]] = {}
        for hole in holes:
            fate, run = self._series.ledger.fate_of(hole.due_unix_ms)
            if run and fate is Fate.UNCOVERED:
                late_times.setdefault(run.firing.due_unix_ms, []).append(hole)
        keys = [
            self._job_space.places.run_read(schedule.name, due, "interval") for due in late_times
        ]
        reads = await read_keys(self._job_space.client, keys) if keys else []
        for (due, merged), read in zip(late_times.items(), reads, strict=True):
            if read:
                first, last = (hole.due.isoformat() for hole in (merged[0], merged[-1]))
                raise Refused(
                    f"the late run of {iso(due, schedule.rule.zone)} has read its interval, and "
                    "may have processed the earlier days, so nothing was started. If it has, use "
                    f"`coord schedule mark-done {schedule.name} --due {first} --to {last}`. "
                    "Otherwise confirm with --again (again=True), and in a backfill add --missing"
                )

    def _occurrence_time(self, due: int) -> int:
        """Return the current scheduled time of the occurrence that an interval belongs to."""
        if run := self._last_runs.get(due):
            return self._series.identities.of_run(run.firing.occurrence_unix_ms).due_unix_ms
        return due if self._series.ledger.is_forgotten(due) else scheduled_time(self._series, due)

    async def _why_covered(self, due: int, occurrence_time: int) -> str:
        """Return why filling a hole would repeat its occurrence, or ""."""
        series = self._series
        if occurrence_time != due and (
            series.moved_to(due)
            or (await read_status(self._job_space, series, occurrence_time)).state
            in ("upcoming", "waiting")
        ):
            new_time_text = iso(occurrence_time, series.schedule.rule.zone)
            return f"{self._describe_occurrence(due)} was moved to {new_time_text}"
        # If its own run came after a success, somebody has already asked for the repetition.
        own_run = self._last_runs.get(due)
        later_runs = [
            run
            for run in series.runs_of(occurrence_time)
            if not own_run or run.number > own_run.number
        ]
        for run in await read_runs(self._job_space, series.schedule, later_runs):
            if run.state not in FAILED:
                how = (
                    "manually"
                    if occurrence_time == due
                    else f"for {iso(run.due_unix_ms, run.zone)}"
                )
                return f"{self._describe_occurrence(due)} was run {how} as {run.id}"
        return ""

    def _decide(self, hole: IntervalRecord, occurrence_time: int) -> RerunDecision:
        """Decide whether the request runs, skips or is refused for a covered hole."""
        schedule = self._series.schedule
        facts = Facts(
            hole.state,
            elsewhere=self._how_covered(hole.due_unix_ms, occurrence_time),
            needs_every_interval=self._series.is_load,
            # A job that expires is a message. With `covers`, the manual run had the same period.
            has_own_work=schedule.runs_however_late
            and not (schedule.expires_ms or schedule.covers),
        )
        return decide(self._request, facts)

    def _how_covered(self, due: int, occurrence_time: int) -> Elsewhere:
        """Return why the occurrence of a covered hole runs at another time."""
        for edit in reversed(self._series.edits):
            if any(
                occurrence.was_unix_ms == due != occurrence.due_unix_ms
                for occurrence in edit.occurrences
            ):
                return "moved" if edit.what == "move" else "rule edited"
        is_manual = any(run.firing.is_for_now for run in self._series.runs_of(occurrence_time))
        return "run manually" if is_manual else "rule edited"

    def _describe_occurrence(self, due: int) -> str:
        return f"the occurrence of {iso(due, self._series.schedule.rule.zone)}"


def _join_reasons(reasons: Sequence[str]) -> str:
    more = f"; and {len(reasons) - _NAMED_MAX} more" if len(reasons) > _NAMED_MAX else ""
    return "; ".join(reasons[:_NAMED_MAX]) + more
