"""How long small customers wait while a large one has a backlog, and how fast all jobs run.

With `--by-hand`, the queue's limit equals the worker's slots, which also works in 0.12.0.
"""

import random
import statistics
import time

import click
import msgspec

from benchmarks.jobs.limits import one_node, one_worker
from benchmarks.support.coord_cluster import PATIENCE_S, pause
from coord.workers import App, Job, Limit, State
from coord.workers.jobs.calls.new_job import NewJob


def new_job(customer: int, job_s: float) -> NewJob:
    """Return a job of a customer; customer 0 is the large one."""
    args = {"tenant": customer, "seconds": job_s}
    return NewJob("default", Job("fetch", args, limits=(f"tenant.{customer}",)))


def count_done(app: App) -> int:
    """Return the number of finished jobs."""
    return int(app.jobs.counts("default")[State.DONE])


def measure(app: App, customers: int, count: int, seconds: float, job_s: float) -> str:
    """Enqueue `count` jobs of the small customers at random times; describe the result."""
    draw = random.Random(1)
    enqueued_s = {}
    done_before = count_done(app)
    start_s = time.time()
    for number, offset_s in enumerate(sorted(draw.uniform(0, seconds) for _ in range(count))):
        pause(max(0, start_s + offset_s - time.time()))
        now_s = time.time()
        job = new_job(1 + number % (customers - 1), job_s).job
        enqueued_s[app.jobs.enqueue("default", job)] = now_s
    rate = (count_done(app) - done_before) / (time.time() - start_s)
    waits_ms = [
        1000 * (msgspec.json.decode(app.jobs.wait(job_id).result)[0] - since_s)
        for job_id, since_s in enqueued_s.items()
    ]
    percentiles = statistics.quantiles(waits_ms, n=100)
    return f"{rate:,.0f} jobs/s; wait p50 {percentiles[49]:.0f} ms, p95 {percentiles[94]:.0f} ms"


@click.command()
@click.option("--port", default=24_700, show_default=True)
@click.option("--backlog", default=100_000, show_default=True, help="Jobs of the large customer.")
@click.option("--small-jobs", default=1_000, show_default=True, help="Jobs of all the others.")
@click.option("--slots", default=16, show_default=True)
@click.option("--job-ms", default=50, show_default=True)
@click.option("--seconds", default=15.0, show_default=True, help="Length of each measurement.")
@click.option("--by-hand", is_flag=True, help="Set a concurrency instead of a fair limit.")
def main(
    port: int, backlog: int, small_jobs: int, slots: int, job_ms: int, seconds: float, by_hand: bool
) -> None:
    """Measure with 10 and with 1,000 customers."""
    job_s = job_ms / 1000
    with one_node(port, "--affinity", "none") as (cluster, app):
        app.limits.set("queue.default", Limit(slots) if by_hand else Limit(fair=True))
        app.jobs.enqueue_many([new_job(0, job_s)] * backlog)
        with one_worker(cluster, app, slots):
            deadline_s = time.time() + PATIENCE_S
            while count_done(app) < 100 * slots and time.time() < deadline_s:
                pause(0.2)  # a new steward first reads the backlog
            for customers in (10, 1_000):
                result = measure(app, customers, small_jobs, seconds, job_s)
                click.echo(f"{customers:>5} customers: {result}")


if __name__ == "__main__":
    main()
