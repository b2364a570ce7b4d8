"""The periodic jobs, gates and limits that an application declares, which needs no connection.

If a module calls `app.schedule`, `app.gates.set` or `app.limits.set` at import time, `coord`
commands only collect the entries. Workers and all other programs that import the module write them
to the cluster.
"""

import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Unpack, overload
lazy import logging
lazy from zoneinfo import ZoneInfo

import msgspec
from attrs import evolve

from coord.errors import Misuse
from coord.workers.app.project import find_calling_modules
from coord.workers.app.schedules import (
    Schedules,
    apply_declared_settings,
    call_or_pipeline_of,
)
from coord.workers.functions.function import JobType
from coord.workers.functions.lazy import lazy
lazy from coord.workers.app import limit_names, unmatched_names
lazy from coord.workers.declarations.owners import Owner
lazy from coord.workers.declarations.releases import Release, digest_of
lazy from coord.workers.declarations.store import ManifestStore
lazy from coord.workers.functions.call import Call
lazy from coord.workers.functions.catalog import Catalog
lazy from coord.workers.functions.foreign_tasks import is_job_function
lazy from coord.workers.gates.gate import Gate, check_gate
lazy from coord.workers.jobs.admission.limit_units import find_units
lazy from coord.workers.jobs.fields.limit_names import QUEUE, rule_names
lazy from coord.workers.jobs.interfaces import JobClient
lazy from coord.workers.jobs.keys import Places
lazy from coord.workers.limits.rule import Limit, check_rule_for, check_rule_name, name_warnings
lazy from coord.workers.pipelines.spec import Pipeline
lazy from coord.workers.reconcile.kind import Definition
lazy from coord.workers.reconcile.plan import Change
lazy from coord.workers.schedules.checks import check_rule, check_schedule
lazy from coord.workers.schedules.schedule import Schedule, When, rule_of, schedule_for
lazy from coord.workers.schedules.setting_types import ScheduleSettings

_DECORATING: Any = sentinel(
    "_DECORATING"
)  # not None, which the mistaken `task.call(...)` of Django may return


class Periodic(msgspec.Struct, frozen=True):
    """A declared schedule; hooks and codecs see its call only when it is stored."""

    when: "When"  # noqa: UP037  # stays lazy
    call: "Call[Any] | Pipeline"  # noqa: UP037
    zone: str
    settings: Mapping[str, Any]


class Declarations(Schedules):
    """The methods of `App` that declare schedules, gates and limits."""

    @overload
    def periodic[J: JobType[..., Any]](
        self,
        when: When,
        *,
        name: str = "",
        zone: str | ZoneInfo = "UTC",
        **settings: Unpack[ScheduleSettings],
    ) -> Callable[[J], J]: ...

    @overload
    def periodic(
        self,
        when: When,
        call: Call[Any] | JobType[..., Any] | Pipeline,
        *,
        name: str = "",
        zone: str | ZoneInfo = "UTC",
        **settings: Unpack[ScheduleSettings],
    ) -> None: ...

    def periodic[J: JobType[..., Any]](
        self,
        when: When,
        call: Call[Any] | JobType[..., Any] | Pipeline = _DECORATING,
        *,
        name: str = "",
        zone: str | ZoneInfo = "UTC",
        **settings: Unpack[ScheduleSettings],
    ) -> Callable[[J], J] | None:
        """Declare a schedule: `@app.periodic("0 3 * * *")` above `@app.job`, or with a call.

        This does not contact the cluster. Starting workers and `coord apply` store the declarations
        of the newest release, and remove those that you deleted from the code. Manual edits are
        kept.

        Args:
            when: a cron line, an interval such as "6h" or a timedelta, or a rule.
            call: a job with its arguments, or a pipeline. Omit it to decorate a job function.
            name: the name of the schedule; by default, the name of the function or pipeline.
            zone: the time zone of the rule.
            settings: as for `schedule`, such as `overlap`.

        Raises:
            Misuse: the schedule is invalid, its name is declared already, or the calling module
                neither creates the application nor is in its `include`.
        """
        rule = rule_of(when, str(zone))
        check_rule(rule)

        def declare(target: Any) -> Any:
            if callable(target) and not is_job_function(target):
                detail = (
                    f"app.periodic: {target!r:.100} is not a job; put @app.job below @app.periodic"
                )
                raise Misuse(detail)
            call_or_pipeline = call_or_pipeline_of(target)
            schedule_name = name or call_or_pipeline.name
            if isinstance(call_or_pipeline, Pipeline):
                schedule = Schedule.of_pipeline(schedule_name, call_or_pipeline, rule)
            else:
                schedule = schedule_for(
                    schedule_name, rule, evolve(call_or_pipeline, codecs=None).new_job(0)
                )
            schedule, _ = apply_declared_settings(schedule, settings, Catalog())
            check_schedule(schedule)
            self._declare(
                "schedule", schedule_name, Periodic(when, call_or_pipeline, str(zone), settings)
            )
            self._scheduled_jobs.update((queue, job.name) for queue, job in schedule.kinds_of_jobs)
            return target

        if call is _DECORATING:
            return declare
        declare(call)
        return None

    def declare_gate(self, gate: Gate) -> None:
        """Declare a gate. Workers store it when they start; see `periodic`.

        Raises:
            Misuse: the gate is invalid, or its name is declared already.
        """
        check_gate(gate)
        self._declare("gate", gate.name, gate)

    def declare_limit(self, name: str, rule: Limit) -> None:
        """Declare a limit. Workers store it when they start; see `periodic`.

        To limit each customer separately, give the jobs `limits=["customer.{customer}"]`, and
        declare the pattern "customer.*". A template in `name` is plain text, and causes a warning.

        With `Encryption`, a job under a limit with a `cost` stores that number unencrypted.

        Raises:
            Misuse: the name or the rule is invalid, or the name is declared already.
        """
        self._declare("limit", check_rule_name(name), check_rule_for(name, rule))
        if rule.cost and self.codecs and self.codecs.encrypts:
            self.codecs.reveal_costs = self._reveal_costs
        for warning in name_warnings(name):
            message = f"limit {name!r:.200}: {warning}"
            if any(name in job.default_options.limits for job in self._jobs.values()):
                warnings.warn(message, stacklevel=2)
            else:
                # A value can contain braces, as the route "/users/{id}" does. A Python warning
                # could fail the tests of such a program.
                logging.getLogger("coord.workers").warning(message, stacklevel=2)

    @lazy
    def _declared(self) -> dict[tuple[str, str], Any]:
        """The declarations by kind and name."""
        return {}

    @lazy
    def _scheduled_jobs(self) -> set[tuple[str, str]]:
        """The queue and the function of each job that a declared schedule enqueues."""
        return set()

    @property
    def _scheduled_queues(self) -> frozenset[str]:
        """The queues in which declared schedules and their stages run this application's jobs."""
        return frozenset(queue for queue, name in self._scheduled_jobs if name in self._jobs)

    def _reveal_costs(
        self, job: str, queue: str, limits: Iterable[str], args: Mapping[str, object]
    ) -> dict[str, int]:
        """Return the costs of a job under its declared limits, which the steward must read."""
        names = [*rule_names(limit) for limit in (QUEUE + queue, *limits)]
        rules = filter(None, (self._declared.get(("limit", name)) for name in names))
        defaults = self._jobs[job].signature.defaults if job in self._jobs else {}
        return find_units((rule.cost for rule in rules if rule.cost), {**defaults, **args})

    def _find_misspelt_limits(self, calls: Iterable[Call[Any]]) -> dict[str, str]:
        jobs_by_limit = {limit: call.name for call in calls for limit in call.options.limits}
        return {
            limit_names.rule_name(limit): limit_names.format_refusal(job, limit, suggestion)
            for limit, job in jobs_by_limit.items()
            if (suggestion := self._suggest_limit(limit))
        }

    def _suggest_limit(self, limit: str) -> str:
        """Return the declared rule that a name or template seems to misspell."""
        return limit_names.suggest_rule(limit_names.rule_name(limit), self._limits)

    @property
    def _limits(self) -> list[str]:
        """The names of the declared limits."""
        return [name for kind, name in self._declared if kind == "limit"]

    def _undeclared_limits(self, *, only_similar: bool = False) -> tuple[tuple[str, str], ...]:
        """Return a name and warning for each limit in use that has no rule.

        A template need not have a rule, so it is reported only if it resembles a declared rule.
        `only_similar` treats plain names the same way.
        """
        problems = []
        for job in self._jobs:
            options = self._declared_options(job)
            for limit in options.limits if options else ():
                name = limit_names.rule_name(limit)
                suggestion = self._suggest_limit(limit)
                is_plain = name == limit and not name.startswith("queue.") and not only_similar
                if suggestion or (is_plain and not limit_names.is_declared(name, self._limits)):
                    subject = f"job {job} at {self._origins[job].line}"
                    problems.append(
                        (name, limit_names.format_missing_rule(subject, limit, suggestion))
                    )
        return tuple(problems)

    def _find_unmatched_names(self) -> Iterator[str]:
        """Yield a warning for each declaration that seems to apply to nothing."""
        jobs = {name: job.default_options for name, job in self._jobs.items()}
        queues = {options.queue for options in jobs.values()} | self._scheduled_queues
        event_sources = set(jobs)
        for name, further_queues in (self._further_queues or {}).items():
            queues.update(further_queues)
            if name not in jobs:
                yield f"bind_queues names {name!r}, which is not a job function"
        for (kind, name), declaration in self._declared.items():
            if kind == "limit":
                yield from unmatched_names.check_limit(name, jobs, queues)
            elif kind == "gate":
                event_sources.add(name)
                subject = f"the gate {name!r}"
                yield from unmatched_names.check_queue(subject, declaration.queue, queues)
            else:
                event_sources.update((name, declaration.call.name))
        for handler, subscription in self._subscriptions.items():
            for pattern in subscription.names:
                yield from unmatched_names.check_event_filter(handler, pattern, event_sources)

    def _warn_of_limits(self, job: str, limits: Iterable[str]) -> None:
        """Warn of misspelt limits in the line that calls `options`."""
        for limit in limits:
            if suggestion := self._suggest_limit(limit):
                warnings.warn(
                    limit_names.format_missing_rule(f"job {job}", limit, suggestion), stacklevel=3
                )

    def _declare(self, kind: str, name: str, value: object) -> None:
        """Record a declaration. Raises Misuse if its name is already declared differently."""
        self._check_always_imported()
        if self._declared.setdefault((kind, name), value) != value:
            detail = f"the {kind} {name!r} is already declared; give this one another name"
            raise Misuse(detail)

    def _check_always_imported(self) -> None:
        """Reject a declaration in a module that workers may not import; they would remove it."""
        modules = find_calling_modules()
        # A module that also runs as a program is __main__ there, which workers never import.
        included_prefixes = tuple(f"{module}." for module in self.include)
        if modules[0] != "__main__" and not any(
            module == self._module or f"{module}.".startswith(included_prefixes)
            for module in modules
        ):
            detail = (
                f"workers would not import {modules[0]}, which has this declaration; write"
                " App(include="
            )
            raise Misuse(f'{detail}["{modules[0]}"])')

    @property
    def _release(self) -> tuple[str, str]:
        """The source name and digest of the declarations; see `manifest.releases`."""
        source = f"app.{self._name}"
        if not self._declared:
            return source, ""
        return source, digest_of(
            source, {" ".join(key): declaration for key, declaration in self._declared.items()}
        )

    def _release_in(self, client: JobClient, places: Places) -> Release:
        """Return this application as a release in a job space."""
        return Release(client, places, *self._release, Owner.here(self._jobs, self._declared_in))

    async def _definitions(self, manifests: ManifestStore) -> list[Definition[Any]]:
        """Convert the application's declarations to definitions that can be stored."""
        definitions: list[Definition[Any]] = []
        for (kind, name), declaration in self._declared.items():
            if kind == "schedule":
                definitions.append(
                    await self._build_periodic_definition(manifests, name, declaration)
                )
            elif kind == "gate":
                definitions.append(Definition(manifests.gates, name, declaration))
            else:
                definitions.append(manifests.limits.definition(name, declaration))
        return definitions

    async def _build_periodic_definition(
        self, manifests: ManifestStore, name: str, periodic: Periodic
    ) -> Definition[Any]:
        when = periodic.when
        call = periodic.call
        zone = periodic.zone
        return await self._definition(manifests, name, when, call, zone, **periodic.settings)

    async def _store_declarations(self) -> list[Change]:
        """Store the declarations immediately, even if workers run another release."""
        manifests = await self._manifests()
        client = (await self.store()).client
        definitions = await self._definitions(manifests)
        release = self._release_in(client, self.places)
        if not await release.has_work():
            return []
        async with release.applying():
            return await manifests.apply(release.source, definitions)
