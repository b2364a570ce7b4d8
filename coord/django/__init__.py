"""A backend for Django tasks, and helpers that enqueue jobs when a transaction commits.

INSTALLED_APPS += ["coord.django"]
TASKS = {"default": {"BACKEND": "coord.django.Backend"}}

backend.py implements the backend interface for `django.tasks` and `django_tasks` (framework.py).
commits.py enqueues tasks on commit, running.py runs them, and results.py reads their results.
task_app.py declares them as job functions, with the parameters from signatures.py.
"""

from coord.public_names import public_dir
lazy from coord.django.backend import Backend, call_of, get_app, job_id_of
lazy from coord.django.options import job_options
lazy from coord.django.schedules import periodic
lazy from coord.django.transactions import create_outbox, enqueue_in_transaction, enqueue_on_commit

__all__ = [
    "Backend",
    "call_of",
    "create_outbox",
    "enqueue_in_transaction",
    "enqueue_on_commit",
    "get_app",
    "job_id_of",
    "job_options",
    "periodic",
]
__dir__ = public_dir(__name__)
