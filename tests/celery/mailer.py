"""A second service on the broker of `billing.py`. Its entry "sweep" has the same name there."""

import os

from celery import Celery

app = Celery("mailer", broker=os.environ.get("BILLING_BROKER"))
app.conf.update(
    result_expires=None,
    task_routes={"mailer.*": {"queue": "mailer-periodic"}},
    beat_schedule={"sweep": {"task": "mailer.sweep", "schedule": 0.5}},
)
