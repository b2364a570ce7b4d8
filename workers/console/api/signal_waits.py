"""List the durable functions that wait for a signal, such as the approval of a person."""

from collections import defaultdict

import msgspec
from starlette.requests import Request

from coord.client import ops
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import Pages
from coord.workers.console.console import console_of
from coord.workers.console.operation import operation
from coord.workers.formatting.job_rows import format_args
from coord.workers.jobs.job import JobId, decode_job, own_args
from coord.workers.jobs.role_fallback import if_permitted

JOBS_SEARCHED = 5_000  # of each queue
PAGE_JOBS = 1_000
IDS_LISTED = 5


class SignalWaitGroup(msgspec.Struct):
    """The jobs of one function that wait for the same signals. `ids` has the first five.

    `arguments` has the arguments of each of those as one line.
    """

    queue: str
    function: str
    signals: tuple[str, ...]
    count: int
    ids: list[str]
    arguments: dict[str, str]


class SignalWaits(msgspec.Struct):
    """`partial_queues` have more than 5,000 jobs in the state `later`; the rest is not searched."""

    groups: list[SignalWaitGroup]
    partial_queues: list[str]


@operation("GET /signal-waits")
async def list_signal_waits(request: Request) -> SignalWaits:
    """Return the durable functions that wait for a signal, by function and signal."""
    jobs = console_of(request).jobs
    waiting = defaultdict[tuple[str, str, tuple[str, ...]], list[str]](list)
    arguments: dict[str, str] = {}
    partial_queues = []
    queues = set[str]()
    with if_permitted():
        queues = await _find_queues_with_journals(request)
    for queue in sorted(queues):
        prefix = jobs.places.queue(queue).later
        searched = 0
        with if_permitted():
            async for page in Pages(jobs.client, prefix, limit=PAGE_JOBS):
                for kv in page.kvs:
                    if b"signals" in kv.value and (job := decode_job(kv.value)) and job.signals:
                        job_id = JobId.parse(f"{queue}:{kv.key.removeprefix(prefix).decode()}")
                        ids = waiting[queue, job.name, job.signals]
                        ids.append(str(job_id))
                        if len(ids) <= IDS_LISTED:
                            arguments[job_id] = format_args(own_args(job.args))
                searched += len(page.kvs)
                if page.more and searched >= JOBS_SEARCHED:
                    partial_queues.append(queue)
                    break
    groups = [
        SignalWaitGroup(*key, len(ids), listed, {job_id: arguments[job_id] for job_id in listed})
        for key, ids in waiting.items()
        for listed in [ids[:IDS_LISTED]]
    ]
    return SignalWaits(groups, partial_queues)


async def _find_queues_with_journals(request: Request) -> set[str]:
    """Return the queues that have a durable function, with one read for each."""
    jobs = console_of(request).jobs
    prefix = jobs.places.flows
    queues = set()
    start = prefix
    while kv := only(await jobs.client.get(start, range_end=ops.prefix_end(prefix), limit=1)):
        queue = kv.key.removeprefix(prefix).partition(b":")[0]
        queues.add(queue.decode())
        start = max(ops.prefix_end(prefix + queue + b":"), ops.key_after(kv.key))
    return queues
