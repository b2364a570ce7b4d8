"""Names who makes a change, for the records that people read."""

from coord.process.user import this_person
from coord.recipes.parts.interfaces import KeyStore


async def find_author(client: KeyStore) -> str:
    """Return the user who has logged in, or else the user of this machine."""
    whoami = getattr(client, "whoami", None)
    return (await whoami() if whoami else "") or this_person()
