"""Stores the schedules that a program sets, singly or as one source."""

from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import Any, Unpack, cast
lazy from zoneinfo import ZoneInfo

from attrs import evolve
from msgspec.structs import asdict

from coord.errors import Misuse
from coord.workers.app.stores import Stores
from coord.workers.functions.context import refuse_in_body
from coord.workers.functions.function import JobType
from coord.workers.functions.hooks import Hooks
from coord.workers.jobs.fields.headers import TRACE_HEADERS
lazy from coord.workers.app import operations
lazy from coord.workers.declarations.store import ManifestStore
lazy from coord.workers.functions.call import Call, apply_enqueue_hooks, refuse_non_calls
lazy from coord.workers.functions.catalog import Application, Catalog
lazy from coord.workers.functions.foreign_tasks import is_job_function, job_type_of
lazy from coord.workers.pipelines.spec import Pipeline
lazy from coord.workers.reconcile.kind import Definition
lazy from coord.workers.reconcile.plan import Change
lazy from coord.workers.reconcile.reconciler import (
    Collected,
    collect,
    collecting,
    is_collecting,
    log_drift,
)
lazy from coord.workers.schedules.job_keys import with_key_headers
lazy from coord.workers.schedules.schedule import Schedule, When, rule_of, schedule_for
lazy from coord.workers.schedules.setting_types import ScheduleSettings
lazy from coord.workers.schedules.settings import (
    OF_THE_EDIT,
    checked_settings,
    with_default_overlap,
    with_settings,
)


class Schedules(Stores):
    """The methods of `App` that store schedules."""

    async def schedule_async(
        self,
        name: str,
        when: When,
        call: Call[Any] | JobType[..., Any] | Pipeline,
        *,
        zone: str | ZoneInfo = "UTC",
        by: str = "",
        why: str = "",
        overwrite: bool = False,
        **settings: Unpack[ScheduleSettings],
    ) -> int:
        """Enqueue a call, or start a pipeline, whenever it is due.

        This writes to the cluster immediately, or at the commit if Django has an open transaction.
        For a schedule that is fixed in your code, use `periodic` instead.

        You can call this at every startup. It updates only the settings that differ from the
        previous call, so manual edits, pauses and removals are kept. If both the code and a person
        have changed a setting, the manual edit is kept, and the conflict is logged and recorded.

        Args:
            name: the name of the schedule.
            when: a cron line such as "0 3 * * *", a timedelta for an interval, a datetime for a
                single time, or a rule.
            call: a pipeline, a call with its options, or a job function to call without arguments.
                A scheduled job waits while another job has its unique key.
            zone: the time zone of the rule, its calendar and its runs.
            by: who changes the schedule, for the history; by default, the user of the cluster or
                of this process. With `by`, a schedule that a person has removed is created again,
                except inside `applying`.
            why: the reason, for the history.
            overwrite: also replace manual edits. A manual pause is changed only if you pass
                `paused`.
            settings: `overlap`, `jitter`, `calendar` and others, as for `ScheduleStore.edit`.

        Returns:
            The current revision of the schedule. It is 0 inside `applying` or Django's `atomic`,
            and for a schedule that stays removed.

        Raises:
            Misuse: the schedule is invalid, or would never be due; nothing was changed.
        """
        refuse_in_body("app.schedule()")
        request = name, when, call_or_pipeline_of(call), str(zone), by, why, overwrite, settings
        build = partial(self._build_declaration, *request)
        if not is_collecting() and await self._defer_async(build):
            return 0
        return await self._declare_schedule(*request)

    def schedule(
        self,
        name: str,
        when: When,
        call: Call[Any] | JobType[..., Any] | Pipeline,
        *,
        zone: str | ZoneInfo = "UTC",
        by: str = "",
        why: str = "",
        overwrite: bool = False,
        **settings: Unpack[ScheduleSettings],
    ) -> int:
        """Enqueue a call, or start a pipeline, whenever it is due.

        This writes to the cluster immediately, or at the commit if Django has an open transaction.
        For a schedule that is fixed in your code, use `periodic` instead.

        You can call this at every startup. It updates only the settings that differ from the
        previous call, so manual edits, pauses and removals are kept. If both the code and a person
        have changed a setting, the manual edit is kept, and the conflict is logged and recorded.

        Args:
            name: the name of the schedule.
            when: a cron line such as "0 3 * * *", a timedelta for an interval, a datetime for a
                single time, or a rule.
            call: a pipeline, a call with its options, or a job function to call without arguments.
                A scheduled job waits while another job has its unique key.
            zone: the time zone of the rule, its calendar and its runs.
            by: who changes the schedule, for the history; by default, the user of the cluster or
                of this process. With `by`, a schedule that a person has removed is created again,
                except inside `applying`.
            why: the reason, for the history.
            overwrite: also replace manual edits. A manual pause is changed only if you pass
                `paused`.
            settings: `overlap`, `jitter`, `calendar` and others, as for `ScheduleStore.edit`.

        Returns:
            The current revision of the schedule. It is 0 inside `applying` or Django's `atomic`,
            and for a schedule that stays removed.

        Raises:
            Misuse: the schedule is invalid, or would never be due; nothing was changed.
        """
        refuse_in_body("app.schedule()")
        request = name, when, call_or_pipeline_of(call), str(zone), by, why, overwrite, settings
        if not is_collecting() and self._defer(partial(self._build_declaration, *request)):
            return 0
        return self.wait(self._declare_schedule(*request))

    async def _declare_schedule(
        self,
        name: str,
        when: When,
        call: Call[Any] | Pipeline,
        zone: str,
        by: str,
        why: str,
        overwrite: bool,
        settings: Mapping[str, Any],
    ) -> int:
        """Do `schedule` immediately."""
        manifests = await self._manifests()
        definition = await self._definition(
            manifests, name, when, call, zone, by=by, why=why, overwrite=overwrite, **settings
        )
        # A program calls this at every start, often as an enqueuer.
        definition = evolve(definition, may_keep_older_defaults=True)
        if collect(definition):
            return 0
        await manifests.reconciler.declare(evolve(definition, recreates=bool(by)))
        return (await manifests.schedules.context.read(name))[1]

    async def _build_declaration(
        self,
        name: str,
        when: When,
        call: Call[Any] | Pipeline,
        zone: str,
        by: str,
        why: str,
        overwrite: bool,
        settings: Mapping[str, Any],
    ) -> operations.Operation:
        """Build the operation that does `schedule` after a commit."""
        schedule, stated = self._build_schedule(name, when, call, zone, settings)
        saving = operations.save_schedule(
            self, schedule, stated, by, why or settings.get("note", "")
        )
        return operations.DeclareSchedule(**asdict(saving), overwrite=overwrite)

    @contextmanager
    def applying(
        self, source: str, *, overwrite: bool = False, by: str = "", why: str = ""
    ) -> Iterator[list[Change]]:
        """Declare all schedules, gates and limits of a source in a `with` block.

        Calls to `schedule`, `gates.set` and `limits.set` take effect when the block ends without an
        exception. Entries that this source declared last time, but not this time, are then removed.
        Manual edits are kept, as for `schedule`.

        Args:
            source: a name that no other program or file of this space uses.
            overwrite, by, why: as for `schedule`.

        Yields:
            A list that is filled with the changes when the block ends.

        Raises:
            Misuse, Refused: something cannot be stored; nothing was changed.
            Unavailable, MaybeDone: some changes may have been made. Run the block again to apply
                the rest.
        """
        changes: list[Change] = []
        with collecting() as collected:
            yield changes
        changes += self.wait(self._apply(source, collected, overwrite=overwrite, by=by, why=why))

    @asynccontextmanager
    async def applying_async(
        self, source: str, *, overwrite: bool = False, by: str = "", why: str = ""
    ) -> AsyncIterator[list[Change]]:
        """Like `applying`, for `async with`."""
        changes: list[Change] = []
        with collecting() as collected:
            yield changes
        changes += await self._apply(source, collected, overwrite=overwrite, by=by, why=why)

    async def _definition(
        self,
        manifests: ManifestStore,
        name: str,
        when: When,
        call: Call[Any] | Pipeline,
        zone: str,
        /,
        *,
        by: str = "",
        why: str = "",
        overwrite: bool = False,
        **settings: Any,
    ) -> Definition[Schedule]:
        """Build the validated definition of a schedule, with hooks and codecs applied."""
        why = why or settings.get("note", "")
        schedule, stated = self._build_schedule(name, when, call, zone, settings)
        return manifests.schedules.definition(schedule, stated, overwrite=overwrite, by=by, why=why)

    def _build_schedule(
        self,
        name: str,
        when: When,
        call: Call[Any] | Pipeline,
        zone: str,
        settings: Mapping[str, Any],
    ) -> tuple[Schedule, dict[str, Any]]:
        """Return a schedule and its validated settings; this does not need the cluster."""
        rule = rule_of(when, zone)
        hooks = (*self.hooks, _Untraced()) if self.hooks else ()
        if isinstance(call, Pipeline):
            schedule = Schedule.of_pipeline(name, self._prepare_pipeline(call, hooks), rule)
        else:
            call = evolve(
                apply_enqueue_hooks(call, hooks), codecs=call.codecs or self.codecs, module=""
            )
            call = call.with_headers(with_key_headers({}, call))
            schedule = schedule_for(name, rule, call.new_job(0))
        return apply_declared_settings(schedule, settings, Catalog(cast("Application", self)))

    async def _apply(self, source: str, collected: Collected, **settings: Any) -> list[Change]:
        """Store the definitions that an `applying` block collected, and return the changes."""
        source_definitions = [
            definition.with_defaults(**settings) for definition in collected.sources.pop("", [])
        ]
        changes = []
        for name, definitions in {**collected.sources, source: source_definitions}.items():
            # An enclosing block, such as a command's preview, may collect the definitions instead.
            if not collect(*definitions, source=name):
                changes += await (await self._manifests()).apply(name, definitions, **settings)
        for change in changes:
            log_drift(change)
        return changes

    async def _manifests(self) -> ManifestStore:
        """Create a manifest store that validates jobs against this application."""
        return ManifestStore(await self.store(), Catalog(cast("Application", self)))


def call_or_pipeline_of(target: object) -> Call[Any] | Pipeline:
    """Return what a schedule starts; raise Misuse unless it is a job, a call or a pipeline."""
    if is_job_function(target):
        return job_type_of(target).call()
    if not isinstance(target, Pipeline):
        refuse_non_calls([target])
    return cast("Call[Any] | Pipeline", target)


def apply_declared_settings(
    schedule: Schedule, settings: Mapping[str, Any], catalog: Catalog
) -> tuple[Schedule, dict[str, Any]]:
    """Apply a declaration's settings to a schedule; also return the validated settings."""
    stated = checked_settings(
        {name: value for name, value in settings.items() if name not in OF_THE_EDIT}
    )
    if duplicates := stated.keys() & {
        "cron",
        "every_ms",
        "repeat",
        "at",
        "job",
        "args",
        "pipeline",
    }:
        detail = (
            f"schedule {schedule.name}: {min(duplicates)} is already set by `when` or `call`; "
            "pass it only once"
        )
        raise Misuse(detail)
    return with_settings(schedule.name, schedule, with_default_overlap(stated), catalog), stated


class _Untraced(Hooks):
    """Removes trace headers, so that a schedule's jobs do not join its creator's trace."""

    def before_enqueue(self, call: Call[object]) -> Call[object]:
        headers = call.options.headers
        other_headers = {name: headers[name] for name in headers if name not in TRACE_HEADERS}
        return evolve(call, options=evolve(call.options, headers=other_headers))
