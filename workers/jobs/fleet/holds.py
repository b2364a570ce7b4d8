"""Holds: while a space has one, no worker enters it, so no job starts and no steward acts.

A worker registers only if there is no hold, and a hold is set only if no worker is registered. Both
are conditions of a transaction, so one of the two always gives way. A hold has no lease: it stays
when the command that set it is killed.
"""

from coord.recipes.parts.interfaces import KeyStore
from coord.workers.jobs.keys import Places

RESTORE = b"restore"
COPY = b"copy/"
"""Followed by the prefix that is being copied."""
_LISTED_MAX = 10


async def read_holds(client: KeyStore, places: Places) -> tuple[str, ...]:
    """Describe the holds of a space."""
    found = await client.get(places.holds, prefix=True, limit=_LISTED_MAX)
    return tuple(hold_text(places, kv.key) for kv in found.kvs)


def hold_text(places: Places, key: bytes) -> str:
    """Describe a hold by its key, with the step that ends it."""
    name, space = key.removeprefix(places.holds), places.space.decode(errors="replace")
    release = "coord backup release" + ("" if places == Places() else f" --space {space}")
    if name.startswith(COPY):
        prefix = name.removeprefix(COPY).decode(errors="replace")
        return (
            f"`coord backup copy --prefix {prefix!r}` has not finished; run it again if it was"
            " interrupted"
        )
    return f"the cluster was restored with --hold; check its data, and run `{release}`"
