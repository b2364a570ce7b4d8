"""Schedules as something that a program or a file declares; see `coord.workers.reconcile`."""

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, ClassVar

from attrs import Factory, evolve, field, frozen
from msgspec.structs import replace

from coord.errors import ErrorCode, Misuse
from coord.workers.app.catalog import Catalog
from coord.workers.codecs.params import readable_params
from coord.workers.jobs.fields.encoded import SEAL, is_encoded, marks_of, split_encoded
from coord.workers.jobs.lifecycle import retry_time
from coord.workers.jobs.lifecycle.transitions import Move
from coord.workers.pipelines.spec import changed_calls
from coord.workers.reconcile.kind import Definition, Kind
from coord.workers.reconcile.merge import Fields
from coord.workers.schedules.changes.edits import EditAuthor, EditContext, tell
from coord.workers.schedules.changes.history import pauses_in_force, read_history
from coord.workers.schedules.checks import as_meant, check_schedule, decode_schedule
from coord.workers.schedules.job_settings import JOB_OPTIONS, readable_args, without_declared_retry
from coord.workers.schedules.pauses.stops import with_pause
from coord.workers.schedules.schedule import FOR_GOOD, Schedule, decode, encode
from coord.workers.schedules.settings import MAPPINGS, WHEN, settings_of, with_settings

_TIME = "retry_for_ms"  # no setting: only a call gives it, and it holds while the attempts fit it


@frozen
class Encoded:
    """A value that is compared by what it stands for, since each encryption gives other bytes."""

    stored: Any = field(eq=False)
    meaning: object = field(repr=False)


@frozen
class ScheduleKind(Kind[Schedule]):
    """The fields of a schedule are its settings, with one for each argument: "args.to"."""

    name: ClassVar[str] = "schedule"
    stored_as: ClassVar[type[Schedule]] = Schedule
    switches: ClassVar[frozenset[str]] = frozenset({"paused", "gaps"})
    untold: ClassVar[frozenset[str]] = frozenset({"gaps"})
    context: EditContext
    catalog: Catalog = Factory(Catalog)
    stored_together: tuple[Schedule, ...] = field(default=(), eq=False)
    declared_pause: bool | None = None  # see `recording_switches`

    def definition(
        self, schedule: Schedule, stated: Collection[str], **settings: Any
    ) -> Definition[Schedule]:
        """Return the declaration of a schedule, whose source has named the settings `stated`.

        Raises:
            Misuse: the schedule is invalid.
        """
        check_schedule(schedule)
        stored = decode(encode(as_meant(schedule)), Schedule)  # with lists for tuples, and so on
        assert stored is not None
        return Definition(self, stored.name, stored, unstated=self.switches - {*stated}, **settings)

    def key(self, name: str) -> bytes:
        """See Kind."""
        return self.context.places.spec(name)

    def encode(self, value: Schedule) -> bytes:
        """See Kind."""
        return encode(value)

    def decode(self, stored: bytes) -> Schedule | None:
        """See Kind."""
        return decode_schedule(stored)

    def fields(self, value: Schedule) -> Fields:
        """See Kind."""
        found = settings_of(value)
        if "cron" in found:
            found["cron"] = " ".join(found["cron"].split())
        if value.pipeline is None:
            found["args"] = self._comparable(value.job.name, value.job.args)
            found |= {_TIME: value.job.retry_for_ms} if value.job.retry_for_ms else {}
        else:
            meaning = changed_calls(
                value.pipeline,
                lambda call, _: replace(call, args=self._comparable(call.name, call.args)),
            )
            found["pipeline"] = Encoded(value.pipeline, meaning)
        read = readable_params(self.catalog.app_codecs, value.params)
        found["params"] = {
            name: Encoded(each, (marks_of([str(each)]), read[name])) if is_encoded(each) else each
            for name, each in value.params.items()
        }
        for name in MAPPINGS:
            found |= {f"{name}.{key}": each for key, each in found.pop(name, {}).items()}
        return found

    def build(self, name: str, fields: Fields) -> Schedule:
        """See Kind."""
        settings: dict[str, Any] = {each: {} for each in MAPPINGS}
        for each, value in fields.items():
            setting, is_entry, key = each.partition(".")
            stored = value.stored if isinstance(value, Encoded) else value
            if is_entry:
                is_marked = setting == "args" and isinstance(value, Encoded)
                marks = marks_of([stored]) if is_marked else {}
                settings[setting] |= {key: stored} | marks
            else:
                settings[setting] = stored
        time_ms = settings.pop(_TIME, 0)
        schedule = with_settings(name, None, settings, self.catalog)
        schedule = replace(schedule, job=retry_time.with_time(schedule.job, time_ms))
        check_schedule(schedule)
        return schedule

    def fitted(self, value: Schedule) -> Schedule:
        """See Kind."""
        declared = self.catalog.options(value.job.name) if value.job.retry_for_ms else None
        return without_declared_retry(value, declared)

    def groups(self, stored: Fields, declared: Fields) -> Iterable[Collection[str]]:
        """Keep the parts of unlike rules apart, and likewise the arguments of unlike functions."""
        yield ("holidays", "working_days", "days_off")
        if stored.keys() & WHEN != declared.keys() & WHEN:
            yield WHEN
        if _TIME in stored or _TIME in declared:
            yield (_TIME, "attempts_max", "backoff")
        if stored.get("job") != declared.get("job"):
            of_job = ("job", "pipeline", "args", _TIME, *JOB_OPTIONS)
            yield [each for each in {*stored, *declared} if each.partition(".")[0] in of_job]

    def check_comparable(self, stored: Schedule, declared: Schedule) -> None:
        """Refuse plain arguments in place of encoded ones, unless the application gives them."""
        (plain, encoded), (given, kept) = _arguments(stored), _arguments(declared)
        is_unsealing = any(name == SEAL for _, name in encoded - kept)
        if self.catalog.app is None and (given & (encoded - plain) or is_unsealing):
            detail = f"schedule {stored.name} has encoded arguments, which would become plain text"
            raise Misuse(f"{detail}; name its application with -A", ErrorCode.INVALID_OPTION)

    async def held_by_others(
        self, name: str, stored: Schedule
    ) -> Callable[[Schedule], Schedule] | None:
        """Keep every pause that no declaration has made."""
        if not stored.paused:
            return None
        now = self.context.timer.now_unix_ms()
        history = await read_history(self.context.client, self.context.places, name)
        pauses = pauses_in_force(history, now)
        ends = [pause.end_unix_ms for pause in pauses if not pause.is_declared]
        if not ends:
            return None
        return lambda new: new if new.paused else with_pause(new, max(ends), now)

    def recording_switches(self, declared: Schedule) -> "ScheduleKind":
        """See Kind."""
        return evolve(self, declared_pause=declared.paused)

    async def versions(self, name: str) -> list[Schedule]:
        """See Kind."""
        history = await read_history(self.context.client, self.context.places, name)
        return [each.edit.schedule for each in history if each.edit.schedule is not None]

    async def write(
        self, name: str, old: Schedule | None, new: Schedule | None, by: str, why: str
    ) -> Move:
        """See Kind."""
        if new is not None:
            await self.context.check_storable(old, new, declared=self.stored_together)
        if old is not None and new is not None:
            tell(name, (await self.context.reschedule(old, new)).warnings, None)
        author = EditAuthor("set" if new else "remove", by, why, is_declared=True, next_period=None)
        if self.declared_pause:
            author = evolve(author, until_unix_ms=FOR_GOOD)
        elif self.declared_pause is not None:
            history = await read_history(self.context.client, self.context.places, name)
            pauses = pauses_in_force(history, self.context.timer.now_unix_ms())
            own = tuple(pause.number for pause in pauses if pause.is_declared)
            author = evolve(author, withdraws=own)
        return await self.context.prepare(name, author, old, new)

    def _comparable(self, function: str, args: Mapping[str, object]) -> dict[str, object]:
        plain, encoded = split_encoded(args)
        read, _ = readable_args(function, args, self.catalog)
        if self.catalog.codecs(function):
            read[SEAL] = None  # `build` makes it anew if it does not fit the arguments
        return plain | {
            name: Encoded(text, (marks_of([text]), read.get(name, text)))
            for name, text in encoded.items()
        }


def _arguments(schedule: Schedule) -> tuple[set[tuple[str, str]], set[tuple[str, str]]]:
    """Return the plain and the encoded arguments of a schedule, each as function and name."""
    stages = schedule.pipeline.stages if schedule.pipeline else ()
    calls = [(call.name, call.args) for stage in stages for call in stage.calls]
    calls.append((schedule.job.name, schedule.job.args))
    plain, encoded = (
        {(job, name) for job, args in calls for name in split_encoded(args)[side]}
        for side in (0, 1)
    )
    for name, value in schedule.params.items():
        (encoded if is_encoded(value) else plain).add(("", name))
    return plain, encoded
