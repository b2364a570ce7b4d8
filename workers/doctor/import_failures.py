"""Records and reports that a worker could not import its application.

Such a worker exits before it registers, so it leaves a record instead. There is one record for each
list of queues. The next worker that starts with those queues deletes it; otherwise it expires.

If the space is not known, the worker uses the default space. It records nothing there if other
workers are running and its application has never run in that space.
"""

import hashlib
from collections.abc import Iterable, Iterator, Sequence

import msgspec
from msgspec.structs import replace

from coord.client import ops
from coord.doctor.finding import Finding, Subject, error, warning
from coord.durations import span_text
from coord.errors import CoordError
from coord.process.event_log import EventLog
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.fleet.functions import last_functions_key
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.job_space import JobSpace
from coord.workers.worker_registry import WorkerEntry, read_live_workers

RESTART_MS_MAX = 360_000  # Kubernetes waits up to five minutes before it restarts a container
CRASH_LOOP_FAILURES = 3
CAUSE_CHARS_MAX = 300

log = EventLog("workers")


class ImportFailure(msgspec.Struct, frozen=True):
    """The latest failed start of a worker.

    Attributes:
        app, queues: its options `-A` and `-Q`.
        host, unix_ms: where and when it failed.
        cause: the exception, which may contain user data.
        count: how many starts in a row have failed.
    """

    app: str
    queues: tuple[str, ...]
    host: str
    unix_ms: int
    cause: str
    count: int = 1

    @property
    def subject(self) -> Subject:
        """The subject of its finding."""
        return Subject("application", self.app)


async def is_used_only_by_others(job_space: JobSpace, app: str) -> bool:
    """Tell whether a space has live workers, and `app` has never run in it."""
    client = job_space.client
    reply = await client.get(last_functions_key(job_space.places, app), count_only=True)
    return not reply.count and bool(await read_live_workers(client, job_space.places))


async def record_import_failure(job_space: JobSpace, failure: ImportFailure) -> None:
    """Store a failure for a day. Raises the errors of the client."""
    client = job_space.client
    key = _key(job_space, failure.queues)
    stored = only(await client.get(key))
    previous = decode_as(stored.value, ImportFailure) if stored else None
    if previous and failure.unix_ms - previous.unix_ms < RESTART_MS_MAX:
        failure = replace(failure, count=previous.count + 1)
    failure = replace(failure, cause=failure.cause[:CAUSE_CHARS_MAX])
    lease = (await client.grant(ttl=DAY_MS / 1000)).lease
    await client.put(key, msgspec.json.encode(failure), lease=lease)
    if stored and stored.lease:  # a crash loop would otherwise leave thousands of leases
        await client.revoke(stored.lease)


async def clear_import_failure(job_space: JobSpace, queues: Sequence[str]) -> None:
    """Delete the record for these queues. An error is only logged, so that the worker continues."""
    try:
        await job_space.client.txn(success=[ops.delete(_key(job_space, queues))])
    except CoordError as failure:
        log.debug("cannot delete the record of an earlier failed start", why=str(failure))


async def read_import_failures(job_space: JobSpace) -> tuple[ImportFailure, ...]:
    """Return the records of a job space."""
    stored, _ = await read_all(job_space.client, _prefix(job_space), prefix=True)
    return tuple(filter(None, (decode_as(kv.value, ImportFailure) for kv in stored.values())))


def import_findings(
    failures: Iterable[ImportFailure], live_workers: Iterable[WorkerEntry], now_unix_ms: int
) -> Iterator[Finding]:
    """Yield an error for a worker whose work nobody does, and a warning for another crash loop."""
    workers = [worker for worker in live_workers if not worker.ending]
    for failure in failures:
        ago_ms = max(0, now_unix_ms - failure.unix_ms)
        text = (
            f"cannot be imported, so a worker on {failure.host} failed to start"
            f" {span_text(ago_ms)} ago; fix the release or deploy the previous one. For the"
            " exception, see coord doctor --with-values"
        )
        is_served = bool(workers) and all(
            any(worker.runs(queue) for worker in workers) for queue in failure.queues
        )
        if not is_served:
            yield error(failure.subject, text, failure.cause).named("import_failed", 1)
        elif failure.count >= CRASH_LOOP_FAILURES and ago_ms < RESTART_MS_MAX:
            yield warning(failure.subject, text, failure.cause).named("import_failed", 0)


def _prefix(job_space: JobSpace) -> bytes:
    return job_space.places.space + b"import-failure/"


def _key(job_space: JobSpace, queues: Sequence[str]) -> bytes:
    digest = hashlib.sha256(",".join(sorted(queues)).encode()).hexdigest()
    return _prefix(job_space) + digest[:16].encode()
