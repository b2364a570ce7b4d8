"""Imports what a worker needs for jobs with schedules, limits, gates, pipelines or steps.

Plain jobs need none of that code, so the worker's modules import it with `lazy`, and the first jobs
start without it. It cannot wait for its first use, because an upgrade in place would take it away.
So a worker imports it shortly after its start.
"""

import sys

from coord.process.lazy_imports import lazy_target, resolve_global
from coord.workers.worker.membership.chores import waker_chores

_PACKAGES = ("coord.workers.service.", "coord.workers.worker.")
_WITH_FALLBACK = (
    "coord.workers.service.declaration_keeper",  # the start or the reload fails
    "coord.workers.service.worker_process",  # the start fails
    "coord.workers.service.worker_relay",  # the relay runs as a program
    "coord.workers.worker.membership.chores",  # a stand-in takes over
)
"""The modules whose lazy imports wait for their first use."""


def import_job_features() -> None:
    """Resolve the lazy imports of coord's modules in the modules of the worker. This blocks.

    Raises:
        ReleaseChanged: coord was upgraded in place.
    """
    for name, module in sys.modules.copy().items():
        if name.startswith(_PACKAGES) and name not in _WITH_FALLBACK:
            namespace = vars(module)
            for variable, value in namespace.copy().items():
                if "__path__" not in namespace and lazy_target(value).startswith("coord."):
                    resolve_global(namespace, variable)
    waker_chores()
