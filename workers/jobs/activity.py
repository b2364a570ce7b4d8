"""The activity log: a record of each change that a person makes, kept for 30 days.

Methods of the stores are marked as `recorded`. The console and the commands call them inside
`acting`, which merges similar changes into one record. Calls of programs are recorded if they are
rare by nature, or name a person. A record is written after its change, so a process that dies in
between leaves none.

The value of a setting is only in its own history. A program's calls are recorded when it pauses,
resumes or purges, opens or closes a gate, approves, undoes, or cancels or retries a pipeline.

You can undo the latest change to a queue, schedule or gate if it paused or resumed the queue,
edited the schedule, or opened or approved the gate. You can also undo the latest edit of a setting,
a drain, an import or another bulk action on schedules. The filter finds a bulk action by the
name of any schedule that it was given, and an approval by the name of its pipeline or schedule.
"""

import functools
import inspect
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import asynccontextmanager
from contextvars import ContextVar
from enum import Enum
from typing import Any, Literal, cast

import msgspec
from msgspec.structs import replace

from coord.client import ops
from coord.errors import CoordError
from coord.process.user import on_behalf_of, this_person
from coord.protocol.requests import PutReply, SortOrder
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.expiry import ExpiryLeases, LeaseMaker
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import Pages
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.activity_words import describe_action
from coord.workers.jobs.interfaces import user_of
from coord.workers.jobs.keys import Places
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import RunLabel

KEPT_MS = 30 * 86_400_000
NAMES_MAX = 20
ALL_NAMES_MAX = 2_500  # so that a record fits a value; a larger change has several records
DETAIL_CHARS_MAX = 500
PAGE_RECORDS = 1_000
_SEPARATOR = "; "
_DETAILS = (
    "signal", "name", "step", "stage", "state", "rule", "choice", "reason", "why", "message",
)  # fmt: skip
"""The arguments that `Activity.detail` lists. `signal_of` needs the signal to stay first."""
Source = Literal["console", "command", "program"]

log = logging.getLogger("coord.workers")


class AffectedRuns(msgspec.Struct, frozen=True):
    """How many scheduled runs a change has affected, and the earliest and latest of their times."""

    count: int
    first_unix_ms: int
    last_unix_ms: int


class Activity(msgspec.Struct, kw_only=True):
    """One record of the activity log: who changed what, and when.

    Attributes:
        unix_ms: when the change was made, by the clock of the process that made it.
        by: the name that was given, or else the user, or else USER@HOST.
        user: the user of the cluster; "" if it has none.
        source: "console", "command" or "program".
        action: such as "pause" or "retry".
        kind: such as "job", "queue", "schedule", "gate", "pipeline", "worker" or "setting".
        names: the first 20 names or ids of what was changed.
        count: how many objects were changed, including any that `names` omits.
        detail: such as the reason, or the name of a signal.
        action_id: the id of an action on many schedules, which can be undone; "" for none.
        more_names: the schedules after the first 20, unless an action records them.
        runs: for a change of single occurrences, which ones it affected.
        pipeline: the name and scheduled time of the first pipeline in `names`, if known.
    """

    unix_ms: int = 0
    by: str = ""
    user: str = ""
    source: str = ""
    action: str
    kind: str
    names: list[str]
    count: int = 1
    detail: str = ""
    action_id: str = ""
    more_names: list[str] = []
    runs: AffectedRuns | None = None
    pipeline: RunLabel | msgspec.UnsetType = msgspec.UNSET

    @property
    def action_text(self) -> str:
        """The action in plain words, such as "Approved"."""
        return describe_action(self.action, self.kind, self.source)

    def has(self, text: str) -> bool:
        """Tell whether this record contains every word of `text`, ignoring case."""
        fields = (self.by, self.user, self.source, self.action, self.kind, *self.names, self.detail)
        label = (str(self.pipeline), self.pipeline.schedule) if self.pipeline else ()
        searchable_text = " ".join((*fields, *self.more_names, *label, self.action_text)).casefold()
        return all(word in searchable_text for word in text.casefold().split())


_collected: ContextVar[list[Activity] | None] = ContextVar("activities", default=None)


def signal_of(record: Activity) -> str:
    """Return the signal's name from the record of a signal that was sent to a gate.

    The name is the first part of `detail`, and cannot contain the separator.
    """
    return record.detail.partition(_SEPARATOR)[0]


def is_person(by: str) -> bool:
    """Tell whether a person makes the change: `by` is set, or `acting` is in effect."""
    return bool(by) or _collected.get() is not None


class ActivityLog:
    """The log of manual changes in one space."""

    def __init__(self, client: KeyStore, places: Places, timer: Timer) -> None:
        self._client = client
        self._places = places
        self._timer = timer
        self._leases = ExpiryLeases(cast("LeaseMaker", client), timer)

    @asynccontextmanager
    async def acting(self, source: Source) -> AsyncIterator[Callable[[], Awaitable[None]]]:
        """Record the changes made in a block when it exits, even if it exits with an error.

        It yields a function that records the changes so far. Later changes extend those records,
        or get another record if the user's role may only append to the log.
        """
        token = _collected.set(records := list[Activity]())
        keys: dict[int, bytes] = {}
        stored_counts: dict[int, int] = {}

        async def flush() -> None:
            for index, record in enumerate(records):
                if (stored_count := stored_counts.get(index)) == record.count:
                    continue
                stored_counts[index] = record.count
                if key := await self._write(record, source, keys.get(index, b"")):
                    keys[index] = key
                elif stored_count and index in keys:
                    names = record.names[stored_count:] or record.names
                    rest = replace(record, names=names, count=record.count - stored_count)
                    await self._write(rest, source)

        try:
            yield flush
        finally:
            _collected.reset(token)
            await flush()

    async def record(
        self,
        action: str,
        kind: str,
        name: str,
        detail: str = "",
        by: str = "",
        pipeline: RunLabel | None = None,
    ) -> None:
        """Record a completed change. A failure to record it is logged, not raised.

        Inside `acting`, the write is deferred, and consecutive similar changes share one record.
        """
        new_record = Activity(
            unix_ms=self._timer.now_unix_ms(), by=by, action=action, kind=kind, names=[str(name)],
            detail=detail[:DETAIL_CHARS_MAX], pipeline=pipeline or msgspec.UNSET,
        )  # fmt: skip
        records = _collected.get()
        if records is None:
            await self._write(new_record, "program")
        elif (
            records
            and (last := records[-1]).action == action
            and (last.kind, last.detail, last.action_id) == (kind, new_record.detail, "")
            and _schedule_of(last) == _schedule_of(new_record)
            and len(last.more_names) < ALL_NAMES_MAX - NAMES_MAX
        ):
            last.count += 1
            if len(last.names) < NAMES_MAX:
                last.names += new_record.names
            elif kind == "schedule":
                last.more_names += new_record.names
        else:
            records.append(new_record)

    async def record_many(
        self,
        action: str,
        kind: str,
        names: Sequence[str],
        detail: str = "",
        by: str = "",
        action_id: str = "",
        runs: AffectedRuns | None = None,
    ) -> None:
        """Like `record`, for a change that affects several objects."""
        keeps_all_names = kind == "schedule" and not action_id
        if keeps_all_names and len(names) > ALL_NAMES_MAX:
            for start in range(0, len(names), ALL_NAMES_MAX):
                chunk = names[start : start + ALL_NAMES_MAX]
                await self.record_many(action, kind, chunk, detail, by)
            return
        new_record = Activity(
            unix_ms=self._timer.now_unix_ms(), by=by, action=action, kind=kind, count=len(names),
            names=list(names[:NAMES_MAX]), detail=detail[:DETAIL_CHARS_MAX], action_id=action_id,
            more_names=list(names[NAMES_MAX:]) if keeps_all_names else [], runs=runs,
        )  # fmt: skip
        if (records := _collected.get()) is None:
            await self._write(new_record, "program")
        else:
            records.append(new_record)

    async def newest(self) -> AsyncIterator[tuple[str, Activity]]:
        """Yield all records with their ids, newest first."""
        prefix = self._places.activity
        pages = Pages(
            self._client, prefix, limit=64, most=PAGE_RECORDS, sort_order=SortOrder.DESCEND
        )
        async for page in pages:
            for kv in page.kvs:
                yield kv.key.removeprefix(prefix).decode(), _decode_record(kv.value)

    async def _write(self, record: Activity, source: Source, key: bytes = b"") -> bytes:
        """Fill in the record's author and source, and store it under `key`, or else a new key.

        Returns the key, or b"" without permission. Another failure is only logged, and returns the
        given key.
        """

        async def write() -> bytes:
            record.user = await user_of(self._client)
            record.source = source
            record.by = record.by or on_behalf_of.get() or record.user or this_person()
            lease = await self._leases.lease_for(KEPT_MS)
            value = msgspec.json.encode(record)
            put = ops.put(key or self._places.activity, value, lease=lease, sequence=not key)
            (reply,) = (await self._client.txn(success=[put])).replies
            return key or cast("PutReply", reply).key

        try:
            with if_permitted():  # a signaller may not write here
                return await self._leases.retrying(write)
            return b""
        except CoordError as error:
            log.warning(
                "%s was done, but not recorded in the activity log: %s", record.action, error
            )
        return key


def recorded[Method: Callable[..., Coroutine[Any, Any, Any]]](
    kind: str, action: str | Callable[[Mapping[str, object]], str] = "", *, is_rare: bool = False
) -> Callable[[Method], Method]:
    """Record the calls of a store's method that succeed, in the store's `activity`.

    Args:
        kind: the kind of object that the method's first argument, or else its result, names.
        action: its name, or a function of the call's arguments; default: the name of the method.
        is_rare: also record the calls of programs that name nobody in `by`.
    """

    def decorate(method: Callable[..., Awaitable[Any]]) -> Any:
        parameter_names = list(inspect.signature(method).parameters)[1:]

        @functools.wraps(method)
        async def recording(store: Any, *args: Any, **kwargs: Any) -> Any:
            result = await method(store, *args, **kwargs)
            arguments = dict(zip(parameter_names, args, strict=False)) | kwargs
            by = arguments.get("by") or ""
            if result is not False and (is_rare or is_person(by or on_behalf_of.get())):
                target = arguments.pop(parameter_names[0])
                texts = [candidate for candidate in (target, result) if isinstance(candidate, str)]
                name = texts[0] if texts else target.name
                details = (
                    arguments[parameter] for parameter in _DETAILS if arguments.get(parameter)
                )
                detail = _SEPARATOR.join(
                    str(argument.value if isinstance(argument, Enum) else argument)
                    for argument in details
                )
                label = await store._read_label(name) if kind == "pipeline" else None
                action_name = action(arguments) if callable(action) else action
                await store.activity.record(
                    action_name or method.__name__, kind, name, detail, by, label
                )
            return result

        return recording

    return decorate


def _schedule_of(record: Activity) -> str:
    return record.pipeline.schedule if record.pipeline else ""


def _decode_record(value: bytes) -> Activity:
    """Decode a stored record, or return a placeholder if it is unreadable."""
    try:
        return msgspec.json.decode(value, type=Activity)
    except UNREADABLE:
        return Activity(action="(unreadable)", kind="record", names=[""])
