"""Restricts a role for some schedules to the functions that those schedules already start.

Only the console checks this, because members check keys and never their values. It prevents
mistakes. It does not stop a user who can also connect to the cluster.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable, Iterator
from fnmatch import fnmatchcase

from attrs import asdict, field, frozen

from coord.auth.records import Permission
from coord.auth.rights import Rights, span_of
from coord.client import ops
from coord.errors import ErrorCode, Refused
from coord.workers.interfaces import permissions_of
from coord.workers.schedules.changes.edits import EditContext
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.store import ScheduleStore


class RoleFunctions:
    """The functions that the user of a store may schedule. Create one for each request."""

    def __init__(self, store: ScheduleStore) -> None:
        self._store = store
        self._reading = asyncio.Lock()
        self._allowed: set[str] | None = None

    async def allowed(self) -> set[str]:
        """Return their names; an empty set if the user is unrestricted, or has no schedule yet."""
        async with self._reading:  # all rows of an import must see the same list
            if self._allowed is None:
                self._allowed = await self._read()
            return self._allowed

    async def check(self, old: Schedule | None, new: Schedule) -> None:
        """Raise Refused if an edit adds a function that is not allowed."""
        added = _functions_of(new) - (_functions_of(old) if old else set())
        allowed = await self.allowed() if added else set()
        if allowed and added - allowed:
            raise Refused(
                f"your role may not schedule the function {min(added - allowed)!r}, only "
                f"{', '.join(sorted(allowed)):.500}. Nothing was changed. Ask an operator without "
                f"this restriction to save the schedule {new.name}",
                ErrorCode.PERMISSION_DENIED,
            )

    async def _read(self) -> set[str]:
        places = self._store.places
        permissions = await permissions_of(self._store.client)
        rights = Rights(permissions)
        patterns = set(editable_schedules(rights, permissions, places))
        if not patterns or may_write(rights, [places.specs]):
            return set()
        return {
            function
            for listed in await self._store.list()
            if any(fnmatchcase(listed.schedule.name, pattern) for pattern in patterns)
            for function in _functions_of(listed.schedule)
        }


def restrict(store: ScheduleStore, functions: RoleFunctions) -> None:
    """Make all edits, imports and bulk edits of a store check their functions."""
    fields = asdict(store._context, recurse=False)
    store._context = _RestrictedContext(**fields, functions=functions)


@frozen
class _RestrictedContext(EditContext):
    functions: RoleFunctions = field(kw_only=True)

    async def check_storable(
        self,
        old: Schedule | None,
        new: Schedule,
        warn: Callable[[str], object] | None = None,
        declared_names: Collection[str] = (),
    ) -> None:
        await self.functions.check(old, new)
        await super().check_storable(old, new, warn, declared_names)


def editable_schedules(
    rights: Rights, permissions: Iterable[Permission], at: SchedulePlaces
) -> Iterator[str]:
    """Yield the single schedules that may be edited; "NAME*" for all that begin with NAME."""
    for permission in permissions:
        name = permission.key.removeprefix(at.specs).decode(errors="replace")
        keys = (at.spec(name), at.state(name))
        if permission.key.startswith(at.specs) and rights.may_append(at.history(name)):
            if may_write(rights, keys):
                yield f"{name}*"
            elif all(rights.may_write(*span_of(key, b"")) for key in keys):
                yield name


def may_write(rights: Rights, prefixes: Iterable[bytes]) -> bool:
    """Tell whether all keys under some prefixes may be written."""
    return all(rights.may_write(*span_of(prefix, ops.prefix_end(prefix))) for prefix in prefixes)


def _functions_of(schedule: Schedule) -> set[str]:
    if schedule.pipeline is None:
        return {schedule.job.name}
    return {call.name for stage in schedule.pipeline.stages for call in stage.calls}
