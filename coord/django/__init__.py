"""A backend for Django tasks, and helpers that enqueue jobs when a transaction commits.

INSTALLED_APPS += ["coord.django"]
TASKS = {"default": {"BACKEND": "coord.django.Backend"}}

backend.py implements the backend interface for `django.tasks` and `django_tasks` (framework.py).
commits.py enqueues tasks on commit, running.py runs them, and results.py reads their results.
task_app.py declares them as job functions, with the parameters from signatures.py.
"""

from coord.lazy_names import lazy_names

__all__, __getattr__ = lazy_names(
    __name__,
    {
        "coord.django.backend": "Backend call_of get_app job_id_of",
        "coord.django.options": "job_options",
        "coord.django.schedules": "periodic",
        "coord.django.transactions": "create_outbox enqueue_in_transaction enqueue_on_commit",
    },
)
