"""Builds and commits the edits of a schedule, with their checks and warnings.

An edit writes the schedule, its state and an entry in the history in one transaction.

Skipped and missed scheduled times emit the event `schedule.skipped`, also if an edit or a removal
drops them. An editor whose role is restricted to some schedules cannot write events, and gets a
warning instead.

A new rule applies from the time of the edit, by the editor's clock. Earlier scheduled times that
have not started yet, because of jitter or a missing steward, are counted as missed. Changing other
settings, or only future days of the calendar, does not affect those times.
"""

import logging
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial
from itertools import starmap

import msgspec
from attrs import evolve, field, frozen

from coord.client import ops
from coord.errors import ERROR_TEXT, ErrorCode, Misuse, Refused, Unavailable, error_from
from coord.process.user import this_person
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, SortOrder, TxnOp
from coord.recipes.errors import Contended
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.timer import Timer
from coord.workers.codecs.chain import Codecs
from coord.workers.errors import ScheduleChanged, UnknownSchedule
from coord.workers.jobs.activity import is_person
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.fields.unknown_fields import check_known
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.jobs.interfaces import JobClient, user_of
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.jobs.lifecycle.events import LifecycleEvent, emit
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.pipelines.gating.run_gates import build_counting_ops
from coord.workers.pipelines.start import check_gates
from coord.workers.schedules.checks import as_editor, check_schedule, decode_schedule
from coord.workers.schedules.edits.coverage_checks import (
    check_item_periods,
    check_upstream_coverage,
    coverage_warnings,
)
from coord.workers.schedules.edits.history import (
    paused_since,
    pauses_in_force,
    read_history,
    read_last_edits,
)
from coord.workers.schedules.edits.long_waits import find_long_wait_warnings
from coord.workers.schedules.edits.occurrence_status import read_series
from coord.workers.schedules.edits.repeated_sends import (
    decide_next_send,
    describe_repeat,
    describe_rest,
    due_of_single_push,
    find_halted_push,
    find_repeated_runs,
    is_same_push,
)
from coord.workers.schedules.edits.send_once import sends_once_by_default
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.occurrences.rescheduling import Rescheduled, changes_times, reschedule
from coord.workers.schedules.pauses.gaps import gaps_of
from coord.workers.schedules.schedule import (
    Edit,
    NextSend,
    Occurrence,
    Once,
    Schedule,
    ScheduleState,
    SheetLayout,
    encode,
)
from coord.workers.schedules.scheduler.ledger_rows import record_edit
from coord.workers.schedules.scheduler.misses import build_moved_miss_ops
from coord.workers.schedules.scheduler.pending_intervals import is_waiting
from coord.workers.schedules.scheduler.plan import after_edit, is_settled_ahead
from coord.workers.schedules.scheduler.starting import edit_skip_event
from coord.workers.schedules.scheduler.stored_form import decode_state, encode_state
from coord.workers.schedules.scheduler.unfinished_runs import read_active_runs, read_unfinished_runs
from coord.workers.timetable.times import dues, next_due, with_gaps

Change = Callable[[Schedule | None], Schedule | None]
"""Returns the new schedule for the current one; None stands for no schedule."""

_COUNTED_LATE = (
    "no worker is running, and this role may not start counting the jobs that a stage waits for; "
    "jobs that finish while the first worker starts count only if their results are kept"
)
_LEFT_RUN = (
    "a run has not ended, and continues although this edit removes its due time; "
    "end it with `coord schedule stop-runs`, or cancel it in the console"
)

_SEND_AGAIN = "choose to send it to everybody again with --send-again (next_period=False)"

OLD_RUNS = "an unfinished run keeps its old arguments unless you stop its runs"

log = logging.getLogger("coord.workers")


class NeverDue(Misuse):
    """The new rule of a schedule has no scheduled time in the future."""


@frozen
class EditAuthor:
    """The kind, author and reason of an edit, and its other fields as in `Edit`.

    If there is neither author nor user, the edit is signed with the process's user and machine.
    `next_period` is as for `ScheduleStore.edit`, and `sends_again` tells whether the editor chose
    to send a partly sent push to everybody. With `changes_recipients`, the edit changes only that
    choice. `guards` are the conditions under which the edit was decided; if one fails, the edit
    raises ScheduleChanged.
    """

    what: str
    by: str = ""
    why: str = ""
    restores: int | None = None
    user: str = ""
    until_unix_ms: int = 0
    withdraws: tuple[int, ...] = ()
    imported: Schedule | None = None
    is_declared: bool = False
    rolls_back: str = ""
    next_period: bool | None = False
    sends_again: bool = False
    changes_recipients: bool = False
    is_person: bool = False  # set by `with_user`
    guards: tuple[Compare, ...] = ()
    source: str | None = None
    layout: SheetLayout | None = None
    row_key: str = ""


@frozen
class EditContext:
    """The job space and the optional application codecs that edits need.

    If `action` is set, the edits are part of the bulk action with that ID.
    """

    job_space: JobSpace
    codecs: Codecs | None = None
    action: str = ""
    places: SchedulePlaces = field(init=False)

    @places.default
    def _schedule_places(self) -> SchedulePlaces:
        return SchedulePlaces(self.job_space.places)

    @property
    def client(self) -> JobClient:
        """The client of the job space."""
        return self.job_space.client

    @property
    def timer(self) -> Timer:
        """The clock for the times of edits."""
        return self.job_space.timer

    def through(self, client: JobClient) -> EditContext:
        """Return this context for a wrapper of its client."""
        return evolve(self, job_space=self.job_space.through(client))

    async def edit(
        self, name: str, signed: EditAuthor, change: Change, revision: int | None = None
    ) -> int:
        """Apply `change` to the stored schedule, and retry after a concurrent change.

        Args:
            name: the name of the schedule.
            signed: the kind, author and reason, for the history.
            change: returns the new schedule; may be called more than once. Its exceptions are
                raised here.
            revision: the expected revision of the schedule (0: there is none); None for any.

        Returns:
            The revision of the schedule afterwards, which is the old one if nothing changes.

        Raises:
            ScheduleChanged: the schedule has another revision.
        """
        check_name("schedule", name)
        reads = [ops.get(self.places.spec(name)), ops.get(self.places.state(name))]
        signed = await self.with_user(signed)
        for _ in range(TRIES_MAX):
            spec, state = map(only, (await self.client.txn(success=reads)).replies)
            current_revision = spec.mod_revision if spec else 0
            if revision is not None and current_revision != revision:
                raise ScheduleChanged(name, current_revision)
            old = decode_schedule(spec.value) if spec else None
            new = change(old)
            is_same = new is old or bool(new and old and new.says_the_same(old))
            if is_same and not (old and await self._must_record_no_op(name, signed)):
                return current_revision
            edit_txn = await self._build_edit_txn(
                name, signed, (spec, state), old, old if is_same else new
            )
            if self.action:
                edit_txn = await self._bind_to_action(edit_txn, spec, old)
            with as_editor(name):
                reply = await self.client.txn((*edit_txn.compare, *signed.guards), edit_txn.ops)
            if reply.succeeded:
                return reply.revision
            # The caller decided under these guards, so it has to decide again.
            if signed.guards:
                raise ScheduleChanged(name, current_revision)
        raise Contended

    async def put(
        self, name: str, author: EditAuthor, new: Schedule | None, revision: int | None
    ) -> int:
        """Store `new` as the schedule, or remove the schedule if `new` is None; see `edit`."""
        if new is not None and new.name != name:
            raise error_from(ErrorCode.INVALID_OPTION, f"schedule {name!r} cannot be renamed")
        return await self.edit(name, author, lambda _: new, revision)

    async def read(self, name: str) -> tuple[Schedule | None, int]:
        """Return a schedule and its revision; None and 0 if there is none."""
        spec = only(await self.client.get(self.places.spec(check_name("schedule", name))))
        return (decode_schedule(spec.value), spec.mod_revision) if spec else (None, 0)

    async def prepare(
        self, name: str, author: EditAuthor, old: Schedule | None, new: Schedule | None
    ) -> PendingTxn:
        """Return the transaction of an edit; the caller must require that `old` is still stored."""
        reads = [ops.get(self.places.spec(name)), ops.get(self.places.state(name))]
        spec, state = map(only, (await self.client.txn(success=reads)).replies)
        return await self._build_edit_txn(
            name, await self.with_user(author), (spec, state), old, new
        )

    async def check_storable(
        self,
        old: Schedule | None,
        new: Schedule,
        warn: Callable[[str], object] | None = None,
        declared: Collection[Schedule] = (),
    ) -> None:
        """Check a valid schedule against the clock and the cluster; `warn` replaces the log.

        The schedules in `declared` count as existing, because they are stored with it.

        Raises:
            Misuse: its rule is new and never due, or `covers` contradicts an upstream schedule
                or an `item_key`.
            Refused: it is above the format level of the space.
        """
        if _has_new_times(old, new):
            self.check_ever_due(_without_gaps(new, keeps_pause=old is not None))
        await FormatLevel(self.client, self.places.space).check(new)
        if new.pipeline is not None:
            by_name = {schedule.name: schedule for schedule in declared}
            check_item_periods(old, new, self.timer.now_unix_ms())
            await check_upstream_coverage(self.job_space, old, new, by_name)
            names = {new.name, *by_name}
            await check_gates(self.client, self.places.space, new.pipeline, names)
        report_warnings(new.name, await self.warnings(old, new), warn)

    async def warnings(self, old: Schedule | None, new: Schedule) -> list[str]:
        """Return warnings about effects of an edit that its author probably does not intend."""
        warnings = [_COUNTED_LATE] if await self._is_counted_late(old, new) else []
        if old is None or (old.rule, old.pipeline) != (new.rule, new.pipeline):
            warnings += await find_long_wait_warnings(
                self.client, self.places.space, new, self.timer.now_unix_ms()
            )
        rescheduled = (await self.reschedule(old, new)).schedule if old and new.covers else new
        warnings += coverage_warnings(old, rescheduled, self.timer.now_unix_ms())
        if old is None:
            return warnings
        if not old.starts_the_same(new) and (
            runs := await read_active_runs(self.job_space, old.name)
        ):
            waiting = sum(run.progress.waiting for run in runs if run.progress)
            warnings.append(
                f"{waiting:,} spawned jobs still wait, and {OLD_RUNS}" if waiting else OLD_RUNS
            )
        elif await self._orphans_unfinished_run(old, new):
            warnings.append(_LEFT_RUN)
        return warnings

    async def reschedule(
        self,
        old: Schedule | None,
        new: Schedule,
        *,
        next_period: bool | None = None,
    ) -> Rescheduled:
        """Return a valid schedule as an edit would store it, and the effect on its occurrences.

        Raises:
            Refused: a partly sent push gets a new time, and cannot be sent only to the rest.
        """
        return await self._reschedule(old, new, None, next_period, sends_again=next_period is False)

    async def choose_recipients(
        self, schedule: Schedule, *, again: bool, state: ScheduleState | None = None
    ) -> Rescheduled:
        """Return the effect of choosing everybody, or the rest, for a push that has its new time.

        Its `next_send` is None if there is no such push, or if that is the choice already.

        Raises:
            Refused: the push cannot be sent only to the rest.
        """
        if not (due := due_of_single_push(schedule)):
            return Rescheduled(schedule)
        job_space = self.job_space
        series = await read_series(job_space, schedule, state)
        pending = series.state._next_send_for(due)
        if pending is None or due <= series.now_unix_ms or (pending.to == "everybody") == again:
            return Rescheduled(schedule)
        next_send = await decide_next_send(job_space, series, schedule, again=again)
        if not again and (push := await find_halted_push(job_space, series, schedule)):
            warnings = [await describe_rest(job_space, schedule.name, push, _SEND_AGAIN)]
        else:
            upcoming = series.identities.latest.values()
            runs = await find_repeated_runs(job_space, series, schedule, upcoming)
            warnings = [*starmap(describe_repeat, runs)]
        return Rescheduled(schedule, warnings=tuple(warnings), next_send=next_send)

    async def _reschedule(
        self,
        old: Schedule | None,
        new: Schedule,
        state: ScheduleState | None,
        next_period: bool | None,
        *,
        sends_again: bool,
    ) -> Rescheduled:
        # Only `next_period=True` revokes an earlier choice to send the push to everybody.
        again = True if sends_again else False if next_period else None
        may_send_once = not isinstance(new.rule, Once) if next_period is None else next_period
        if old is None and (may_send_once or gaps_of(new.rule)):  # it may be re-created
            edits = await read_last_edits(self.client, self.places, new.name, 2)
            old = edits[0].schedule if edits else None
        if old is None:
            return Rescheduled(new)
        if next_period is None and not sends_once_by_default(old, new):
            next_period = False
        loses_gaps = not {*gaps_of(old.rule)} <= {*gaps_of(new.rule)}
        if not (changes_times(old.rule, new.rule) or (loses_gaps and next_period is not False)):
            return Rescheduled(new)
        job_space = self.job_space
        series = await read_series(job_space, old, state)
        # The rest of a halted push has not had its run, so it gets one even on the same day.
        push = await find_halted_push(job_space, series, new)
        effect = reschedule(series, new, next_period=False if push else next_period)
        due = due_of_single_push(effect.schedule)
        if due > series.now_unix_ms or not series.runs_of(due):
            next_send = await decide_next_send(job_space, series, effect.schedule, again=again)
            effect = evolve(effect, next_send=next_send)
        if push and effect.next_send and effect.next_send.to == "rest":
            await job_space.levels.require(NextSend.since, "sending a push only to the rest")
            rest = await describe_rest(job_space, new.name, push, _SEND_AGAIN)
            if due > series.now_unix_ms:  # it replaces the warning that the push runs again
                return evolve(effect, warnings=(rest,))
            return evolve(effect, warnings=(*effect.warnings, rest))
        runs = await find_repeated_runs(job_space, series, effect.schedule, effect.records)
        return evolve(effect, warnings=(*effect.warnings, *starmap(describe_repeat, runs)))

    async def denied(self, names: Sequence[str]) -> set[str]:
        """Return the names of the schedules that a role limited to some schedules may not edit.

        The result is empty for a read-only role.
        """

        async def is_allowed(name: str) -> bool:
            return await self._is_permitted(name, [ops.delete(self.places.spec(name))])

        if not names or await is_allowed(""):
            return set()
        if not await self._is_permitted("", [ops.put(self.places.space.activity, sequence=True)]):
            return set()
        allowed = await with_each(names, is_allowed)
        return {name for name, is_own in zip(names, allowed, strict=True) if not is_own}

    def check_ever_due(self, schedule: Schedule) -> None:
        """Raise Misuse unless the schedule's rule has a scheduled time in the future."""
        _check_due_after(schedule, self.timer.now_unix_ms())

    async def with_user(self, author: EditAuthor) -> EditAuthor:
        """Return the author with the logged-in user, or else the user of this process."""
        user = await user_of(self.client)
        by = author.by or ("" if user else this_person())
        return evolve(author, user=user, by=by, is_person=is_person(author.by))

    async def _orphans_unfinished_run(self, old: Schedule, new: Schedule) -> bool:
        """Tell whether an edit excludes an unfinished run's day, or changes its one-time date."""
        old_rule = with_gaps(old.rule, ())
        new_rule = with_gaps(new.rule, ())
        if not isinstance(old_rule, Once):
            new_rule = msgspec.structs.replace(old_rule, calendar=new_rule.calendar)
        runs = await read_unfinished_runs(self.job_space, old.name) if new_rule != old_rule else []
        times = (run.due_unix_ms for run in runs)
        return any(
            next_due(old_rule, due - 1) == due != next_due(new_rule, due - 1) for due in times
        )

    async def _must_record_no_op(self, name: str, author: EditAuthor) -> bool:
        """Tell whether an edit that changes nothing must still be recorded in the history.

        A repeated pause or skip records that a second party wants it. Otherwise an undo or a
        release would end a stop that somebody else has also requested. An import likewise records
        its row, and a new choice of recipients is stored.
        """
        if author.what not in ("pause", "skip"):
            return bool(author.withdraws or author.source is not None or author.changes_recipients)
        history = await read_history(self.client, self.places, name)
        pauses = pauses_in_force(history, self.timer.now_unix_ms())
        if author.what == "pause" and any(pause.is_declared for pause in pauses):
            return True
        return bool(self.action) or any(version.edit.action for version in history)

    async def _bind_to_action(
        self, move: PendingTxn, spec: KeyValue | None, old: Schedule | None
    ) -> PendingTxn:
        """Return an edit's transaction, made conditional on its bulk action being alive.

        The condition keeps a stalled process from writing after the action was rolled back.

        Raises:
            Unavailable: the lease of the action has already expired.
        """
        alive_key = self.places.live_action(self.action)
        steps = move.ops
        history = self.places.history(old.name if old else "")
        read_last_edit = ops.get(
            history, prefix=True, limit=1, keys_only=True, sort_order=SortOrder.DESCEND
        )
        alive_kv, last_edit_kv = map(
            only, (await self.client.txn(success=[ops.get(alive_key), read_last_edit])).replies
        )
        if alive_kv is None:
            raise Unavailable("the action stalled for too long, and was aborted")
        if (
            spec
            and old
            and (last_edit_kv is None or last_edit_kv.mod_revision != spec.mod_revision)
        ):
            # The schedule was written directly as a key. Record that version for an undo.
            baseline = Edit("set", old, at_unix_ms=self.timer.now_unix_ms())
            steps = (ops.put(history, encode(baseline), sequence=True), *steps)
        return PendingTxn((*move.compare, ops.exists(alive_key)), steps)

    async def _build_edit_txn(
        self,
        name: str,
        author: EditAuthor,
        stored_kvs: tuple[KeyValue | None, KeyValue | None],
        old: Schedule | None,
        new: Schedule | None,
    ) -> PendingTxn:
        """Build the transaction that writes an edit: schedule, state and history entry.

        `stored_kvs` has the definition and the state as they were read. The transaction fails if
        either has changed since.
        """
        places = self.places
        now = self.timer.now_unix_ms()
        spec, state_kv = stored_kvs
        # Work out the schedule and the state after the edit, and validate them.
        old_state = decode_state(state_kv.value, old.rule if old else None) if state_kv else None
        occurrences: tuple[Occurrence, ...] = ()
        next_send = old_state._next_send if old_state else None
        if new is not None and old_state is not None:
            # Reschedule with the guarded state, because a run may have started since the preview.
            again = author.sends_again
            effect = await (
                self.choose_recipients(new, again=again, state=old_state)
                if author.changes_recipients
                else self._reschedule(old, new, old_state, author.next_period, sends_again=again)
            )
            new = effect.schedule
            next_send = await self._select_next_send(old, effect, next_send)
            occurrences = effect.records
        if new is not None and new is not old:
            new = msgspec.structs.replace(
                new,
                note=author.why,
                edited_by=author.by,
                edited_unix_ms=now,
                edited_user=author.user,
            )
            check_schedule(new)
        if new is not None and spec:
            check_known(spec.value, Schedule, f"schedule {name!r}")
        state = after_edit(old, old_state, new, now, occurrences)
        state = msgspec.structs.replace(
            state,
            _next_send=next_send,
            _is_removed_by_person=new is None and author.is_person and not author.is_declared,
        )
        miss_ops = list[TxnOp]()
        if old and old_state:
            state, miss_ops = await self._record_dropped_times(old, new, old_state, state)
        if author.what == "skip" and old and new and old_state:
            _check_skip_in_time(old, new, (old_state, state))
        if new is not None:
            _check_still_due(author.what, old, new, (old_state, state), now)
        # Build the history entry. It stores an imported row only if that differs from the result.
        is_as_imported = new and author.imported and new.says_the_same(author.imported)
        edit = Edit(
            what=author.what,
            schedule=new,
            by=author.by,
            why=author.why,
            at_unix_ms=now,
            restores=author.restores,
            user=author.user,
            action=self.action,
            until_unix_ms=author.until_unix_ms,
            withdraws=author.withdraws,
            rolls_back=author.rolls_back,
            source=author.source,
            layout=author.layout,
            row_key=author.row_key,
            is_import=author.imported is not None,
            imported=None if is_as_imported else author.imported,
            is_declared=author.is_declared if author.what == "set" and new and new.paused else None,
            occurrences=occurrences,
        )
        steps: list[TxnOp] = [
            ops.put(places.history(name), encode(edit), sequence=True),
            ops.put(places.state(name), encode_state(state)),
        ]
        # Report the scheduled times that the edit drops, as far as the role may write that.
        if old and old_state and (event := edit_skip_event(old, old_state, state, now)):
            steps += await self._build_event_ops(event)
        steps += miss_ops
        for step in build_moved_miss_ops(
            places, name, occurrences, now, adds_misses=bool(miss_ops)
        ):
            if await self._is_permitted(name, [step]):
                steps.append(step)
        if new is None:
            steps += [ops.delete(places.spec(name)), ops.delete(places.backfill(name))]
        else:
            steps.append(ops.put(places.spec(name), encode(new)))
            # The steward starts counting too, but jobs could end and be deleted before it does.
            if (counting_ops := self._build_counting_ops(old, new)) and await self._is_permitted(
                name, counting_ops
            ):
                steps += counting_ops
        return PendingTxn(
            (
                ops.modified(places.spec(name), "==", spec.mod_revision if spec else 0),
                # Otherwise the edit could overwrite the state of a run that has just started, and
                # that run would start again.
                ops.modified(places.state(name), "==", state_kv.mod_revision if state_kv else 0),
            ),
            tuple(steps),
        )

    async def _select_next_send(
        self, old: Schedule | None, effect: Rescheduled, pending: NextSend | None
    ) -> NextSend | None:
        """Return the record that the state has after an edit; `pending` is its present one."""
        new = effect.schedule
        if next_send := effect.next_send:
            # Below its level, "rest" was refused, and the previous release sends to everybody.
            levels = self.job_space.levels
            is_storable = next_send.to == "rest" or await levels.is_reached(NextSend.since)
            return next_send if is_storable else None
        is_unchanged = pending and pending.due_unix_ms == due_of_single_push(new)
        return pending if is_unchanged and is_same_push(old or new, new) else None

    async def _build_event_ops(self, event: LifecycleEvent) -> list[TxnOp]:
        """Return the operation that logs an event; none if the role does not allow it."""
        steps: list[TxnOp] = [emit(self.places.space, event)]
        if await self._is_permitted(event.name, steps):
            return steps
        log.warning("%s; no event could be recorded", event)
        return []

    async def _record_dropped_times(
        self, old: Schedule, new: Schedule | None, before: ScheduleState, after: ScheduleState
    ) -> tuple[ScheduleState, list[TxnOp]]:
        """Return the result of `record_edit`, without operations that the role does not allow."""
        paused_unix_ms = 0
        # Times stay undecided through a pause with `queue_all`, which a later edit may have ended.
        earlier_times = dues(
            old.rule, before.settled_unix_ms, min(old.edited_unix_ms, after.settled_unix_ms)
        )
        if old.paused and not old.runs_paused_times and any(earlier_times):
            paused_unix_ms = paused_since(await read_history(self.client, self.places, old.name))
        state, steps = record_edit(self.places, old, new, before, after, paused_unix_ms)
        if not steps or await self._is_permitted(old.name, steps):
            return state, steps
        text = "its missed runs could not be recorded; run `coord role renew` as root"
        log.warning("schedule %s: %s", old.name, text)
        return state, []

    def _build_counting_ops(self, old: Schedule | None, new: Schedule) -> list[TxnOp]:
        """Return the operations that begin to count what the stages of a new pipeline wait for."""
        if new.pipeline is None or (old and old.pipeline == new.pipeline):
            return []
        return build_counting_ops(self.places.space, new.pipeline)

    async def _is_counted_late(self, old: Schedule | None, new: Schedule) -> bool:
        """Tell whether neither this role nor a running steward can start counting awaited jobs."""
        if not (steps := self._build_counting_ops(old, new)) or await self._is_permitted(
            new.name, steps
        ):
            return False
        with if_permitted():
            stewards = self.places.space.steward
            return not (await self.client.get(stewards, prefix=True, count_only=True)).count
        return True

    async def _is_permitted(self, name: str, steps: list[TxnOp]) -> bool:
        """Tell whether the role may perform some operations, without performing them.

        A forbidden operation would make the whole edit fail, so optional ones are tested first.
        """
        with if_permitted():
            always_false = ops.modified(self.places.spec(name), "<", 0)
            await self.client.txn([always_false], steps)
            return True
        return False


def report_warnings(
    name: str, warnings: Iterable[str], warn: Callable[[str], object] | None
) -> None:
    """Pass the warnings about a schedule to `warn`, or else log them."""
    for warning in warnings:
        (warn or partial(log.warning, "schedule %s: %s", name))(warning)


def _has_new_times(old: Schedule | None, new: Schedule) -> bool:
    """Tell whether an edit changes more of a rule than its calendar, which may end a schedule."""
    return old is None or msgspec.structs.replace(old.rule, calendar=new.rule.calendar) != new.rule


def _check_still_due(
    edit_kind: str,
    old: Schedule | None,
    new: Schedule,
    states: tuple[ScheduleState | None, ScheduleState],
    now_unix_ms: int,
) -> None:
    """Raise NeverDue if a new rule has no future time; only warn for a resume or an undo.

    The last scheduled time may have passed since the rule was checked, or by the steward's clock.
    `states` has the state before and after the edit.
    """
    old_state, state = states
    since = now_unix_ms if is_settled_ahead(state, now_unix_ms) else state.settled_unix_ms
    if edit_kind == "set" and _has_new_times(old, new):
        _check_due_after(_without_gaps(new, keeps_pause=old is not None), since)
    elif edit_kind in ("resume", "undo") and not state.owed and next_due(new.rule, since) is None:
        # A one-time schedule that ran long ago loses nothing, and needs no warning.
        was_over = (
            old_state and next_due(with_gaps(new.rule, ()), old_state.settled_unix_ms) is None
        )
        if not was_over or (old and _has_new_times(old, new)):
            log.warning("schedule %s: its rule has no future due times", new.name)


def _without_gaps(schedule: Schedule, *, keeps_pause: bool) -> Schedule:
    """Return the schedule without skips and moves to earlier times, for `check_ever_due`.

    A new rule is valid even if all its times are skipped. Pauses stay if `keeps_pause` is set.
    """
    pauses = [gap for gap in gaps_of(schedule.rule) if keeps_pause and gap.kind == "pause"]
    # A one-time schedule that was postponed is still due after its own time has passed.
    postponements = [gap for gap in gaps_of(schedule.rule) if gap.to_unix_ms > gap.first_unix_ms]
    rule = with_gaps(schedule.rule, [*pauses, *postponements])
    return msgspec.structs.replace(schedule, rule=rule)


def _check_due_after(schedule: Schedule, unix_ms: int) -> None:
    if next_due(schedule.rule, unix_ms) is None:
        detail = f"schedule {schedule.name!r}: its rule has no future due times"
        raise NeverDue(f"{ERROR_TEXT[ErrorCode.INVALID_OPTION]}: {detail}")


def _check_skip_in_time(
    old: Schedule, new: Schedule, states: tuple[ScheduleState, ScheduleState]
) -> None:
    """Raise Refused if a newly skipped time is already decided, and does not wait for its run."""
    old_state, state = states
    for gap in {*gaps_of(new.rule)} - {*gaps_of(old.rule)}:
        due = next_due(old.rule, gap.first_unix_ms - 1)
        if (
            due
            and gap.covers(due)
            and due <= state.settled_unix_ms
            and not is_waiting(old_state, due)
        ):
            raise Refused(f"schedule {old.name} has just become due; nothing was skipped")


def there(schedule: Schedule | None, name: str) -> Schedule:
    """Return `schedule`, or raise UnknownSchedule for `name` if it is None."""
    if schedule is None:
        raise UnknownSchedule(name)
    return schedule
