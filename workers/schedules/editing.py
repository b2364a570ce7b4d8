"""Edits schedules: writes schedule, state and an entry in the history in one transaction."""

from collections.abc import Callable

import msgspec
from attrs import evolve, frozen

from coord.client import ops
from coord.errors import ErrorCode, error_from
from coord.process.user import this_person
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.errors import Contended
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.timer import Timer
from coord.workers.errors import NothingToUndo, ScheduleChanged, UnknownSchedule
from coord.workers.interfaces import user_of
from coord.workers.model.names import check_name
from coord.workers.model.states import Move
from coord.workers.schedules.checks import check_schedule, decode_schedule
from coord.workers.schedules.codec import decode, encode
from coord.workers.schedules.due import next_due
from coord.workers.schedules.history import find_version, read_history, version_before
from coord.workers.schedules.places import SchedulePlaces
from coord.workers.schedules.plan import after_edit
from coord.workers.schedules.values import Edit, Schedule, State

TRIES_MAX = 100

Change = Callable[[Schedule | None], Schedule | None]
"""Returns the new schedule for the current one; None stands for no schedule."""


@frozen
class Signed:
    """The kind, author and reason of an edit; `user` is the logged-in user.

    If there is neither author nor user, the edit is signed with the process's user and machine.
    """

    what: str
    by: str = ""
    why: str = ""
    restores: int | None = None
    user: str = ""


@frozen
class Desk:
    """What all edits need: client, keys and clock."""

    client: KeyStore
    places: SchedulePlaces
    timer: Timer

    async def edit(
        self, name: str, signed: Signed, change: Change, revision: int | None = None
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
        user = await user_of(self.client)
        signed = evolve(signed, user=user, by=signed.by or ("" if user else this_person()))
        for _ in range(TRIES_MAX):
            spec, state = map(only, (await self.client.txn(success=reads)).replies)
            stands_at = spec.mod_revision if spec else 0
            if revision is not None and stands_at != revision:
                raise ScheduleChanged(name, stands_at)
            old = decode_schedule(spec.value) if spec else None
            new = change(old)
            if new == old or (new is not None and old is not None and new.says_the_same(old)):
                return stands_at
            move = self._edited(name, signed, (spec, state), old, new)
            done = await self.client.txn(move.compare, move.ops)
            if done.succeeded:
                return done.revision
        raise Contended

    async def undo(self, name: str, to: int | None, by: str, why: str) -> int:
        """Restore a version; see `ScheduleStore.undo`."""
        check_name("schedule", name)
        history = await read_history(self.client, self.places, name)
        if not history:
            raise NothingToUndo(f"schedule {name!r} was never edited")
        number = version_before(history) if to is None else to
        was = None if number == 0 else find_version(history, number).edit.schedule
        stands_at = 0 if history[-1].edit.schedule is None else history[-1].revision
        return await self.edit(name, Signed("undo", by, why, number), lambda old: was, stands_at)

    def check_ever_due(self, schedule: Schedule) -> None:
        """Check that a rule has a due time in the future.

        Raises:
            Misuse: it has none.
        """
        if next_due(schedule.rule, self.timer.now_unix_ms()) is None:
            detail = f"schedule {schedule.name!r}: its rule is never due any more"
            raise error_from(ErrorCode.INVALID_OPTION, detail)

    def _edited(
        self,
        name: str,
        signed: Signed,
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
            check_schedule(new)
        state = after_edit(old, decode(kept.value, State) if kept else None, new, now)
        edit = Edit(signed.what, new, signed.by, signed.why, now, signed.restores, signed.user)
        steps: list[TxnOp] = [
            ops.put(places.history(name), encode(edit), sequence=True),
            ops.put(places.state(name), encode(state)),
        ]
        if new is None:
            steps += [ops.delete(places.spec(name)), ops.delete(places.backfill(name))]
        else:
            steps.append(ops.put(places.spec(name), encode(new)))
        return Move(
            (
                ops.modified(places.spec(name), "==", spec.mod_revision if spec else 0),
                ops.modified(places.state(name), "==", kept.mod_revision if kept else 0),
            ),
            tuple(steps),
        )


def there(schedule: Schedule | None, name: str) -> Schedule:
    """Return a schedule that must exist.

    Raises:
        UnknownSchedule: it does not.
    """
    if schedule is None:
        raise UnknownSchedule(name)
    return schedule
