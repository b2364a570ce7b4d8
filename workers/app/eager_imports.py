"""Imports in advance what the long-running processes of coord will need.

A program that only declares jobs imports these modules on first use. These processes could not do
that after an upgrade in place, and children would not share the memory of the modules.
"""

from coord.process.lazy_imports import import_lazy_targets

_FOR_PLAIN_JOBS = (
    "coord.aio",
    "coord.client",
    "coord.process.atomic_files",
    "coord.protocol",
    "coord.recipes.parts",
    "coord.recipes.progress",
    "coord.recipes.blobs",
    "coord.transport.zmtp_channel",
    "coord.workers.app.body_guard",
    "coord.workers.app.django_setup",
    "coord.workers.app.importing",
    "coord.workers.app.job_lookup",
    "coord.workers.app.limit_names",
    "coord.workers.app.unmatched_names",
    "coord.workers.child_protocol",
    "coord.workers.codecs",
    "coord.workers.errors",
    "coord.workers.flows.plaintext",
    "coord.workers.functions",
    "coord.workers.jobs",
    "coord.workers.pipelines.results",
    "coord.workers.values",
    "coord.workers.worker_registry",
)


def import_for_plain_jobs() -> None:
    """Import what the loaded modules need to run and enqueue jobs, and to wait for them."""
    import_lazy_targets(_FOR_PLAIN_JOBS)


def import_all_features() -> None:
    """Import all that the loaded modules may need of the client and of the job framework."""
    import_lazy_targets((*_FOR_PLAIN_JOBS, "coord.recipes", "coord.workers"))
