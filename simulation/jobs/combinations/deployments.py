"""Deployments and an operator who change one schedule at the same time, and the check of both.

Each change has its intent as its reason, so the log alone shows what it should have done.
"""

import json
from random import Random
from typing import Any

from msgspec.structs import replace

from coord.protocol.model import EventKind
from coord.workers.declarations.store import ManifestStore
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.store import JobStore
from coord.workers.reconcile.kind import Definition, decode_record, record_key
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import Edit, Every, Overlap, Schedule, decode
from coord.workers.schedules.settings import settings_of
from coord.workers.schedules.store import ScheduleStore
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.history import PLACES
from simulation.jobs.combinations.plan import draw_gate, draw_limit
from simulation.jobs.combinations.record import Record

_OPERATOR = "operator"
_OVERWRITE = "overwrite"
_VALUES: dict[str, tuple[Any, ...]] = {
    "every_ms": (700, 1_000, 1_300),
    "jitter_ms": (0, 50, 200),
    "catch_up_ms": (60_000, 600_000, 3_600_000),
}
Settings = dict[str, Any]


class Deployments:
    """Applies a source that has a schedule and some of the gates and limits of a run."""

    def __init__(self, record: Record, jobs: JobStore, schedule: Schedule) -> None:
        self._record = record
        self._rng: Random = record.schedule.stream("deployments")
        self._manifests = ManifestStore(jobs, Catalog())
        self._schedules = ScheduleStore(jobs.client, jobs.places, jobs.job_space.timer)
        self._declared = schedule
        self._values = dict(_VALUES)
        if schedule.overlap is Overlap.MERGE:  # it refuses a catch-up window
            del self._values["catch_up_ms"]

    async def edit(self) -> None:
        """Change one setting, as an operator does."""
        name, values = self._rng.choice([*self._values.items(), ("paused", (True, False, False))])
        change = {name: self._rng.choice(values)}
        why = json.dumps(change)
        await self._schedules.edit(self._declared.name, by=_OPERATOR, why=why, **change)

    async def deploy(self) -> None:
        """Apply the next release of the source, in which little has changed."""
        rng = self._rng
        plan = self._record.plan
        store = self._manifests
        name = rng.choice([*self._values])
        value = rng.choice(_VALUES[name])
        change = {"rule": Every(interval_ms=value)} if name == "every_ms" else {name: value}
        self._declared = replace(self._declared, **change)
        source: list[Definition[Any]] = [store.schedules.definition(self._declared, ())]
        for gate in plan.gates:
            new = draw_gate(rng, gate.name, plan.queues) if rng.random() < 0.1 else gate
            source.append(Definition(store.gates, gate.name, new))
        for limit, rule in () if plan.is_steady else plan.limits.items():
            drawn = draw_limit(rng, plan.features) if rng.random() < 0.2 else rule
            source.append(store.limits.definition(limit, drawn))
        kept = [definition for definition in source if rng.random() < 0.92]
        why = _OVERWRITE if rng.random() < 0.15 else ""
        for applied_change in await store.apply(
            "release", kept, overwrite=bool(why), by="deploy", why=why
        ):
            outcome = "conflict" if applied_change.drift.conflicts else applied_change.action
            self._record.counts[f"applied to {applied_change.kind}s: {outcome}"] += 1


def check_deployments(record: Record) -> None:
    """Check that each edit and each deployment has changed all that it should, and nothing else.

    Raises:
        Violation: one has not.
    """
    history = SchedulePlaces(PLACES).histories
    records = record_key(PLACES, "schedule")
    stored: Settings | None = None
    base: Settings | None = None
    for revision, events in record.cluster.log.items():
        edit = None
        declared = base
        for event in events:
            if event.kv.key.startswith(history):
                edit = decode(event.kv.value, Edit)
            elif event.kv.key.startswith(records):
                last = decode_record(event.kv.value) if event.kind is EventKind.PUT else None
                declared = _settings(decode(last.value, Schedule)) if last else None
        after = _settings(edit.schedule) if edit else stored
        if stored and edit and edit.by == _OPERATOR:
            wanted: Settings | None = stored | json.loads(edit.why)
            record.counts["edits of schedules"] += 1
        elif stored and base and (edit.by == "deploy" if edit else declared != base):
            wanted = _deployed(base, stored, declared, bool(edit and edit.why == _OVERWRITE))
        else:
            wanted = after
        if after != wanted:
            raise Violation(f"{revision}: the schedule was changed to {after}, not to {wanted}")
        stored = after
        base = declared


def _deployed(
    base: Settings, stored: Settings, declared: Settings | None, overwrite: bool
) -> Settings | None:
    """The model of a deployment: the source, with the edits laid over it."""
    edits = {} if overwrite else {key: stored[key] for key in stored if stored[key] != base[key]}
    if declared is None:
        return stored if edits.keys() - {"paused"} else None
    return declared | edits | {"paused": stored["paused"]}


def _settings(schedule: Schedule | None) -> Settings | None:
    return None if schedule is None else settings_of(schedule)
