"""Records which settings have a value that running programs reject, for `coord doctor`.

Only a program knows the type of a setting. While it rejects a value, it keeps an empty key under
`config-rejected/KEY` with a lease, so the report ends when the value or the program is replaced.
"""

import logging
from collections import Counter
from collections.abc import Callable, Coroutine, Iterable
from typing import Any

from coord.client.concurrency.tasks import first_of
from coord.errors import ErrorCode, Refused
from coord.recipes.parts.interfaces import KeyStore, SessionStore
from coord.recipes.parts.paging import Pages

PREFIX = b"config-rejected/"
_TTL_MS = 30_000

log = logging.getLogger("coord")


async def report_rejections(
    client: SessionStore, keys: Iterable[bytes], until: Callable[[], Coroutine[Any, Any, None]]
) -> None:
    """Report settings as rejected until `until()` returns or the lease is lost."""
    try:
        async with client.session(ttl=_TTL_MS / 1000) as session:
            for key in keys:
                await client.put(PREFIX + key + b"\0%x" % session.lease, lease=session.lease)
            await first_of(until(), session.lost.wait())
    except Refused as error:
        if error.code is not ErrorCode.PERMISSION_DENIED:
            raise
        log.warning("cannot report invalid settings to coord doctor: %s", error)
        await until()


async def read_rejections(client: KeyStore) -> Counter[str]:
    """Return how many programs reject each setting, by its key."""
    reports = [kv.key async for page in Pages(client, PREFIX, limit=1_000) for kv in page.kvs]
    keys = (report.removeprefix(PREFIX).rpartition(b"\0")[0] for report in reports)
    return Counter(key.decode(errors="backslashreplace") for key in keys)
