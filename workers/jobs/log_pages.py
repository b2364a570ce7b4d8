"""The stored form of logs that are too long for the record of their job.

    log/piece/ID/page/STARTED/OFFSET   a part of the output of one run       value: LogPage
    log/index/ID/STARTED               the size of that run's pages          value: LogEntry
    log/budget                         the maximum size of all pages, in decimal bytes
    log/paused                         workers store no pages while this key exists

STARTED is the start of the run in Unix ms. Pages are under `log/piece/ID`, so that every role that
can read a job can read its pages. They have no lease, because nobody knows in advance how long a
job is kept. The steward deletes them; see `steward.log_retention`.
"""

from collections import Counter
from collections.abc import Sequence

import msgspec

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.protocol.requests import DeleteRange
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.job import JobId
from coord.workers.jobs.keys import Places

BUDGET_BYTES_DEFAULT = 1024**3
_CHARGED_BYTES_MIN = 16 * 1024  # limits the number of logs, whose index the steward keeps in memory
_COPIED_PAGES_MAX = 32  # per transaction
_INDEX_PAGE_KEYS = 2_000


class LogPage(msgspec.Struct, frozen=True, omit_defaults=True):
    """A part of the output of one run.

    Attributes:
        attempt: the number of the attempt.
        start: the offset of its first byte in the output.
        data: the bytes, unless they are encoded.
        encoded: the bytes as the codecs of the application have encoded them, or "".
        origin: the offset at which the log begins. A durable function skips replayed output.
        is_last: whether the output ends with this page.
    """

    attempt: int
    start: int
    data: bytes = b""
    encoded: str = ""
    origin: int = 0
    is_last: bool = False


class LogEntry(msgspec.Struct, frozen=True):
    """The index entry of one run's pages.

    Attributes:
        function: the name of the job function.
        size_bytes: the total size of the pages.
        result_ttl_ms: how long the job is kept after it has finished.
        group: the group of the job, which may keep its outcome for longer; "" for none.
    """

    function: str
    size_bytes: int
    result_ttl_ms: int
    group: str = ""


class StoredLog(msgspec.Struct, frozen=True):
    """A run that has pages."""

    job_id: JobId
    started_unix_ms: int
    entry: LogEntry

    @property
    def charged_bytes(self) -> int:
        """How many bytes of the log budget this run uses."""
        return max(self.entry.size_bytes, _CHARGED_BYTES_MIN)


class LogKeys:
    """The keys of the stored logs of one space."""

    def __init__(self, places: Places) -> None:
        self._pieces = places.log_pieces
        self.index = places.logs + b"index/"
        self.budget = places.logs + b"budget"
        self.paused = places.logs + b"paused"

    def pages(self, job_id: JobId, started_unix_ms: int | None = None) -> bytes:
        """Return the prefix of the pages of one run, or of all runs of a job."""
        return self._pieces + job_id.encode() + b"/page/" + _run_name(started_unix_ms)

    def page(self, job_id: JobId, started_unix_ms: int, start: int) -> bytes:
        """Return the key of the page that begins at an offset."""
        return self.pages(job_id, started_unix_ms) + b"/%016x" % start

    def run_of_page(self, key: bytes) -> int:
        """Return the start time of the run that a page belongs to, in Unix ms."""
        return int(key.rsplit(b"/", 2)[1], 16)

    def entry(self, job_id: JobId, started_unix_ms: int | None = None) -> bytes:
        """Return the index key of one run, or the prefix for all runs of a job."""
        return self.index + job_id.encode() + b"/" + _run_name(started_unix_ms)

    def deletions(self, job_id: JobId, started_unix_ms: int | None = None) -> list[DeleteRange]:
        """Return the operations that delete the log of one run, or all logs of a job."""
        prefixes = (self.pages(job_id, started_unix_ms), self.entry(job_id, started_unix_ms))
        return [ops.delete(prefix, prefix=True) for prefix in prefixes]

    def decode_entry(self, kv: KeyValue) -> StoredLog | None:
        """Return the log that an index key describes; None if the key is not a valid entry."""
        job_id, _, started = kv.key.removeprefix(self.index).partition(b"/")
        try:
            entry = msgspec.msgpack.decode(kv.value, type=LogEntry)
            return StoredLog(JobId.parse(job_id.decode()), int(started, 16), entry)
        except (Misuse, ValueError, *UNREADABLE):
            return None


def _run_name(started_unix_ms: int | None) -> bytes:
    """Format a run's start time as part of a key; b"" for None, which selects all runs."""
    return b"" if started_unix_ms is None else b"%016x" % started_unix_ms


def encode(record: LogPage | LogEntry) -> bytes:
    """Return a page or an index entry as it is stored."""
    return msgspec.msgpack.encode(record)


def decode_page(value: bytes) -> LogPage | None:
    """Return a decoded page; None if the value is not a page."""
    try:
        return msgspec.msgpack.decode(value, type=LogPage)
    except UNREADABLE:
        return None


async def read_budget(client: KeyStore, places: Places) -> int:
    """Return how many bytes of logs a space may store."""
    kv = only(await client.get(LogKeys(places).budget))
    return int(kv.value) if kv is not None and kv.value.isdigit() else BUDGET_BYTES_DEFAULT


async def read_usage(client: KeyStore, places: Places) -> Counter[str]:
    """Return how many bytes of the budget each job function uses."""
    keys = LogKeys(places)
    usage = Counter[str]()
    async for reply in Pages(client, keys.index, limit=_INDEX_PAGE_KEYS):
        for log in filter(None, map(keys.decode_entry, reply.kvs)):
            usage[log.entry.function] += log.charged_bytes
    return usage


async def delete_logs(client: KeyStore, places: Places, job_ids: Sequence[JobId]) -> None:
    """Delete the stored logs of some jobs, in one transaction."""
    keys = LogKeys(places)
    if job_ids:
        await client.txn(success=[*keys.deletions(job_id) for job_id in job_ids])


async def move_logs(client: KeyStore, places: Places, old_id: JobId, new_id: JobId) -> None:
    """Store the logs of a moved job under its new ID."""
    keys = LogKeys(places)
    # The index comes first, so that the steward can delete an incomplete copy.
    for prefix_of in (keys.entry, keys.pages):
        old_prefix = prefix_of(old_id)
        async for reply in Pages(client, old_prefix, limit=_COPIED_PAGES_MAX):
            if not reply.kvs:
                return
            copies = [
                ops.put(prefix_of(new_id) + kv.key.removeprefix(old_prefix), kv.value)
                for kv in reply.kvs
            ]
            await client.txn(success=copies)
    await delete_logs(client, places, [old_id])
