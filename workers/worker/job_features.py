"""Prepares the code that a worker needs for jobs with schedules, limits, gates, pipelines or steps.

Plain jobs need none of that code, so the worker's modules import it with `lazy`, at its first use.
An upgrade in place must not take it away, because a job may need it after its function has run. So
shortly after its start, a worker keeps a compressed copy of the code, from which it then imports.
"""

import sys
from collections.abc import Iterator
from typing import Any

from coord.process.kept_code import keep_code
from coord.process.lazy_imports import lazy_target, resolve_global

_PACKAGES = ("coord.workers.service.", "coord.workers.worker.")
_WITH_FALLBACK = (
    "coord.workers.service.declaration_keeper",  # the start or the reload fails
    "coord.workers.service.worker_process",  # the start fails
    "coord.workers.service.worker_relay",  # the relay runs as a program
    "coord.workers.worker.membership.chores",  # a stand-in takes over
)
"""The modules whose lazy imports may fail after an upgrade in place."""


def keep_job_features() -> None:
    """Make the features importable after an upgrade in place, without importing them. This blocks.

    Raises:
        ImportError: coord was upgraded in place.
    """
    keep_code(target for target, _, _ in _find_lazy_imports())


def import_job_features() -> None:
    """Import the features now. This blocks."""
    for _, namespace, variable in _find_lazy_imports():
        resolve_global(namespace, variable)


def _find_lazy_imports() -> Iterator[tuple[str, dict[str, Any], str]]:
    """Yield the target, namespace and variable of each lazy import of coord by the worker."""
    for name, module in sys.modules.copy().items():
        if name.startswith(_PACKAGES) and name not in _WITH_FALLBACK:
            namespace = vars(module)
            for variable, value in () if "__path__" in namespace else namespace.copy().items():
                if (target := lazy_target(value)).startswith("coord."):
                    yield target, namespace, variable
