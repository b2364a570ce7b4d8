"""Applies all schedules, gates, limits and quotas of one source together."""

from collections.abc import Sequence
from typing import Any

from attrs import evolve

from coord.workers.functions.catalog import Catalog
from coord.workers.gates.kind import GateKind
from coord.workers.gates.store import GateStore
from coord.workers.jobs.admission.quota_usage import read_quotas
from coord.workers.jobs.store import JobStore
from coord.workers.limits.kind import LimitKind
from coord.workers.limits.quotas.kind import QuotaKind
from coord.workers.limits.store import LimitStore
from coord.workers.reconcile.kind import Definition, Kind
from coord.workers.reconcile.plan import Change
from coord.workers.reconcile.reconciler import Reconciler, source_name
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.edits.kind import ScheduleKind
lazy from coord.workers.schedules.store import ScheduleStore


class ManifestStore:
    """The manifests of one space, accessed through one client."""

    def __init__(self, jobs: JobStore, catalog: Catalog) -> None:
        client = jobs.client
        places = jobs.places
        self._job_space = jobs.job_space
        self.client = client
        self.reconciler = Reconciler(client, places, jobs.activity)
        self.limits = LimitKind(client, places)
        self.quotas = QuotaKind(client, places)
        self.gates = GateKind(client, places, jobs.job_space.timer)
        self.schedules = ScheduleKind(EditContext(jobs.job_space), catalog)

    @property
    def kinds(self) -> tuple[Kind[Any], ...]:
        """The kinds in the order of adding, so that no job starts before its limit and gate."""
        return self.limits, self.gates, self.schedules, self.quotas

    async def apply(
        self, source: str, definitions: Sequence[Definition[Any]], **settings: Any
    ) -> list[Change]:
        """Store a source's definitions, and remove those that it no longer declares.

        Args:
            source: the name of the source.
            definitions: all that it declares.
            settings: `overwrite`, `by` and `why`.

        Raises:
            Misuse, Refused: a definition cannot be stored; nothing was changed.
            Unavailable, MaybeDone: some changes may have been made; applying again makes the rest.
        """
        source = source_name(source)
        all_definitions = await self.with_removals(source, definitions, **settings)
        # Validate everything first, so that an invalid definition changes nothing.
        await self.reconciler.diff(source, all_definitions)
        return await self.reconciler.apply(source, all_definitions)

    async def with_removals(
        self, source: str, definitions: Sequence[Definition[Any]], **settings: Any
    ) -> list[Definition[Any]]:
        """Return a source's definitions in the order of applying, followed by its removals."""
        declared = (entry.value for entry in definitions if entry.kind.name == ScheduleKind.name)
        schedules = evolve(self.schedules, stored_together=tuple(filter(None, declared)))
        kinds = [schedules if kind is self.schedules else kind for kind in self.kinds]
        return await self.reconciler.with_removals(source, definitions, kinds, **settings)

    async def conflicts(self) -> tuple[Change, ...]:
        """Return the definitions in which a source's change conflicts with a manual edit."""
        conflicts_by_kind = [await self.reconciler.conflicts(kind) for kind in self.kinds]
        return tuple(*conflicts for conflicts in conflicts_by_kind)

    async def stored(self, source: str | None = None) -> list[Definition[Any]]:
        """Return the stored definitions with their manual edits, optionally of one source."""
        source = source and source_name(source)
        limits = await LimitStore(self._job_space).list()
        gates = await GateStore(self._job_space).list()
        schedules = await ScheduleStore(self._job_space).list()
        quotas, _ = await read_quotas(self.quotas.client, self.quotas.places)
        values: tuple[dict[str, Any], ...] = (
            {limit.name: limit.rule for limit in limits if limit.rule and not limit.pattern},
            {gate.name: gate for gate, _ in gates},
            {listed.schedule.name: listed.schedule for listed in schedules},
            quotas,
        )
        definitions = []
        for kind, values_by_name in zip(self.kinds, values, strict=True):
            records = await self.reconciler.records(kind)
            source_names = {name for name in records if records[name].source == source}
            definitions += [
                Definition(kind, name, values_by_name[name])
                for name in values_by_name
                if source is None or name in source_names
            ]
        return definitions
