"""The application that Celery's brokers are measured with; CELERY_BROKER_URL says which."""

import os
import time

from celery import Celery

app = Celery("measured")
app.conf.update(broker_connection_retry_on_startup=True, worker_send_task_events=False)
app.conf.task_track_started = bool(os.environ.get("BENCH_TRACK_STARTED"))


@app.task(name="noop")
def noop(number: int) -> int:
    return number


@app.task(name="note", acks_late=True, reject_on_worker_lost=True)
def note(number: int, path: str, seconds: float) -> None:
    """Work for a while; say in a file when that begins and ends."""
    _say(path, f"begun {number} {time.time():.3f}")
    time.sleep(seconds)
    _say(path, f"ended {number} {time.time():.3f}")


def _say(path: str, line: str) -> None:
    with open(path, "a", encoding="utf-8") as file:
        file.write(f"{line}\n")
