"""What people do to schedules: edits with their history, and undoing them.

An edit writes the schedule, its state and an entry in the history in one transaction. The edits of
a schedule are numbered from 1.
"""

import logging
from collections.abc import Callable, Sequence
from functools import partial

import msgspec
from attrs import evolve, frozen

from coord.client import ops
from coord.errors import ErrorCode, Refused, error_from
from coord.process.user import this_person
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.errors import Contended
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.timer import Timer
from coord.workers.codecs.chain import Codecs
from coord.workers.errors import (
    NothingToUndo,
    ScheduleChanged,
    UnknownSchedule,
)
from coord.workers.interfaces import user_of
from coord.workers.jobs.events import LifecycleEvent, emit
from coord.workers.jobs.format_level import FormatLevel
from coord.workers.jobs.names import check_name
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.site import TRIES_MAX
from coord.workers.jobs.transitions import Move
from coord.workers.jobs.unknown_fields import check_known
from coord.workers.pipelines.start import check_gates
from coord.workers.schedules.checks import check_schedule, decode_schedule, is_large
from coord.workers.schedules.firing import edit_skip_event
from coord.workers.schedules.gaps import gaps_of
from coord.workers.schedules.keys import ScheduleKeys
from coord.workers.schedules.plan import after_edit, is_settled_ahead
from coord.workers.schedules.repeats import RUNS_COMPARED, Repeat, lost_skips, repeat_of
from coord.workers.schedules.runs import read_firings
from coord.workers.schedules.schedule import (
    Edit,
    Schedule,
    ScheduleState,
    decode,
    encode,
)
from coord.workers.schedules.stored_form import decode_state, encode_state
from coord.workers.timetable.times import next_due

Change = Callable[[Schedule | None], Schedule | None]
"""Returns the new schedule for the current one; None stands for no schedule."""

log = logging.getLogger("coord.workers")


# --- edits ----------------------------------------------------------------------------------------


@frozen
class EditAuthor:
    """The kind, author and reason of an edit; `user` is the logged-in user.

    If there is neither author nor user, the edit is signed with the process's user and machine.
    """

    what: str
    by: str = ""
    why: str = ""
    restores: int | None = None
    user: str = ""


@frozen
class EditContext:
    """What all edits need: client, keys, clock, and the application's codecs if at hand."""

    client: KeyStore
    places: ScheduleKeys
    timer: Timer
    codecs: Codecs | None = None

    async def edit(
        self, name: str, signed: EditAuthor, change: Change, revision: int | None = None
    ) -> int:
        """Carry out an edit, and repeat it after a concurrent change.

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
        signed = await self._with_user(signed)
        for _ in range(TRIES_MAX):
            spec, state = map(only, (await self.client.txn(success=reads)).replies)
            stands_at = spec.mod_revision if spec else 0
            if revision is not None and stands_at != revision:
                raise ScheduleChanged(name, stands_at)
            old = decode_schedule(spec.value) if spec else None
            new = change(old)
            if new is old or (new is not None and old is not None and new.says_the_same(old)):
                return stands_at
            move = await self._edited(name, signed, (spec, state), old, new)
            done = await self.client.txn(move.compare, move.ops)
            if done.succeeded:
                return done.revision
        raise Contended

    async def put(self, name: str, signed: EditAuthor, new: Schedule, revision: int | None) -> int:
        """Like `edit`, for a schedule that does not depend on the current one."""
        if new.name != name:
            raise error_from(ErrorCode.INVALID_OPTION, f"schedule {name!r} cannot be renamed")
        return await self.edit(name, signed, lambda _: new, revision)

    async def read(self, name: str) -> tuple[Schedule | None, int]:
        """Return a schedule and its revision; None and 0 if there is none."""
        spec = only(await self.client.get(self.places.spec(check_name("schedule", name))))
        return (decode_schedule(spec.value), spec.mod_revision) if spec else (None, 0)

    async def prepare(
        self, name: str, signed: EditAuthor, old: Schedule | None, new: Schedule | None
    ) -> Move:
        """Return the transaction of an edit; the caller must require that `old` is still stored."""
        reads = [ops.get(self.places.spec(name)), ops.get(self.places.state(name))]
        spec, state = map(only, (await self.client.txn(success=reads)).replies)
        return await self._edited(name, await self._with_user(signed), (spec, state), old, new)

    async def check_storable(
        self, old: Schedule | None, new: Schedule, warn: Callable[[str], object] | None = None
    ) -> None:
        """Check a valid schedule against the clock and the cluster; `warn` replaces the log.

        Raises:
            Misuse: its rule is new, and never due.
            Refused: it is above the format level of the space.
        """
        if _has_new_times(old, new):
            self.check_ever_due(new)
        await FormatLevel(self.client, self.places.space).check(new)
        if new.pipeline is not None:
            await check_gates(self.client, self.places.space, new.pipeline, new.name)
        if is_large(new):
            await FormatLevel(self.client, self.places.space).require(2, "so large a pipeline")
        for warning in await self.warnings(old, new):
            (warn or partial(log.warning, "schedule %s: %s", new.name))(warning)

    async def warnings(self, old: Schedule | None, new: Schedule) -> list[str]:
        """Return what an edit would send against the likely intention of its author."""
        if old is None:
            return []
        repeat = await self.repeat(old, new)
        lost = lost_skips(old.rule, new.rule, self.timer.now_unix_ms())
        return [repeat.warning, *lost] if repeat else lost

    async def repeat(self, old: Schedule | None, new: Schedule) -> Repeat | None:
        """Return how an edit would repeat a run of the present period; None if it would not."""
        if old is None or old.rule == new.rule:
            return None
        kept = only(await self.client.get(self.places.state(old.name)))
        state = decode_state(kept.value, old.rule) if kept else None
        after = state.firings - RUNS_COMPARED if state else 0
        fired = await read_firings(self.client, self.places, old.name, after)
        firings = (each.firing for each in fired)
        return repeat_of(old.rule, new.rule, firings, self.timer.now_unix_ms())

    async def undo(
        self, name: str, to: int | None, by: str, why: str, revision: int | None = None
    ) -> int:
        """Restore a version; see `ScheduleStore.undo`."""
        check_name("schedule", name)
        history = await read_history(self.client, self.places, name)
        if not history:
            raise NothingToUndo(f"schedule {name!r} was never edited")
        number = version_before(history) if to is None else to
        was = None if number == 0 else find_version(history, number).edit.schedule
        # Required below, so that an edit made since the history was read is not overwritten.
        stands_at = 0 if history[-1].edit.schedule is None else history[-1].revision
        if revision not in (None, stands_at):
            raise ScheduleChanged(name, stands_at)
        return await self.edit(
            name, EditAuthor("undo", by, why, number), lambda old: was, stands_at
        )

    def check_ever_due(self, schedule: Schedule) -> None:
        """Check that a rule has a due time in the future.

        Raises:
            Misuse: it has none.
        """
        _check_due_after(schedule, self.timer.now_unix_ms())

    async def _with_user(self, signed: EditAuthor) -> EditAuthor:
        user = await user_of(self.client)
        return evolve(signed, user=user, by=signed.by or ("" if user else this_person()))

    async def _edited(
        self,
        name: str,
        signed: EditAuthor,
        read: tuple[KeyValue | None, KeyValue | None],
        old: Schedule | None,
        new: Schedule | None,
    ) -> Move:
        places, now = self.places, self.timer.now_unix_ms()
        spec, kept = read
        if new is not None:
            new = msgspec.structs.replace(
                new,
                note=signed.why,
                edited_by=signed.by,
                edited_unix_ms=now,
                edited_user=signed.user,
            )
            if spec:
                check_known(spec.value, Schedule, f"schedule {name!r}")
            check_schedule(new)
        before = decode_state(kept.value, old.rule if old else None) if kept else None
        if signed.what == "skip" and old and new and before:
            _check_in_time(old, new, before)
        state = after_edit(old, before, new, now)
        if new is not None:
            _check_still_due(signed.what, old, new, state, now)
        edit = Edit(
            what=signed.what,
            schedule=new,
            by=signed.by,
            why=signed.why,
            at_unix_ms=now,
            restores=signed.restores,
            user=signed.user,
        )
        steps: list[TxnOp] = [
            ops.put(places.history(name), encode(edit), sequence=True),
            ops.put(places.state(name), encode_state(state)),
        ]
        if old and before and (event := edit_skip_event(old, before, state, now)):
            steps += await self._emitting(event)
        if new is None:
            steps += [ops.delete(places.spec(name)), ops.delete(places.backfill(name))]
        else:
            steps.append(ops.put(places.spec(name), encode(new)))
        return Move(
            (
                ops.modified(places.spec(name), "==", spec.mod_revision if spec else 0),
                # Otherwise the edit could overwrite a concurrent firing, which would repeat.
                ops.modified(places.state(name), "==", kept.mod_revision if kept else 0),
            ),
            tuple(steps),
        )

    async def _emitting(self, event: LifecycleEvent) -> list[TxnOp]:
        """Return the operation that logs an event; none if the role does not allow it."""
        step = emit(self.places.space, event)
        with if_permitted():
            # Never true: this only asks for the permission, lest the event cost the edit.
            await self.client.txn([ops.modified(self.places.spec(event.name), "<", 0)], [step])
            return [step]
        log.warning("%s; no event can tell of this", event)
        return []


def _has_new_times(old: Schedule | None, new: Schedule) -> bool:
    """Tell whether an edit changes more of a rule than its calendar, which may end a schedule."""
    return old is None or msgspec.structs.replace(old.rule, calendar=new.rule.calendar) != new.rule


def _check_still_due(
    what: str, old: Schedule | None, new: Schedule, state: ScheduleState, now_unix_ms: int
) -> None:
    """Refuse new times that are over when they take effect; warn if old ones return too late.

    The last due time may have passed since the rule was checked, or by the steward's clock.
    """
    since = now_unix_ms if is_settled_ahead(state, now_unix_ms) else state.settled_unix_ms
    if what == "set" and _has_new_times(old, new):
        _check_due_after(new, since)
    elif what in ("resume", "undo") and not state.owed and next_due(new.rule, since) is None:
        log.warning("schedule %s: its rule is never due any more", new.name)


def _check_due_after(schedule: Schedule, unix_ms: int) -> None:
    if next_due(schedule.rule, unix_ms) is None:
        detail = f"schedule {schedule.name!r}: its rule is never due any more"
        raise error_from(ErrorCode.INVALID_OPTION, detail)


def _check_in_time(old: Schedule, new: Schedule, state: ScheduleState) -> None:
    """Refuse to skip a due time that the steward has decided since the skip was asked for."""
    for gap in {*gaps_of(new.rule)} - {*gaps_of(old.rule)}:
        due = next_due(old.rule, gap.first_unix_ms - 1)
        if due and gap.covers(due) and due <= state.settled_unix_ms:
            raise Refused(f"schedule {old.name} has just been due; nothing was skipped")


def there(schedule: Schedule | None, name: str) -> Schedule:
    """Return a schedule that must exist.

    Raises:
        UnknownSchedule: it does not.
    """
    if schedule is None:
        raise UnknownSchedule(name)
    return schedule


# --- the history, and which version an undo restores ----------------------------------------------


@frozen
class Version:
    """One edit with its number, and the store's revision that wrote it."""

    number: int
    revision: int
    edit: Edit


async def read_history(client: KeyStore, places: ScheduleKeys, name: str) -> tuple[Version, ...]:
    """Return the edits of a schedule, oldest first; none if there is no such schedule."""
    kvs, _ = await read_all(client, places.history(name), prefix=True)
    in_order = [kvs[key] for key in sorted(kvs)]
    return tuple(
        Version(number, kv.mod_revision, edit)
        for number, (kv, edit) in enumerate(map(_decoded, in_order), 1)
        if edit is not None
    )


def version_before(history: Sequence[Version]) -> int:
    """Return the number of the version that an undo restores; 0 means that there was no schedule.

    An undo after an undo goes one version further back; after any other edit, it starts again.

    Raises:
        NothingToUndo: there is no earlier version.
    """
    if not history:
        raise NothingToUndo("it was never edited")
    last = history[-1].edit
    shown = history[-1].number if last.restores is None else last.restores
    if shown == 0:
        raise NothingToUndo("there is no version before the first")
    before = find_version(history, shown - 1) if shown > 1 else None
    if before is not None and before.edit.restores is not None:
        return before.edit.restores
    return shown - 1


def find_version(history: Sequence[Version], number: int) -> Version:
    """Return the version with a number.

    Raises:
        NothingToUndo: there is no such version.
    """
    for version in history:
        if version.number == number:
            return version
    raise NothingToUndo(f"no version {number}; there are {len(history)}")


def _decoded(kv: KeyValue) -> tuple[KeyValue, Edit | None]:
    return kv, decode(kv.value, Edit)
