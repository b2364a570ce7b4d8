"""Stores a log as a worker does."""

from coord.workers.child_protocol import LOG_PAGE_BYTES
from coord.workers.jobs.log_pages import LogEntry, LogKeys, LogPage, encode


async def store_log(jobs, job_id, started_unix_ms, output, *, attempt=1, is_complete=True):
    keys = LogKeys(jobs.places)
    for start in range(0, len(output), LOG_PAGE_BYTES):
        end = start + LOG_PAGE_BYTES
        page = LogPage(
            attempt, start, output[start:end], is_last=is_complete and end >= len(output)
        )
        await jobs.client.put(keys.page(job_id, started_unix_ms, start), encode(page))
    entry = LogEntry("convert", len(output), result_ttl_ms=60_000, group="films")
    await jobs.client.put(keys.entry(job_id, started_unix_ms), encode(entry))
