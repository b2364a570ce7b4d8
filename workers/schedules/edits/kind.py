"""Schedules as something that a program or a file declares; see `coord.workers.reconcile`."""

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, ClassVar

from attrs import Factory, evolve, field, frozen
from msgspec.structs import replace

from coord.errors import Misuse
from coord.workers.codecs.params import decode_run_params
from coord.workers.codecs.type_notes import unseal_note_headers
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.fields.encoded import SEAL, is_encoded, marks_of, split_encoded
from coord.workers.jobs.fields.type_notes import NOTE_HEADER, notes_in_headers
from coord.workers.jobs.lifecycle import retry_time
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.pipelines.items.encoded_constants import keep_constants, without_former_constants
from coord.workers.pipelines.passed_types import with_notes
from coord.workers.pipelines.spec import JobTemplate, map_calls
from coord.workers.reconcile.kind import Definition, Kind
from coord.workers.reconcile.merge import Attachment, Fields
from coord.workers.schedules.checks import as_meant, check_schedule, decode_schedule
from coord.workers.schedules.edits.edits import (
    EditAuthor,
    EditContext,
    report_warnings,
)
from coord.workers.schedules.edits.history import pauses_in_force, read_history
from coord.workers.schedules.edits.input_checks import check_own_input
from coord.workers.schedules.edits.repeated_sends import UnknownRecipients, is_same_push
from coord.workers.schedules.job_settings import JOB_OPTIONS, readable_args, without_declared_retry
from coord.workers.schedules.older_defaults import list_older_forms
from coord.workers.schedules.pauses.stops import with_pause
from coord.workers.schedules.schedule import (
    FOR_GOOD,
    Overlap,
    Schedule,
    decode,
    encode,
)
from coord.workers.schedules.settings import MAPPINGS, WHEN, settings_of, with_settings

# A field that is merged like a setting, but is not one: `build` applies it to the job separately.
_RETRY_FOR = "retry_for_ms"
_NOTE_FIELD = f"headers.{NOTE_HEADER}"


@frozen
class Encoded:
    """An encoded value that compares by its meaning, since each encryption gives new bytes."""

    stored: Any = field(eq=False)
    meaning: object = field(repr=False)


@frozen
class ScheduleKind(Kind[Schedule]):
    """The fields of a schedule are its settings, with one for each argument: "args.to"."""

    name: ClassVar[str] = "schedule"
    stored_as: ClassVar[type[Schedule]] = Schedule
    switches: ClassVar[frozenset[str]] = frozenset({"paused", "gaps"})
    unreported_switches: ClassVar[frozenset[str]] = frozenset({"gaps"})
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

    def is_same_entry(self, stored: Schedule, declared: Schedule) -> bool:
        """Tell whether two schedules have a job function in common."""
        stored_names = {job.name for _, job in stored.kinds_of_jobs}
        names = {job.name for _, job in declared.kinds_of_jobs}
        return stored_names == names or not stored_names.isdisjoint(names)

    def key(self, name: str) -> bytes:
        """Return the key of a schedule's definition."""
        return self.context.places.spec(name)

    def encode(self, value: Schedule) -> bytes:
        """Serialize a schedule for the store."""
        return encode(value)

    def decode(self, stored: bytes) -> Schedule | None:
        """Deserialize a schedule; None if it is invalid."""
        return decode_schedule(stored)

    def fields(self, value: Schedule) -> Fields:
        """Flatten a schedule into comparable fields, with one per argument and parameter."""
        fields = settings_of(value)
        if "cron" in fields:
            fields["cron"] = " ".join(fields["cron"].split())
        if value.pipeline is None:
            fields["args"] = self._comparable_args(value.job.name, value.job.args)
            fields["headers"] = self._comparable_headers(value.job.name, fields["headers"])
            fields |= {_RETRY_FOR: value.job.retry_for_ms} if value.job.retry_for_ms else {}
        else:
            meaning = map_calls(value.pipeline, lambda call, _: self._comparable_call(call))
            fields["pipeline"] = Encoded(value.pipeline, meaning)
        decoded_params = decode_run_params(self.catalog.app_codecs, value.params)
        fields["params"] = {
            name: Encoded(param, (marks_of([str(param)]), decoded_params[name]))
            if is_encoded(param)
            else param
            for name, param in value.params.items()
        }
        for name in MAPPINGS:
            fields |= {
                f"{name}.{key}": field_value for key, field_value in fields.pop(name, {}).items()
            }
        return fields

    def build(self, name: str, fields: Fields) -> Schedule:
        """Build and validate a schedule from its fields; the reverse of `fields`."""
        settings: dict[str, Any] = {field_name: {} for field_name in MAPPINGS}
        for field_name, value in fields.items():
            setting, is_entry, key = field_name.partition(".")
            stored = value.stored if isinstance(value, Encoded) else value
            if is_entry:
                is_marked = setting == "args" and isinstance(value, Encoded)
                marks = marks_of([stored]) if is_marked else {}
                settings[setting] |= {key: stored} | marks
            else:
                settings[setting] = stored
        retry_for_ms = settings.pop(_RETRY_FOR, 0)
        schedule = with_settings(name, None, settings, self.catalog)
        schedule = replace(schedule, job=retry_time.with_retry_for(schedule.job, retry_for_ms))
        check_schedule(schedule)
        return schedule

    async def normalize(self, value: Schedule) -> Schedule:
        """Return the schedule without a `retry_for` that its function declares."""
        declared = self.catalog.options(value.job.name) if value.job.retry_for_ms else None
        return without_declared_retry(value, declared)

    def list_older_forms(self, value: Schedule) -> Iterable[Schedule]:
        """Return the schedule with the headers and the defaults of earlier releases."""
        return list_older_forms(value)

    def groups(self, stored: Fields, declared: Fields) -> Iterable[Collection[str]]:
        """Yield the fields that merge as a unit, so that unlike rules or jobs are not mixed."""
        for field_name in {*stored, *declared}:
            if field_name.startswith(_NOTE_FIELD):
                yield Attachment(f"args.{field_name.removeprefix(_NOTE_FIELD)}", field_name)
        yield ("holidays", "working_days", "days_off")
        if Overlap.MERGE in (stored.get("overlap"), declared.get("overlap")):
            yield ("overlap", "catch_up", "catch_up_ms")
        if stored.keys() & WHEN != declared.keys() & WHEN:
            yield WHEN
        backoffs = filter(None, (stored.get("backoff"), declared.get("backoff")))
        is_patient = any(backoff.patient for backoff in backoffs)
        if _RETRY_FOR in stored or _RETRY_FOR in declared or is_patient:
            yield (_RETRY_FOR, "attempts_max", "backoff")
        if stored.get("job") != declared.get("job"):
            job_fields = ("job", "pipeline", "args", _RETRY_FOR, *JOB_OPTIONS)
            yield [
                field_name
                for field_name in {*stored, *declared}
                if field_name.partition(".")[0] in job_fields
            ]

    def check_comparable(self, stored: Schedule, declared: Schedule) -> None:
        """Refuse plain arguments in place of encoded ones, unless the application gives them."""
        stored_plain, stored_encoded = _split_argument_names(stored)
        declared_plain, declared_encoded = _split_argument_names(declared)
        is_unsealing = any(name == SEAL for _, name in stored_encoded - declared_encoded)
        if self.catalog.app is None and (
            declared_plain & (stored_encoded - stored_plain) or is_unsealing
        ):
            detail = f"schedule {stored.name} has encoded arguments, which would become plain text"
            raise Misuse(f"{detail}; name its application with -A")

    async def find_blocked_fields(self, stored: Schedule, new: Schedule) -> Collection[str]:
        """Block the new time of a partly sent push whose recipients are unknown, with a warning."""
        try:
            if is_same_push(stored, new):
                await self.context.reschedule(stored, new)
        except UnknownRecipients as error:
            warning = (
                f"its new time is not applied, because {error.reason}. Continue its last run, or "
                f"send it to everybody with `coord schedule set {new.name} --at TIME --send-again`"
            )
            report_warnings(new.name, [warning], None)
            return "at", "zone"
        return ()

    async def read_manual_switches(
        self, name: str, stored: Schedule
    ) -> Callable[[Schedule], Schedule] | None:
        """Return a function that reapplies pauses not made by a declaration; None if none."""
        if not stored.paused:
            return None
        now = self.context.timer.now_unix_ms()
        history = await read_history(self.context.client, self.context.places, name)
        pauses = pauses_in_force(history, now)
        ends = [pause.end_unix_ms for pause in pauses if not pause.is_declared]
        if not ends:
            return None
        return lambda new: new if new.paused else with_pause(new, max(ends), now)

    def recording_switches(self, declared: Schedule) -> ScheduleKind:
        """Return a copy whose `write` records whether the declaration asks for a pause."""
        return evolve(self, declared_pause=declared.paused)

    async def versions(self, name: str) -> list[Schedule]:
        """Return all versions in a schedule's history, oldest first."""
        history = await read_history(self.context.client, self.context.places, name)
        return [version.edit.schedule for version in history if version.edit.schedule is not None]

    async def write(
        self, name: str, old: Schedule | None, new: Schedule | None, by: str, why: str
    ) -> PendingTxn:
        """Validate a declared change and log its warnings; return its unsent transaction."""
        if old is not None and new is not None and new.pipeline is not None:
            pipeline = keep_constants(old.pipeline, new.pipeline, self.catalog.app_codecs)
            new = replace(new, pipeline=pipeline)
        if new is not None:
            await self.context.check_storable(old, new, declared=self.stored_together)
            await check_own_input(self.context.job_space, old, new, self.catalog)
        if old is not None and new is not None:
            report_warnings(name, (await self.context.reschedule(old, new)).warnings, None)
        author = EditAuthor("set" if new else "remove", by, why, is_declared=True, next_period=None)
        if self.declared_pause:
            author = evolve(author, until_unix_ms=FOR_GOOD)
        elif self.declared_pause is not None:
            history = await read_history(self.context.client, self.context.places, name)
            pauses = pauses_in_force(history, self.context.timer.now_unix_ms())
            declared_pauses = tuple(pause.number for pause in pauses if pause.is_declared)
            author = evolve(author, withdraws=declared_pauses)
        return await self.context.prepare(name, author, old, new)

    def _comparable_call(self, call: JobTemplate) -> JobTemplate:
        """Return a pipeline's job in a form that compares by its decoded values."""
        headers = unseal_note_headers(self.catalog.codecs(call.name), call.name, call.headers)
        call = with_notes(without_former_constants(call), notes_in_headers(headers))
        return replace(call, args=self._comparable_args(call.name, call.args))

    def _comparable_headers(self, function: str, headers: Mapping[str, str]) -> dict[str, object]:
        """Return headers in which the encoded type notes compare by their decoded values."""
        decoded = unseal_note_headers(self.catalog.codecs(function), function, headers)
        return {
            name: text
            if decoded[name] == text
            else Encoded(text, (marks_of([text]), decoded[name]))
            for name, text in headers.items()
        }

    def _comparable_args(self, function: str, args: Mapping[str, object]) -> dict[str, object]:
        """Return arguments in which the encoded ones compare by their decoded values."""
        plain, encoded = split_encoded(args)
        decoded, _ = readable_args(function, args, self.catalog)
        if self.catalog.codecs(function):
            decoded[SEAL] = None  # `build` recreates the seal if it does not fit the arguments
        return plain | {
            name: Encoded(text, (marks_of([text]), decoded.get(name, text)))
            for name, text in encoded.items()
        }


def _split_argument_names(schedule: Schedule) -> tuple[set[tuple[str, str]], set[tuple[str, str]]]:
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
