"""The job of `large_results`, for coord or for Celery, depending on the environment."""

import os
import random

_OFFSETS = 3_000_000
_TEXT = random.Random(0).randbytes(2_000_000).hex()


def page(number: int, size_bytes: int) -> str:
    """Return a text that takes almost no time to make, and that compresses only to about half."""
    start = number * 104_729 % _OFFSETS
    return _TEXT[start : start + size_bytes]


if url := os.environ.get("COORD_BENCH_CELERY_URL"):
    from celery import Celery

    celery = Celery("large", broker=url, backend=url)
    celery.conf.update(task_acks_late=True, worker_prefetch_multiplier=32)
    celery_page = celery.task(name="page")(page)
else:
    from coord.workers import App

    app = App()
    coord_page = app.job(page)
