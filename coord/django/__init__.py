"""A backend for Django's tasks, and jobs that wait for the commit of a transaction.

INSTALLED_APPS += ["coord.django"]
TASKS = {"default": {"BACKEND": "coord.django.Backend", "OPTIONS": {"enqueue": "outbox"}}}

backend.py implements Django's interface, for both frameworks (framework.py). It enqueues at a
commit through commits.py, runs tasks through running.py, and reads them through results.py.
In a deploy, signatures.py tells which worker takes a call, and releases.py whose schedules count.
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
