"""Sends, skips, moves or restores selected occurrences of many schedules.

A preview makes the same decisions as the action, and only omits the writes.

An occurrence is rejected in these cases:

- It has succeeded, or its run is no longer in the history, and the request lacks `again`.
- Its run has started, or a backfill will run it. One that waits for the previous run can only be
  skipped. A single push that was stopped halfway can be moved, and then goes to the rest.
- The schedule is paused, was edited since the preview, or has an earlier overdue occurrence.
- The schedule allows one run at a time, and has another.
- The schedule has another occurrence at the new time.
- It starts a pipeline, and would move to another day.
- The schedule has about 80 upcoming skips and moves.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from typing import Any, Literal, get_args

from attrs import evolve, field, frozen

from coord.errors import CoordError, MaybeDone, Misuse, Refused
from coord.protocol.requests import Compare
from coord.workers.errors import UnknownSchedule
from coord.workers.jobs.activity import AffectedRuns
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.run_info import local_time
from coord.workers.schedules.bulk_actions.action_plans import LOG_IN_ERRORS, Planned
from coord.workers.schedules.bulk_actions.actions import Actions
from coord.workers.schedules.checks import not_permitted
from coord.workers.schedules.edits.occurrence_edits import OccurrenceEditor
from coord.workers.schedules.edits.occurrence_status import (
    is_in_backfill,
    read_series,
    read_status,
)
from coord.workers.schedules.edits.repeated_sends import (
    UnknownRecipients,
    describe_next_send,
    due_of_single_push,
    find_halted_push,
)
from coord.workers.schedules.manual_runs import single_run
from coord.workers.schedules.manual_runs.lookup import known_schedule
from coord.workers.schedules.manual_runs.overdue import is_overdue
from coord.workers.schedules.manual_runs.run_arguments import Day, span
from coord.workers.schedules.manual_runs.single_run import RunOptions
from coord.workers.schedules.message import text_of
from coord.workers.schedules.occurrences.identities import id_text, parse_id
from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.pauses.gaps import without_stops
from coord.workers.schedules.pauses.stops import is_paused
from coord.workers.schedules.schedule import Occurrence, Overlap, Schedule
from coord.workers.schedules.scheduler.starting import ScheduleSnapshot, no_new_backfill, unchanged
from coord.workers.timetable.days import date_of
from coord.workers.timetable.times import count_due_times, is_due, parse_time
from coord.workers.timetable.zones import find_zone, zone_name

OccurrenceAction = Literal["send", "skip", "move", "restore"]
OCCURRENCES_MAX = 20_000


@frozen
class OccurrenceOutcome:
    """What an action does to one occurrence.

    Attributes:
        occurrence: its ID.
        name, title, text: the name, the title and the current message of its schedule.
        before_unix_ms: its scheduled time before the action; 0 if it was not found.
        after_unix_ms: when it runs after a move or a restore; otherwise 0.
        run: the ID of the job or pipeline that was started for it, if any.
        reason: why the action does not apply to it; "" if it does.
        needs_again: whether it would be sent with `again`.
        runs: what it starts: the name of the function, or "pipeline NAME".
    """

    occurrence: str
    name: str
    title: str = ""
    text: str = ""
    before_unix_ms: int = 0
    after_unix_ms: int = 0
    run: str = ""
    reason: str = ""
    needs_again: bool = False
    runs: str = ""


@frozen
class OccurrenceResult:
    """What an action on occurrences did, or would do.

    Attributes:
        done: the occurrences to which it applies.
        rejected: the others, each with its `reason`.
        warnings: messages to show to the user.
        action: the ID for `undo_action`; "" after a send or a preview, or if nothing changed.
        revision: after a preview, the value for `until_revision`; otherwise 0.
    """

    done: tuple[OccurrenceOutcome, ...]
    rejected: tuple[OccurrenceOutcome, ...]
    warnings: tuple[str, ...] = ()
    action: str = ""
    revision: int = field(default=0, eq=False)


@frozen
class OccurrenceRequest:
    """See `ScheduleStore.act_on_occurrences`."""

    action: OccurrenceAction
    to: Day | None
    zone: str
    again: bool
    dry_run: bool
    shift_from: Day | None = None
    until_revision: int | None = None

    def check(self, now_unix_ms: int) -> None:
        """Raise Misuse if the options are invalid or do not fit the action."""
        if self.action not in get_args(OccurrenceAction):
            raise Misuse(f"action {self.action!r:.100}: use send, skip, move or restore")
        if (self.to is None) == (self.action == "move"):
            raise Misuse("a move needs `to`, a day or a time, and no other action takes it")
        if self.again and self.action != "send":
            raise Misuse("`again` is only for the action send")
        if self.shift_from is not None and self.action != "move":
            raise Misuse("`shift_from` is only for the action move")
        find_zone(zone_name(self.zone or "UTC"))
        if self.to is not None:
            self.target(now_unix_ms, "UTC", now_unix_ms)

    def target(self, due_unix_ms: int, own_zone: str, now_unix_ms: int) -> int:
        """Return the time to which an occurrence moves; on another day, it keeps its local time."""
        zone = zone_name(self.zone or own_zone)
        to = str(self.to).strip()
        day = date_of(to[:10].lower() or "?", zone, now_unix_ms)
        old_day = local_time(due_unix_ms, zone).date()
        has_time = len(to) > len(day.isoformat())
        if self.shift_from is not None:
            first_day = date_of(str(self.shift_from)[:10].lower() or "?", zone, now_unix_ms)
            try:
                day += old_day - first_day
            except OverflowError:
                raise Misuse(f"shift_from {first_day} is too far from {day}") from None
            to = f"{day}{to[10:]}"
        if has_time:
            return span(to, zone)[0]
        day_shift = day - old_day
        local_due = local_time(due_unix_ms, own_zone)
        return parse_time(
            datetime.combine(local_due.date() + day_shift, local_due.time()).isoformat(), own_zone
        )


class OccurrenceWork:
    """Carries out one `OccurrenceRequest`, and collects the outcome for each occurrence.

    To "send" an occurrence is to start its run now. Within a schedule, an occurrence is known by
    its "identity", the time at which it was first scheduled.
    """

    def __init__(self, actions: Actions, request: OccurrenceRequest, ids: Iterable[str]) -> None:
        self._actions = evolve(actions, affected_runs=self._affected_runs)
        self._context = actions.context
        self._job_space = actions.context.job_space
        self._request = request
        self._warnings: list[str] = []
        self._own_revisions: dict[str, int] = {}  # of the edits that this request has made
        self._outcomes = defaultdict[str, dict[int, OccurrenceOutcome]](dict)
        request.check(self._job_space.timer.now_unix_ms())
        for count, (name, identity) in enumerate(map(parse_id, ids), 1):
            if count > OCCURRENCES_MAX:
                raise Misuse(f"one action takes at most {OCCURRENCES_MAX} occurrences")
            self._outcomes[name][identity] = OccurrenceOutcome(id_text(name, identity), name)

    async def run(self) -> OccurrenceResult:
        """Carry out the request, or only preview it if `dry_run` is set."""
        revision = (await self._context.client.txn()).revision if self._request.dry_run else 0
        denied = await self._context.denied([*self._outcomes])
        for name in denied:
            self._reject_all(name, not_permitted(name))
        names = [name for name in self._outcomes if name not in denied]
        action = ""
        if self._request.action == "send":
            await self._send_all(names)
        elif self._request.dry_run:
            for plan in await self._actions.plan(names, self._plan_edit):
                if plan.error:
                    self._reject_all(plan.name, plan.error)
                self._warnings += [f"{plan.name}: {warning}" for warning in plan.warnings]
        elif names:
            result = await self._actions.act(
                names, self._plan_edit, stop=False, key=None, request=()
            )
            action = result.id
            self._warnings += result.warnings
            for name, error in result.failed.items():
                self._reject_all(name, error)
        outcomes = [*by_identity.values() for by_identity in self._outcomes.values()]
        return OccurrenceResult(
            done=tuple(outcome for outcome in outcomes if not outcome.reason),
            rejected=tuple(outcome for outcome in outcomes if outcome.reason),
            warnings=tuple(self._warnings),
            action=action,
            revision=revision,
        )

    def _affected_runs(self, names: Iterable[str]) -> AffectedRuns | None:
        """Return the count and time range of these schedules' accepted occurrences, if any."""
        outcomes = (*self._outcomes[name].values() for name in names)
        times = [outcome.before_unix_ms for outcome in outcomes if not outcome.reason]
        return AffectedRuns(len(times), min(times), max(times)) if times else None

    async def _plan_edit(self, plan: Planned) -> Planned:
        """Decide the one edit that skips, moves or restores the occurrences of a schedule."""
        name = plan.name
        snapshot, series = await self._read_schedule(name)
        editor = OccurrenceEditor(series)
        # The edit must fail if a run or a backfill starts after this read. Otherwise an occurrence
        # could be moved after it has started, and run twice.
        guards: list[Compare] = [*unchanged(self._context.places, snapshot)]
        guards.append(no_new_backfill(self._context.places, snapshot))
        warnings: list[str] = []
        for identity in self._order_for_edit(series):
            with self._reject_on_error(name, identity):
                occurrence = self._find_occurrence(series, identity)
                if self._request.action == "skip":
                    editor.skip(occurrence)
                elif self._request.action == "restore":
                    self._update_outcome(name, identity, after_unix_ms=editor.restore(occurrence))
                else:
                    status = await read_status(self._job_space, series, occurrence.due_unix_ms)
                    is_single = bool(due_of_single_push(series.schedule))
                    is_halted = is_single and status.state == "stopped"
                    if not is_halted:
                        status.check_open()
                    if is_in_backfill(snapshot, occurrence.due_unix_ms):
                        raise Refused(
                            "a backfill will run this occurrence, so it cannot be moved; "
                            "cancel the backfill first"
                        )
                    zone = series.schedule.rule.zone
                    new_due = self._request.target(occurrence.due_unix_ms, zone, series.now_unix_ms)
                    # People stop a push by pausing it, and resume it when it has its new time.
                    editor.move(occurrence, new_due, into_pause=is_halted)
                    warnings += await self._check_rest(series, editor.schedule)
                    guards += status.guards
                    self._update_outcome(name, identity, after_unix_ms=new_due)
        plan = Planned(
            name, snapshot.schedule, editor.schedule, snapshot.revision, self._request.action
        )
        if all(outcome.reason for outcome in self._outcomes[name].values()):
            return evolve(plan, left="the action applies to none of its occurrences")
        return evolve(plan, guards=tuple(guards), warnings=tuple(warnings))

    async def _check_rest(self, series: Series, moved: Schedule) -> Sequence[str]:
        """Return the warnings for moving a partly sent push, or raise Refused as the edit would."""
        if not await find_halted_push(self._job_space, series, moved):
            return ()
        try:
            effect = await self._context.reschedule(series.schedule, moved)
        except UnknownRecipients as error:
            remedy = "Continue its run, or edit its time and choose to send it to everybody again"
            raise Refused(f"{error.reason}. {remedy}") from None
        if is_paused(moved, due_of_single_push(moved)):
            return (*effect.warnings, "it stays paused until it is resumed")
        return effect.warnings

    def _order_for_edit(self, series: Series) -> list[int]:
        """Return the selected occurrences of a schedule in the order in which to change them."""
        identities = list(self._outcomes[series.schedule.name])
        if self._request.action == "skip":
            identities.sort(key=series.identities.due_of)
        elif self._request.shift_from is not None:
            # An occurrence must leave its time before the next one can take it.
            now_unix_ms = series.now_unix_ms
            shifted_now = self._request.target(now_unix_ms, series.schedule.rule.zone, now_unix_ms)
            identities.sort(key=series.identities.due_of, reverse=shifted_now > now_unix_ms)
        return identities

    async def _send_all(self, names: list[str]) -> None:
        """Start the selected occurrences of these schedules, and record it in the activity log."""

        async def send_for_schedule(name: str) -> bool:
            has_sent = False
            for identity in sorted(self._outcomes[name]):
                with self._reject_on_error(name, identity):
                    await self._send(name, identity, has_sent=has_sent)
                    has_sent = True
            return has_sent

        results = await with_each(names, send_for_schedule)
        sent_names = [name for name, has_sent in zip(names, results, strict=True) if has_sent]
        if sent_names and not self._request.dry_run:
            author = self._actions.author
            await self._actions.activity.record_many(
                "send",
                "schedule",
                sent_names,
                author.why,
                author.by,
                runs=self._affected_runs(sent_names),
            )

    async def _send(self, name: str, identity: int, *, has_sent: bool) -> None:
        """Start the run of one occurrence now, or only validate it in a preview.

        `has_sent` tells whether this request has already sent another occurrence of the schedule.

        Raises:
            Refused: the occurrence cannot be sent; the message says why.
        """
        snapshot, series = await self._read_schedule(name)
        occurrence = self._find_occurrence(series, identity)
        due = occurrence.due_unix_ms
        if is_paused(snapshot.schedule, series.now_unix_ms):
            raise Refused("its schedule is paused; resume the schedule first")
        status = await read_status(self._job_space, series, due)
        again = self._request.again and status.may_have_succeeded
        self._update_outcome(name, identity, needs_again=status.may_have_succeeded and not again)
        is_late = is_overdue(series, due)
        if not is_late:
            status.check_open(again=again)
        if (has_sent or snapshot.active_run) and snapshot.schedule.overlap is not Overlap.ALLOW:
            raise Refused("its schedule allows one run at a time; send it after the other run")
        if status.state == "upcoming":
            due = await self._bring_forward(snapshot, series, occurrence)
        warnings: list[str] = []
        if status.state == "upcoming" and self._request.dry_run and series.state._next_send:
            warnings += await describe_next_send(self._job_space, series.schedule)
        if not self._request.dry_run:
            # The run must start from the version that `_read_schedule` has checked.
            revision = self._own_revisions.get(name, snapshot.revision)
            run = await single_run.run(
                self._context,
                name,
                warnings.append,
                occurrence_unix_ms=due,
                again=again,
                revision=None if self._request.until_revision is None else revision,
            )
            self._update_outcome(name, identity, run=str(run))
        elif status.state != "upcoming" and not (is_late and has_sent):  # see `take_over`
            options = RunOptions(occurrence_unix_ms=due, again=again)
            _, *warnings = await single_run.plan_run(self._context, name, options)
        self._warnings += [f"{name}: {warning}" for warning in warnings]

    async def _bring_forward(
        self, snapshot: ScheduleSnapshot, series: Series, occurrence: Occurrence
    ) -> int:
        """Move an occurrence to the present, and return that time.

        If the process dies before it starts the run, the list shows the occurrence as missed.
        """
        rule = snapshot.schedule.rule
        due = series.now_unix_ms
        if count_due_times(rule, series.state.settled_unix_ms, due):
            raise Refused("an earlier occurrence of its schedule is still waiting for a worker")
        # Two occurrences cannot share a time, so find the latest unused millisecond.
        while series.exists(due) or series.runs_of(due) or is_due(without_stops(rule), due):
            due -= 1
        editor = OccurrenceEditor(series)
        editor.place(occurrence, due)
        if not self._request.dry_run:
            guards = tuple(unchanged(self._context.places, snapshot))
            author = evolve(self._actions.author, what="move", guards=guards)
            self._own_revisions[snapshot.schedule.name] = await self._context.put(
                snapshot.schedule.name, author, editor.schedule, snapshot.revision
            )
        return due

    async def _read_schedule(self, name: str) -> tuple[ScheduleSnapshot, Series]:
        """Read a schedule and its occurrences; raise Refused if it is gone or has changed."""
        try:
            snapshot = await known_schedule(self._context, name)
        except UnknownSchedule:
            raise Refused("its schedule was removed, or never existed") from None
        until_revision = self._request.until_revision
        if until_revision is not None and snapshot.revision > self._own_revisions.get(
            name, until_revision
        ):
            raise Refused("its schedule has changed since the preview; check it and try again")
        return snapshot, await read_series(
            self._job_space, snapshot.schedule, snapshot.state, all_runs=True
        )

    def _find_occurrence(self, series: Series, identity: int) -> Occurrence:
        """Return the occurrence with an identity and reset its outcome, or raise Refused."""
        schedule = series.schedule
        due = series.identities.due_of(identity)
        occurrence = series.at(due)
        if occurrence.id != identity or not series.exists(due):
            raise Refused("its schedule has no such occurrence; load the list again")
        self._outcomes[schedule.name][identity] = OccurrenceOutcome(
            id_text(schedule.name, identity),
            schedule.name,
            schedule.title,
            text_of(schedule),
            due,
            runs=schedule.runs,
        )
        return occurrence

    @contextmanager
    def _reject_on_error(self, name: str, identity: int) -> Iterator[None]:
        """Record an error as one occurrence's rejection, so that the others can continue."""
        try:
            yield
        except CoordError as error:
            if error.code in LOG_IN_ERRORS:
                raise
            self._update_outcome(name, identity, reason=_describe_error(error))

    def _reject_all(self, name: str, error: CoordError) -> None:
        for identity in self._outcomes[name]:
            self._update_outcome(name, identity, reason=_describe_error(error), after_unix_ms=0)

    def _update_outcome(self, name: str, identity: int, **fields: Any) -> None:
        self._outcomes[name][identity] = evolve(self._outcomes[name][identity], **fields)


def _describe_error(error: CoordError) -> str:
    if isinstance(error, MaybeDone):
        return f"it may or may not have been done, so check the list: {error}"
    return str(error)
