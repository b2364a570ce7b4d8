"""coord's side of the fleet, with nothing but its public API, so that older releases run it too."""

from benchmarks.workers.fleet_systems.job import LOAD, Call, work
from coord.workers import App, Limit

app = App()
declared = app.job(name="work", limits=("tenant.{tenant}",) if LOAD.tenants else ())(work)
job = declared.options(max_attempts=1) if LOAD.has_one_attempt else declared


@app.job(name="hold", queue=LOAD.queue_names[0])
def hold(tenant: int, since_s: float, seconds: float | None, text: str) -> int:
    """The jobs that fill the slots at the start. Workers would take `work` for a long job."""
    return work(tenant, since_s, seconds, text)


_ON_QUEUE = {queue: job.options(queue=queue) for queue in LOAD.queue_names}


def prepare() -> None:
    if LOAD.tenants:
        app.limits.set("tenant.*", Limit(concurrency=2))


def worker_command(name: str) -> list[str]:
    queues = "fleet.*" if LOAD.by_pattern else ",".join(LOAD.queue_names)
    return [
        *("coord.cli", "worker", "start", "-A", __name__, "-n", name, "-Q", queues),
        *("-c", str(LOAD.slots), "--preload", "--log-level", "warning"),
    ]


def send(calls: list[Call]) -> None:
    if calls[0].seconds is None:
        app.enqueue_many([hold.call(*call[1:]) for call in calls])
    elif len(calls) == 1:
        _ON_QUEUE[calls[0].queue].enqueue(*calls[0][1:])
    else:
        app.enqueue_many([_ON_QUEUE[call.queue].call(*call[1:]) for call in calls])
