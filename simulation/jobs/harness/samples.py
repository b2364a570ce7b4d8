"""Sample data for overviews: a registered worker, a member's status, a waiting job."""

import msgspec

from coord.protocol.requests import MemberStatus, StatusReply
from coord.recipes.parts.line import lease_name
from coord.testing.local import LocalClient
from coord.version import VERSION
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore
from coord.workers.worker_registry import CurrentJob, WorkerEntry

VOTERS = tuple(MemberStatus(node, f"n{node}", f"p{node}", f"c{node}", True) for node in (1, 2, 3))


def entry(name: str = "w", *queues: str, jobs: tuple[CurrentJob, ...] = ()) -> WorkerEntry:
    """Return the registry entry of a worker with four slots."""
    return WorkerEntry(
        name, "box", 1, VERSION, queues or ("q",), 4, held=len(jobs), jobs=jobs, done=7
    )


async def on_the_roll(client: LocalClient, worker: WorkerEntry) -> None:
    """Register a worker."""
    await client.put(Places().workers + worker.name.encode(), msgspec.json.encode(worker))


async def in_office(client: LocalClient, name: str = "w") -> None:
    """Make a worker the elected steward."""
    lease = (await client.grant(ttl=3600)).lease
    await client.put(Places().steward + lease_name(lease), name, lease=lease)


async def ready(store: JobStore, name: str = "f", queue: str = "q", waited_ms: int = 0) -> None:
    """Enqueue a job that appears to have waited for `waited_ms`."""
    created_unix_ms = store.job_space.timer.now_unix_ms() - waited_ms
    await store.enqueue(queue, Job(name, {"secret": "s3cret"}, created_unix_ms=created_unix_ms))


def status(node: int = 1, **changes: object) -> StatusReply:
    """Return the status of one of three healthy members, led by the first, with some changes."""
    role = "leader" if node == 1 else "follower"
    reply = StatusReply(
        5, node, f"n{node}", role, 1, 3, 100, 100, 50, 0, 9, 2, 4, 1000, (), VOTERS, VERSION
    )
    return msgspec.structs.replace(reply, **changes)
