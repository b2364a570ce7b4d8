"""Holds: while a space has one, no worker enters it, so no job starts and no steward acts.

A worker registers only if there is no hold, and a hold is set only if no worker is registered. Both
are conditions of a transaction, so one of the two always gives way. A hold has no lease: it stays
when the command that set it is killed.

Version 0.8.0 stores a permanent hold for older workers in a space that uses partitions. This
release obeys only the keys that sort after that one.
"""

from msgspec.structs import replace

from coord.client import ops
from coord.protocol.requests import Compare, Range
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import ask
from coord.workers.jobs.keys import Places

RESTORE = b"restore"
COPY = b"copy/"
"""Followed by the prefix that is being copied."""
_LISTED_MAX = 10


def older_workers_hold(places: Places) -> bytes:
    """Return the key of the hold that applies only to workers below format level 4."""
    return places.holds + b"@level-4"


def build_holds_read(places: Places) -> Range:
    """Build a range read of up to ten holds that apply to this release."""
    first = ops.key_after(older_workers_hold(places))
    return ops.get(first, range_end=ops.prefix_end(places.holds), limit=_LISTED_MAX)


def require_no_hold(places: Places) -> Compare:
    """Return the condition that no hold applies to this release."""
    holds = build_holds_read(places)
    return replace(ops.missing(holds.key), range_end=holds.range_end)


async def read_holds(client: KeyStore, places: Places) -> tuple[str, ...]:
    """Describe the holds of a space that apply to this release."""
    reply = await ask(client, build_holds_read(places))
    return tuple(describe_hold(places, kv.key) for kv in reply.kvs)


def describe_hold(places: Places, key: bytes) -> str:
    """Describe a hold by its key, with the step that ends it."""
    name = key.removeprefix(places.holds)
    space = places.space.decode(errors="replace")
    release = "coord backup release" + ("" if places == Places() else f" --space {space}")
    if name.startswith(COPY):
        prefix = name.removeprefix(COPY).decode(errors="replace")
        return (
            f"`coord backup copy --prefix {prefix!r}` has not finished; run it again if it was"
            " interrupted"
        )
    return f"the space was restored from a backup; check its data, and run `{release}`"
