"""Tells from a schedule's edits when its gates began to wait for their input."""

import msgspec
from attrs import frozen

from coord.recipes.parts.paging import Pages
from coord.workers.gates.conditions import Condition, RunDone, Signal, leaves
from coord.workers.gates.partitions import partition_leaves
from coord.workers.gates.run_reads import PAGE_EDITS
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job_space import JobSpace
from coord.workers.pipelines.spec import Stage


class _Stage(msgspec.Struct, frozen=True):
    name: str
    gate: Condition | None = None


class _Pipeline(msgspec.Struct, frozen=True):
    stages: tuple[_Stage, ...] = ()


class _Schedule(msgspec.Struct, frozen=True):
    pipeline: _Pipeline | None = None


class _Edit(msgspec.Struct, frozen=True):
    schedule: _Schedule | None
    at_unix_ms: int = 0


@frozen
class _Definition:
    revision: int
    unix_ms: int
    stages: frozenset[str]
    inputs: frozenset[tuple[str, str]]


@frozen
class AddedGate:
    """The edit that made a stage wait for input, and whether an older run had that stage."""

    revision: int
    unix_ms: int
    had_stage: bool


class GateHistory:
    """The past gates of one schedule. They are read once, on first use."""

    def __init__(self, job_space: JobSpace, schedule: str) -> None:
        self._job_space = job_space
        self._schedule = schedule
        self._definitions: list[_Definition] | None = None

    async def find_added_gate(self, stage: Stage, started_revision: int) -> AddedGate | None:
        """Return the edit that added a stage's input after a run had started, if there is one."""
        inputs = _list_inputs(stage.gate)
        definitions = await self._read_definitions() if inputs else []
        earlier = [old for old in definitions if old.revision < started_revision]
        if not earlier:
            return None
        added_inputs = inputs - earlier[-1].inputs
        for later in definitions[len(earlier) :]:
            if added_inputs & later.inputs:
                return AddedGate(later.revision, later.unix_ms, stage.name in earlier[-1].stages)
        return None

    async def _read_definitions(self) -> list[_Definition]:
        if self._definitions is None:
            prefix = self._job_space.places.schedules + f"history/{self._schedule}/".encode()
            self._definitions = [
                _summarize(kv.mod_revision, edit)
                async for page in Pages(self._job_space.client, prefix, limit=PAGE_EDITS)
                for kv in page.kvs
                if (edit := decode_as(kv.value, _Edit))
            ]
        return self._definitions


def _summarize(revision: int, edit: _Edit) -> _Definition:
    pipeline = edit.schedule.pipeline if edit.schedule else None
    stages = pipeline.stages if pipeline else ()
    names = frozenset(stage.name for stage in stages)
    inputs = frozenset(*_list_inputs(stage.gate) for stage in stages)
    return _Definition(revision, edit.at_unix_ms, names, inputs)


def _list_inputs(gate: Condition | None) -> set[tuple[str, str]]:
    """Return the kind and name of each queue, schedule and signal that can outdate a stage."""
    return {
        *(("queue", leaf.queue) for leaf in partition_leaves(gate)),
        *(("schedule", leaf.schedule) for leaf in leaves(gate) if isinstance(leaf, RunDone)),
        *(("signal", leaf.name) for leaf in leaves(gate) if isinstance(leaf, Signal)),
    }
