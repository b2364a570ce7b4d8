"""Applies all schedules, gates, limits and quotas of one source together."""

from collections.abc import Sequence
from typing import Any

from attrs import evolve

from coord.workers.app.catalog import Catalog
from coord.workers.gates.kind import GateKind
from coord.workers.gates.store import GateStore
from coord.workers.jobs.admission.quota_usage import read_quotas
from coord.workers.jobs.store import JobStore
from coord.workers.limits.kind import LimitKind
from coord.workers.limits.store import LimitStore
from coord.workers.quotas.kind import QuotaKind
from coord.workers.reconcile.kind import Definition, Kind
from coord.workers.reconcile.plan import Change
from coord.workers.reconcile.reconciler import Reconciler, source_name
from coord.workers.schedules.changes.edits import EditContext
from coord.workers.schedules.changes.kind import ScheduleKind
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.store import ScheduleStore


class ManifestStore:
    """The manifests of one space, accessed through one client."""

    def __init__(self, jobs: JobStore, catalog: Catalog) -> None:
        self._site = client, places, timer = jobs.client, jobs.places, jobs.site.timer
        self.client = client
        self.reconciler = Reconciler(client, places, jobs.activity)
        self.limits = LimitKind(client, places)
        self.quotas = QuotaKind(client, places)
        self.gates = GateKind(client, places, timer)
        self.schedules = ScheduleKind(EditContext(client, SchedulePlaces(places), timer), catalog)

    @property
    def kinds(self) -> tuple[Kind[Any], ...]:
        """The kinds in the order of adding, so that no job starts before its limit and gate."""
        return self.limits, self.gates, self.schedules, self.quotas

    async def apply(
        self, source: str, definitions: Sequence[Definition[Any]], **settings: Any
    ) -> list[Change]:
        """Add and change what a source declares, and remove what has left it.

        Args:
            source: the name of the source.
            definitions: all that it declares.
            settings: `overwrite`, `by` and `why`.

        Raises:
            Misuse, Refused: a definition cannot be stored; nothing was changed.
            Unavailable, MaybeDone: some changes may have been made; applying again makes the rest.
        """
        source = source_name(source)
        every = await self.with_removals(source, definitions, **settings)
        await self.reconciler.diff(source, every)
        return await self.reconciler.apply(source, every)

    async def with_removals(
        self, source: str, definitions: Sequence[Definition[Any]], **settings: Any
    ) -> list[Definition[Any]]:
        """Return a source's definitions in the order of applying, followed by its removals."""
        declared = (entry.value for entry in definitions if entry.kind.name == ScheduleKind.name)
        schedules = evolve(self.schedules, stored_together=tuple(filter(None, declared)))
        kinds = [schedules if kind is self.schedules else kind for kind in self.kinds]
        return await self.reconciler.with_removals(source, definitions, kinds, **settings)

    async def conflicts(self) -> tuple[Change, ...]:
        """Return the definitions in which a change of the source has met an edit."""
        found = [await self.reconciler.conflicts(kind) for kind in self.kinds]
        return tuple(each for some in found for each in some)

    async def stored(self, source: str | None = None) -> list[Definition[Any]]:
        """Return what is stored now, with the edits of people: all, or that of one source."""
        source = source and source_name(source)
        limits = await LimitStore(*self._site).list()
        gates = await GateStore(*self._site).list()
        schedules = await ScheduleStore(*self._site).list()
        quotas, _ = await read_quotas(self.quotas.client, self.quotas.places)
        values: tuple[dict[str, Any], ...] = (
            {each.name: each.rule for each in limits if each.rule and not each.pattern},
            {gate.name: gate for gate, _ in gates},
            {each.schedule.name: each.schedule for each in schedules},
            quotas,
        )
        found = []
        for kind, named in zip(self.kinds, values, strict=True):
            records = await self.reconciler.records(kind)
            own = {name for name in records if records[name].source == source}
            found += [
                Definition(kind, name, named[name])
                for name in named
                if source is None or name in own
            ]
        return found
