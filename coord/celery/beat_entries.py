"""Translates the entries of Celery's `beat_schedule` into schedules of coord.

- An interval becomes `Every`. It is due at round times (every hour: on the hour), not counted from
  the start of beat.
- A `crontab` becomes `Cron`, as written or with the same times: `hour="22-4"` becomes `0-4,22-23`.
  It can differ from Celery's beat only in the hour that a clock change skips or repeats.
- Other entries become `Once`, for the next time at which beat asks Celery whether they are due.
  These are `solar`, a class of the application, `relative=True`, a `crontab` that restricts both
  `day_of_month` and `day_of_week`, and a time zone without a name in the IANA database.
"""

import contextlib
import logging
import math
import time
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Any

import msgspec
from attrs import frozen
from celery import beat, schedules
from kombu.utils.json import dumps

from coord.celery.address import Address
from coord.celery.beat_applications import Application, BeatKeys, call_of, register, valid_name
from coord.celery.cron_lines import cron_line, zone_name
from coord.celery.keys import quoted, unquoted
from coord.celery.prefix_reads import read_prefix
from coord.client import ops
from coord.client.client import Client
from coord.errors import Misuse
from coord.protocol.requests import TxnOp
from coord.recipes.parts.interfaces import only
from coord.workers import (
    CatchUp,
    Cron,
    Every,
    Job,
    Once,
    Overlap,
    Schedule,
    ScheduleRule,
    ScheduleStore,
    UnknownSchedule,
)
from coord.workers.jobs.fields.names import NAME_CHARS_MAX
from coord.workers.schedules.checks import CATCH_UP_MS_MIN, decode_schedule
from coord.workers.schedules.schedule import encode
from coord.workers.timetable.times import iso

BY = "celery beat"
DAY_MS = 86_400_000
RESULT_TTL_MS = 3_600_000
SOON_MS = 100
"""The minimum delay before Celery is asked again whether an entry is due."""
LATER_MS = 300_000
"""The delay before it is asked again after an error."""
_NAME_CHARS = 60

log = logging.getLogger(beat.__name__)


@frozen
class BeatEntry:
    """An entry of `beat_schedule`: its name there, and its schedule in coord.

    If coord has no rule for it, the schedule is for the next time at which Celery is to be asked
    whether the entry is due.
    """

    name: str
    schedule: Schedule

    @property
    def is_timed_by_celery(self) -> bool:
        """Whether coord has no rule for it."""
        return isinstance(self.schedule.rule, Once)


def names_prefix(address: Address) -> str:
    """Return the prefix of an application's schedules and of its queue, such as "celery."."""
    return BeatKeys(address.prefix).names_prefix


def beat_queue(address: Address) -> str:
    """Return `BeatKeys.queue` of the first application of a space."""
    return BeatKeys(address.prefix).queue


def beat_entries(entries: Iterable[Any], address: Address, app: Any) -> list[BeatEntry]:
    """Translate entries of Celery's. Those that cannot run are logged and left out."""
    translated = []
    for entry in entries:
        try:
            translated.append(beat_entry(entry, address, app))
        except Exception as error:  # noqa: BLE001 - the others go on, whatever is wrong with it
            report_entry(entry.name, error)
    return translated


def report_entry(name: str, error: Exception) -> None:
    """Log why an entry cannot run."""
    log.error("beat: the entry %r cannot run; other entries are not affected: %s", name, error)


def beat_entry(entry: Any, address: Address, app: Any) -> BeatEntry:
    """Translate an entry of Celery's."""
    args: dict[str, object] = {"entry": entry.name}
    if (call := _call(entry)) is not None:
        args["call"] = call
    rule = rule_of(entry.schedule, app)
    late_ms = _late_ms(app) if isinstance(entry.schedule, schedules.crontab) else 0
    schedule = Schedule(
        schedule_name(address, entry.name),
        Job("celery.send", args, result_ttl_ms=RESULT_TTL_MS),
        rule or Once(ask(entry, unix_ms()).next_unix_ms),
        queue=beat_queue(address),
        overlap=Overlap.ALLOW,
        catch_up=CatchUp.LATEST,
        catch_up_ms=late_ms or DAY_MS,
        expires_ms=late_ms,
    )
    return BeatEntry(entry.name, schedule)


def _late_ms(app: Any) -> int:
    """Return how late a `crontab` may run by Celery's settings; 0 if they do not say it."""
    late_s = app.conf.beat_cron_starting_deadline
    return 0 if late_s is None else max(CATCH_UP_MS_MIN, int(late_s * 1000))


def rule_of(when: Any, app: Any) -> ScheduleRule | None:
    """Return the rule with the same scheduled times, or None if coord has none.

    It has none for `solar` schedules, for classes of the application, for intervals that Celery
    rounds (`relative`), for time zones without a name, and for a `crontab` that restricts both the
    day of the month and the day of the week: Celery requires both to match, cron only one.
    """
    if getattr(when, "nowfun", None) is not None:
        return None
    if type(when) is schedules.schedule and not when.relative:
        return Every(interval_ms=max(1, round(when.run_every.total_seconds() * 1000)))
    if type(when) is not schedules.crontab:
        return None
    line = cron_line(when)
    zone = zone_name(getattr(when, "tz", None) or app.timezone or "UTC")
    return None if line is None or zone is None else Cron(line, zone)


@frozen
class Answer:
    """What Celery says about an entry: whether it is due, and when to ask again."""

    is_due: bool
    next_unix_ms: int


def ask(entry: Any, last_run_unix_ms: int) -> Answer:
    """Ask the schedule object of an entry, as Celery's own beat does."""
    try:
        now = entry.schedule.now()
        now_unix_ms = unix_ms()
        last_run_at = datetime.fromtimestamp(last_run_unix_ms / 1000, now.tzinfo)
        is_due, wait_s = entry.schedule.is_due(last_run_at)
        next_unix_ms = now_unix_ms + max(SOON_MS, wait_s * 1000)
    except Exception:  # whatever the class of an application raises
        log.exception("beat: cannot determine when %r is due; will retry later", entry.name)
        return Answer(is_due=False, next_unix_ms=unix_ms() + LATER_MS)
    if wait_s >= 1:  # both clocks were read, a moment apart
        next_unix_ms = round(next_unix_ms / 1000) * 1000
    return Answer(bool(is_due), math.ceil(next_unix_ms))


def unix_ms() -> int:
    """Return the time."""
    return int(time.time() * 1000)


class EntryStore:
    """Keeps the schedules of an application equal to its `beat_schedule`.

    A key in `BeatKeys.entries` has the schedule as it was last translated. Only entries that have
    changed since then are written. So an edit made with `coord schedule` or the console remains
    until the entry changes in `beat_schedule`.

    An entry is removed only if no running beat declares it. Two services can look like releases of
    one application, and the old release of a deployment may stay.

    For an entry that Celery times, `BeatKeys.last_runs` has the Unix milliseconds of its last run.
    """

    def __init__(self, client: Client, prefix: bytes) -> None:
        self._client = client
        self.keys = BeatKeys(prefix)
        """Those of the first application of the space, until `register` has returned."""
        self.schedule_names: dict[str, str] = {}
        """The schedule of each entry that `update` has written."""
        self._schedules = ScheduleStore(client)
        self._undeclared: set[str] = set()
        """The entries that no running beat declared at the last `recheck`."""

    async def register(self, application: Application, entries: Sequence[BeatEntry]) -> None:
        """Use the keys and the queue of an application from now on."""
        calls = set(filter(None, (call_of(_encode(entry.schedule)) for entry in entries)))
        self.keys = await register(self._client, self.keys.space, application, calls)

    async def declare(self, lease: int, names: Iterable[str]) -> None:
        """Keep other beats from removing the entries with these names while a lease lasts."""
        key = self.keys.declared + b"%016x" % lease
        put = ops.put(key, msgspec.json.encode(sorted(names)), lease=lease)
        if (await self._client.txn([ops.missing(key)], [put])).succeeded:
            self._undeclared = set()  # after an outage, the other beats need time to declare too

    async def read_declared(self) -> set[str]:
        """Return the names of the entries that running beats declare."""
        kvs = await read_prefix(self._client, self.keys.declared)
        return {*msgspec.json.decode(kv.value, type=list[str]) for kv in kvs}

    async def recheck(self, entries: Sequence[BeatEntry], names: Iterable[str]) -> None:
        """Remove the entries of beats that have left, and restore those of this beat.

        An entry must be undeclared in two calls in a row, so that its beat can restart. The
        arguments are those of `update`.
        """
        prefix = self.keys.entries
        stored = {unquoted(kv.key[len(prefix) :]) for kv in await read_prefix(self._client, prefix)}
        for entry in entries:
            if entry.name not in stored:
                await self._write(entry, None)
        undeclared = stored - await self.read_declared() - set(names)
        if obsolete := undeclared & self._undeclared:
            known = await self._read_entries()
            for name in sorted(obsolete & known.keys()):
                await self._remove(name, _name_in(known[name]))
        self._undeclared = undeclared

    async def update(self, entries: Sequence[BeatEntry], names: Iterable[str] = ()) -> None:
        """Write new and changed entries, and remove those that no running beat declares.

        Args:
            entries: those that can run.
            names: the names of other entries. One that cannot run keeps its earlier schedule.
        """
        known = await self._read_entries()
        for entry in entries:
            await self._write(entry, known.get(entry.name))
        declared = {*names, *(entry.name for entry in entries), *await self.read_declared()}
        for name in sorted(known.keys() - declared):
            await self._remove(name, _name_in(known[name]))

    async def _read_entries(self) -> dict[str, bytes]:
        """Return the stored entries. Discard those whose schedules belong to other applications.

        A beat of 0.10.0 has stored its entries among those of the first application.
        """
        prefix = self.keys.entries
        known = {}
        for kv in await read_prefix(self._client, prefix):
            owner = only(await self._client.get(self.keys.name_owner(_name_in(kv.value))))
            if owner is None or owner.value == self.keys.label.encode():
                known[unquoted(kv.key[len(prefix) :])] = kv.value
            else:
                await self._client.delete(kv.key)
        return known

    async def _write(self, entry: BeatEntry, stored: bytes | None) -> None:
        name = await self._take_name(entry) if stored is None else _name_in(stored)
        self.schedule_names[entry.name] = name
        schedule = msgspec.structs.replace(entry.schedule, name=name, queue=self.keys.queue)
        if entry.is_timed_by_celery:
            last_run = self.keys.last_runs + quoted(entry.name)
            await self._client.txn([ops.missing(last_run)], [self.record_run(entry.name)])
        try:
            if (value := _encode(schedule)) == stored:
                await self._restore_if_removed(entry.name, schedule)
            else:
                await self._set(schedule)
                await self._client.put(self.keys.entries + quoted(entry.name), value)
        except Misuse as error:
            report_entry(entry.name, error)

    async def _restore_if_removed(self, entry: str, schedule: Schedule) -> None:
        """Write the schedule of an unchanged entry if a beat, and not a person, has removed it."""
        if await self._schedules.get(schedule.name) is not None:
            return
        versions = await self._schedules.history(schedule.name)
        if versions and versions[-1].edit.by == BY:  # it was interrupted in `_remove`
            await self._set(schedule)
        else:
            log.warning(
                "beat: %r is not sent, because its schedule was removed. "
                "To restore it, run `coord schedule undo %s`.",
                entry,
                schedule.name,
            )

    async def _take_name(self, entry: BeatEntry) -> str:
        """Return the name for a new entry's schedule: the usual one, unless another has it."""
        name = entry.schedule.name
        label = self.keys.label
        owner = self.keys.name_owner(name)
        # 0.10.0 has not recorded the owners of its names.
        in_first = BeatKeys(self.keys.space).entries + quoted(entry.name)
        is_free = [ops.missing(owner), ops.missing(in_first)]
        if (await self._client.txn(is_free, [ops.put(owner, label)])).succeeded:
            return name
        if [kv.value for kv in (await self._client.get(owner)).kvs] == [label.encode()]:
            return name
        suffix = f"@{label or 'first'}"
        if len(name + suffix) > NAME_CHARS_MAX:
            name = valid_name(name, NAME_CHARS_MAX - len(suffix) - len("-12345678"))
        return name + suffix

    async def _remove(self, entry: str, schedule: str) -> None:
        with contextlib.suppress(UnknownSchedule):  # removed by somebody else
            await self._schedules.remove(schedule, by=BY)
            log.warning(
                "beat: removed the schedule %s, because %r is no longer in beat_schedule",
                schedule,
                entry,
            )
        keys = self.keys
        records = (keys.entries + quoted(entry), keys.last_runs + quoted(entry))
        await self._client.txn(success=map(ops.delete, (*records, keys.name_owner(schedule))))

    async def _set(self, schedule: Schedule) -> None:
        """Write a schedule, without losing a `Once` time that passes during the write."""
        asked = schedule.rule
        if isinstance(asked, Once):
            # A schedule never runs for a time before it was set. So set a later time first, and
            # then move it back with `plan`.
            later = Once(max(asked.at_unix_ms, unix_ms() + LATER_MS))
            schedule = msgspec.structs.replace(schedule, rule=later)
        await self._schedules.set(schedule, by=BY, why="beat_schedule")
        if isinstance(asked, Once) and asked != schedule.rule:
            await self.plan(schedule.name, max(asked.at_unix_ms, unix_ms() + SOON_MS))

    # --- entries that Celery times ----------------------------------------------------------

    async def last_run(self, name: str) -> int:
        """Return the Unix milliseconds when an entry has last run, or else when it was new."""
        reply = await self._client.get(self.keys.last_runs + quoted(name))
        return int(reply.kvs[0].value) if reply.kvs else unix_ms()

    def record_run(self, name: str) -> TxnOp:
        """Return the operation that stores the present time as that of an entry's last run."""
        return ops.put(self.keys.last_runs + quoted(name), str(unix_ms()))

    async def is_planned(self, schedule: str, tags: Iterable[str]) -> bool:
        """Whether a job with these tags is for the time at which Celery is to be asked.

        If not, somebody has run the schedule manually, or given it a rule.
        """
        listed = await self._schedules.get(schedule)
        rule = listed.schedule.rule if listed else None
        return isinstance(rule, Once) and f"due:{iso(rule.at_unix_ms)}" in tags

    async def plan(self, schedule: str, at_unix_ms: int, *, only_missed: bool = False) -> None:
        """Set when Celery is to be asked next, unless somebody has given the schedule a rule.

        This is no edit, so it does not appear in the history of the schedule. With `only_missed`,
        nothing is changed unless the planned time is older than the catch-up window.
        """
        key = self._schedules.places.spec(schedule)
        for kv in (await self._client.get(key)).kvs:
            stored = decode_schedule(kv.value)
            if stored is None or not isinstance(stored.rule, Once):
                return
            if only_missed and stored.rule.at_unix_ms > unix_ms() - stored.catch_up_ms:
                return
            value = encode(msgspec.structs.replace(stored, rule=Once(at_unix_ms)))
            unchanged = ops.modified(key, "==", kv.mod_revision)
            await self._client.txn([unchanged], [ops.put(key, value)])


def _encode(schedule: Schedule) -> bytes:
    """Return a schedule as JSON, without the scheduled time if it was calculated by Celery."""
    if isinstance(schedule.rule, Once):
        schedule = msgspec.structs.replace(schedule, rule=Once(0))
    return msgspec.json.encode(schedule)


def _name_in(stored: bytes) -> str:
    name: str = msgspec.json.decode(stored)["name"]
    return name


def _call(entry: Any) -> dict[str, Any] | None:
    """Return the task and its arguments; None if JSON would change them.

    In that case, beat reads them from the settings when the task is due.
    """
    call = {
        "task": entry.task,
        "args": list(entry.args or ()),
        "kwargs": dict(entry.kwargs or {}),
        "options": dict(entry.options or {}),
    }
    try:
        decoded: dict[str, Any] = msgspec.json.decode(dumps(call))
    except TypeError, ValueError:
        return None
    return decoded if decoded == call else None


def schedule_name(address: Address, name: str) -> str:
    """Return the usual name of an entry's schedule, different for each entry."""
    return names_prefix(address) + valid_name(name, _NAME_CHARS)
