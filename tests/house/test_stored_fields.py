"""Every stored field of the job framework has a format level, and no rewrite drops a newer one.

python -m tests.house.test_stored_fields   # prints the fields, to record those of a release
"""

import importlib
from typing import Annotated, ClassVar, get_args

import msgspec
import pytest

from coord.workers.gates.gate import GateState
from coord.workers.jobs.fields.stored_fields import NEWEST_LEVEL, OLDEST_LEVEL, Since, since
from coord.workers.jobs.job import Job
from coord.workers.pipelines.run import Run
from coord.workers.schedules.schedule import Backfill, Schedule, ScheduleState
from tests.releases.shop_site import PREVIOUS, ROOT

OF_THE_OLDEST_LEVEL = PREVIOUS / "stored-fields.txt"
NOT_STORED = (
    # Between a worker and its children, which have one version.
    "child", "child_protocol", "flows.messages", "worker", "jobs.fleet.space_rules",
    # Shown to people, or returned to programs.
    "actions",
    "console", "formatting", "pipelines.explanation", "pipelines.job_explanation",
    "job_reasons",
    "pipelines.retry_plan", "pipelines.gating.stage_partitions", "gates.explanation", "testing",
    "jobs.calls.new_job", "jobs.operations.bulk_enqueue", "doctor.failed_pushes",
    "flows.suspensions.SuspendedGroup",
    # Only kept in memory.
    "app.connections._Connected", "app.declarations.Periodic", "functions.catalog._Declaration",
    "functions.context.Declaration", "gates.released.Access",
    "jobs.admission.direct_admission._Rule", "jobs.admission.quota_guard._Measurement",
    "jobs.admission.quota_guard._Demand", "jobs.calls.options.Option",
    "jobs.lifecycle.attempts.Claimed", "jobs.lifecycle.partition_records.PartitionKeys",
    "jobs.lifecycle.transitions.Due", "jobs.log_pages.StoredLog",
    "jobs.operations.filling.FillStatus", "jobs.operations.filling.CallKeys",
    "jobs.operations.old_children.OldChild", "jobs.queries.newer_jobs.PartitionPosition",
    "jobs.queries.uncommitted._HeldCall", "jobs.queries.waits._Watch", "limits.handover._Line",
    "limits.handover._Successor", "limits.handover.FreedSlots", "steward.due._SweepResult",
    "values.allowed_classes.Allowed", "values.allowed_classes.Member",
    "values.class_traits.ClassTraits",
    "jobs.lifecycle.error_kinds.RetryKinds", "flows.dead_children",
    "jobs.fields.owners.Spawner", "jobs.operations.shared_spawns", "jobs.operations.stop_reach",
    "jobs.waiting_rows", "jobs.operations.row_cancellation", "app.operations.LocalScheduleChange",
    "app.operations._ScheduleChange", "outbox.steps", "outbox.rows.Row",
    "outbox.rows.OperationRow", "jobs.operations.receipts.Receipt",
    "jobs.queries.error_groups", "pipelines.review", "pipelines.items.comparison",
    "schedules.sheets.row_pairs",
    # Parts of records, which are only read.
    "doctor.celery_backlogs", "pipelines.repair._PauseSettings",
    "jobs.fields.type_notes._Root", "jobs.operations.last_attempts",
    "pipelines.run._Outline", "pipelines.overlap_lock", "steward.failing_jobs",
    "gates.condition_reads", "schedules.queries.due_times", "pipelines.gating.outdated",
    "pipelines.retries", "gates.run_reads", "pipelines.dependents",
    "schedules.edits.long_waits", "pipelines.gating.incomplete_upstream",
    "pipelines.added_periods", "pipelines.unchanged_runs", "pipelines.gating.gate_history",
    "pipelines.other_runs", "pipelines.items.retention",
)  # fmt: skip
"""Packages, modules and structs below `coord.workers`."""
RECORDED_IN = {
    "app": "facade",
    "builds.reports": "overview",
    "declarations": "manifest",
    "doctor": "overview",
    "functions": "app",
    "functions.publications": "jobs",
    "timetable.intervals": "jobs",
}
"""The packages in which a release had the modules and packages that have since moved."""
RECORDED_AS = {"StoredItem": "StreamItem"}
"""The names under which a release has stored the structs that have since been renamed."""
REWRITTEN = (Job, Schedule, ScheduleState, Backfill, Run, GateState)


def is_stored(path):
    return not f"{path}.".startswith(tuple(f"{each}." for each in NOT_STORED))


def recorded_package(path):
    package = path.partition(".")[0]
    return RECORDED_IN.get(path) or RECORDED_IN.get(package, package)


def stored_structs():
    """Yield each struct with a name that stays when it moves within its package."""
    for file in sorted((ROOT / "workers").rglob("[!_]*.py")):
        path = ".".join(file.relative_to(ROOT / "workers").with_suffix("").parts)
        if is_stored(path) and "\nclass " in file.read_text():
            module = importlib.import_module(f"coord.workers.{path}")
            for name, kind in vars(module).items():
                is_own = isinstance(kind, msgspec.StructMeta) and kind.__module__ == module.__name__
                if is_own and kind.__name__ == name and is_stored(f"{path}.{name}"):
                    yield f"{recorded_package(path)}.{RECORDED_AS.get(name, name)}", kind


def without_level(structs, recorded):
    levels = range(OLDEST_LEVEL + 1, NEWEST_LEVEL + 1)
    return [
        f"{name}.{field.name}"
        for name, kind in structs
        for field in msgspec.structs.fields(kind)
        if f"{name}.{field.name}" not in recorded
        and (since(field.type) or getattr(kind, "since", None)) not in levels
    ]


def structs_in(annotation):
    if isinstance(annotation, type) and issubclass(annotation, msgspec.Struct):
        yield annotation
        if annotation.__struct_config__.tag not in ("any", "all"):  # these contain themselves
            for field in msgspec.structs.fields(annotation):
                yield from structs_in(field.type)
    for each in get_args(annotation):
        yield from structs_in(each)


def test_every_stored_field_names_its_level():
    missing = without_level(stored_structs(), set(OF_THE_OLDEST_LEVEL.read_text().split()))
    assert missing == [], "annotate them with Since, or add their struct to NOT_STORED"


def test_a_field_without_a_level_is_found():
    class Grown(msgspec.Struct):
        old: int = 0
        marked: Annotated[int, Since(NEWEST_LEVEL)] = 0
        forgotten: int = 0
        too_new: Annotated[int, Since(NEWEST_LEVEL + 1)] = 0

    class New(msgspec.Struct):
        since: ClassVar[int] = NEWEST_LEVEL
        part: int = 0

    assert without_level([("G", Grown), ("N", New)], {"G.old"}) == ["G.forgotten", "G.too_new"]


@pytest.mark.parametrize("record", REWRITTEN)
def test_all_parts_of_a_rewritten_record_keep_or_refuse_unknown_fields(record):
    parts = structs_in(record)
    assert [each for each in parts if not each.__struct_config__.forbid_unknown_fields] == []


if __name__ == "__main__":
    found = {f"{name}.{each}" for name, kind in stored_structs() for each in kind.__struct_fields__}
    print("\n".join(sorted(found)))  # noqa: T201
