"""The ready-made roles for jobs, such as `worker` and `viewer`.

predefined         the permissions of each role
renewal            updates stored roles after an upgrade (no I/O)
older_permissions  recognizes the roles of a release that stored no recipes
"""

from coord.workers.roles.predefined import enqueuer, operator, reviewer, signaller, viewer, worker

__all__ = ["enqueuer", "operator", "reviewer", "signaller", "viewer", "worker"]
