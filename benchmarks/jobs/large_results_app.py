"""The job of `large_results`, for coord or for Celery, depending on the environment."""

import os
import random
from collections.abc import Iterator

TIMEOUT_S = 300
_OFFSETS = 3_000_000
_TEXT = random.Random(0).randbytes(2_000_000).hex()


def page(number: int, size_bytes: int) -> str:
    """Return a text that takes almost no time to make, and that compresses only to about half."""
    start = number * 104_729 % _OFFSETS
    return _TEXT[start : start + size_bytes]


if url := os.environ.get("COORD_BENCH_CELERY_URL"):
    from celery import Celery, group

    celery = Celery("large", broker=url, backend=url)
    celery.conf.update(task_acks_late=True, worker_prefetch_multiplier=32)
    celery_page = celery.task(name="page")(page)

    def run_singly(numbers: range, size_bytes: int) -> Iterator[str]:
        """Enqueue each job, and then fetch each result."""
        handles = [celery_page.delay(number, size_bytes) for number in numbers]
        return (handle.get(timeout=TIMEOUT_S) for handle in handles)

    def run_in_bulk(numbers: range, size_bytes: int) -> Iterator[str]:
        """Enqueue all jobs in one call, and fetch their results in another."""
        calls = [celery_page.s(number, size_bytes) for number in numbers]
        return iter(group(calls).delay().get(timeout=TIMEOUT_S))

else:
    from coord.workers import App

    app = App()
    coord_page = app.job(page)

    def run_singly(numbers: range, size_bytes: int) -> Iterator[str]:
        """Enqueue each job, and then fetch each result."""
        handles = [coord_page.enqueue(number, size_bytes) for number in numbers]
        return (handle.result(timeout=TIMEOUT_S) for handle in handles)

    def run_in_bulk(numbers: range, size_bytes: int) -> Iterator[str]:
        """Enqueue all jobs in one call, and fetch their results in another."""
        handles = app.enqueue_many(coord_page.call(number, size_bytes) for number in numbers)
        results = {job.id: job.result() for job in app.results(handles, timeout=TIMEOUT_S)}
        return (results[handle.id] for handle in handles)
