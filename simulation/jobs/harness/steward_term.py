"""A steward's term without an election, to test single chores."""

from coord.client import ops
from coord.protocol.requests import Compare
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.steward.chore import Tenure


class HeldOffice:
    """An office that ends when `key` is deleted."""

    def __init__(self, key: bytes, token: int) -> None:
        self.key = key
        self._token = token

    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once the key is deleted."""
        return ops.created(self.key, "==", self._token)


async def new_term(client: JobClient, places: Places, timer: Timer | None = None) -> Tenure:
    """Start a term with the timer of its chores; an earlier term in the same space ends."""
    key = places.steward + b"test"
    await client.txn(success=[ops.delete(key)])
    reply = await client.put(key)
    return Tenure(JobSpace.of(client, places, timer), HeldOffice(key, reply.revision))
