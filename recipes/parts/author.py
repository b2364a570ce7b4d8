"""Names who makes a change, for the records that people read."""

from coord.process.user import on_behalf_of, this_person
from coord.recipes.parts.interfaces import KeyStore


async def find_author(client: KeyStore) -> str:
    """Return the person whom a login proxy names, the cluster's user, or that of this machine."""
    whoami = getattr(client, "whoami", None)
    return on_behalf_of.get() or (await whoami() if whoami else "") or this_person()
