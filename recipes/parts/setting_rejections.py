"""Records which settings have a value that running programs reject.

Only a program can run all checks of a setting. While it rejects a value, it keeps a key under
`config-rejected/KEY` with a lease, so the report ends when the value or the program is replaced.
The report contains the revision of the rejected value and the name of the process. Those of 0.13.0
are empty.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from typing import Any, Self

import msgspec

from coord.client.concurrency.tasks import first_of
from coord.errors import ErrorCode, Refused
from coord.process.user import process_name
from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import KeyStore, SessionStore
from coord.recipes.parts.paging import Pages

PREFIX = b"config-rejected/"
_TTL_MS = 30_000

log = logging.getLogger("coord")


class Rejection(msgspec.Struct, frozen=True):
    """One report. `revision` is 0 and `program` is empty if a program of 0.13.0 has written it."""

    key: bytes
    revision: int
    program: str

    @classmethod
    def decode(cls, kv: KeyValue) -> Self:
        """Return the report in a key under `PREFIX`."""
        revision, _, program = kv.value.partition(b" ")
        return cls(
            kv.key.removeprefix(PREFIX).rpartition(b"\0")[0],
            int(revision[:20]) if revision.isdigit() else 0,
            program.decode(errors="replace"),
        )


async def report_rejections(
    client: SessionStore,
    revisions: Mapping[bytes, int],
    until: Callable[[], Coroutine[Any, Any, None]],
) -> None:
    """Report settings as rejected until `until()` returns or the lease is lost."""
    try:
        async with client.session(ttl=_TTL_MS / 1000) as session:
            for key, revision in revisions.items():
                report = PREFIX + key + b"\0%x" % session.lease
                await client.put(report, f"{revision} {process_name()}", lease=session.lease)
            await first_of(until(), session.lost.wait())
    except Refused as error:
        if error.code is not ErrorCode.PERMISSION_DENIED:
            raise
        log.warning("cannot report invalid settings to coord doctor: %s", error)
        await until()


async def wait_for_rejection(client: KeyStore, key: bytes, revision: int, wait_s: float) -> bool:
    """Tell whether a program reports within `wait_s` that it rejects the value of `revision`.

    Raises:
        Refused: the user may not read the reports.
    """
    reports = client.watch(PREFIX + key + b"\0", prefix=True, start_revision=revision + 1)
    with suppress(TimeoutError):
        async with asyncio.timeout(wait_s), reports as batches:
            async for batch in batches:
                if any(Rejection.decode(event.kv).revision == revision for event in batch.events):
                    return True
    return False


async def list_rejections(client: KeyStore, prefix: bytes = b"") -> list[Rejection]:
    """Return the reports about the settings under a prefix, in the order of their keys."""
    pages = Pages(client, PREFIX + prefix, limit=1_000)
    return [Rejection.decode(kv) async for page in pages for kv in page.kvs]


async def read_rejections(client: KeyStore, prefix: bytes = b"") -> Counter[str]:
    """Return how many programs reject each setting under a prefix, by its key."""
    reports = await list_rejections(client, prefix)
    return Counter(report.key.decode(errors="backslashreplace") for report in reports)
