"""Blocking versions of the stores for jobs, schedules, pipelines, gates and limits.

`blocking.JobStore(client)` takes the blocking client; an application has the same as `app.jobs`.
Type checkers and editors use `blocking.pyi`, which `make api` creates.
"""

from coord.recipes.face import faces

STORES = {
    "FlowStore": "flows.store",
    "GateStore": "gates.store",
    "JobStore": "jobs.store",
    "LimitStore": "limits.store",
    "PipelineStore": "pipelines.store",
    "ScheduleStore": "schedules.store",
}

__all__ = [*STORES]
__getattr__ = faces("coord.workers", STORES)
