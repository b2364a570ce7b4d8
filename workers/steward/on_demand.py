"""Starts a chore, and imports its code, when the store first has work for it.

The rule is that a chore names every prefix that it reads or watches while it has no work. As long
as those prefixes have no keys, the chore would see an empty store, where it does nothing. This also
covers work that waits for a time or for a missing key, because a stored key says what it waits for.
`tests/workers/worker/membership/test_chores.py` checks the rule by running each chore.
"""

import asyncio
import threading
from collections.abc import Callable
from functools import cache

from coord.client.concurrency.tasks import first_of
from coord.process.one_release import ReleaseChanged
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.waits import until_changed
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.steward.chore import Chore, Tenure

_import_lock = threading.Lock()  # several importing threads would leave the loop little CPU time
_imported: set[str] = set()
"""The names of the chores whose code this process has imported."""


class OnDemandChore:
    """A chore that starts once one of its prefixes has a key."""

    def __init__(self, name: str, create: Callable[[], Chore], *prefixes: bytes) -> None:
        """Describe the chore. This imports nothing.

        Args:
            name: the name of the chore in log lines.
            create: returns the chore. Its class must be imported with `lazy`.
            prefixes: cover all keys that the chore reads or watches in an empty store.
        """
        self.name = name
        self.prefixes = prefixes
        self.is_refused = asyncio.Event()
        """Set if this process can never import the chore, because coord was upgraded in place."""
        self.create = cache(create)
        """Returns the chore, always the same one."""

    @property
    def is_imported(self) -> bool:
        """Whether this process has imported the code of the chore."""
        return self.name in _imported

    def import_code(self) -> None:
        """Import the code of the chore. This blocks, so the calling loop must not hold a lease.

        Raises:
            ReleaseChanged: coord was upgraded in place.
        """
        with _import_lock:
            self.create()
        _imported.add(self.name)

    async def import_if_needed(self, client: KeyStore) -> None:
        """Import the code of the chore if the store has work for it now."""
        if not self.is_imported and await self._read_idle_revision(client) is None:
            await self._import_in_thread()

    async def run(self, tenure: Tenure) -> None:
        """Wait until the store has work for the chore, and then run it."""
        client = tenure.client
        while (revision := await self._read_idle_revision(client)) is not None:
            await first_of(
                *(
                    until_changed(client, prefix, revision, prefix=True, no_delete=True)
                    for prefix in self.prefixes
                )
            )
        if not self.is_imported:
            await self._import_in_thread()
        await self.create().run(tenure)

    async def _read_idle_revision(self, client: KeyStore) -> int | None:
        """Return a revision after which all work is written; None if there may be work already."""
        with if_permitted():  # otherwise, the chore itself knows what it can do under this role
            replies = [await client.get(prefix, prefix=True, limit=1) for prefix in self.prefixes]
            if not any(reply.kvs for reply in replies):
                return min(reply.revision for reply in replies)
        return None

    async def _import_in_thread(self) -> None:
        try:
            await asyncio.to_thread(self.import_code)
        except ReleaseChanged:
            self.is_refused.set()
            await asyncio.Future()  # until the worker has withdrawn from the election
