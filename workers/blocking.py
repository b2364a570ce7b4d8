"""Blocking versions of the stores for jobs, schedules, pipelines, gates and limits.

`blocking.JobStore(client)` takes the blocking client; an application has the same as `app.jobs`.
Type checkers and editors use `blocking.pyi`, which `make api` creates.

The blocking methods use a background thread, which `app.close()` stops. Do not call them from an
event loop. `handle.result()`, `handle.wait()`, `app.results()` and the wait methods of `app.jobs`,
`app.pipelines` and `app.gates` raise an error there, which tells you the async method to use. Other
blocking calls log a warning if they block the loop for more than a second. In a notebook, all
blocking methods are allowed.
"""

from coord.public_names import public_dir
from coord.recipes.blocking_proxy import BlockingProxy as BlockingProxy
from coord.recipes.blocking_proxy import faces

STORES = {
    "FlowStore": "flows.store",
    "GateStore": "gates.store",
    "JobStore": "jobs.store",
    "LimitStore": "limits.store",
    "PipelineStore": "pipelines.store",
    "QuotaStore": "limits.quotas.store",
    "ScheduleStore": "schedules.store",
}
_RETURNED = {"ActivityLog": "jobs.activity"}

__all__ = [*STORES, *_RETURNED]
__getattr__ = faces("coord.workers", STORES | _RETURNED)
__dir__ = public_dir(__name__)
