"""Finds the cost of a job that omits its cost argument, in the defaults that workers publish.

A job does not store the defaults of its function, and its producer may not know the limit's rule.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.jobs.fleet.functions import (
    KnownFunctions,
    decode_functions,
    defaults_from,
    last_functions_key,
)
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import unchanged_since
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.worker_registry import read_worker_functions


class DefaultCosts:
    """The defaults of each function, from the newest release that has it."""

    def __init__(self, client: KeyStore, places: Places) -> None:
        self._client = client
        self._places = places
        self._releases: list[KnownFunctions] = []
        self._revision = 0

    async def refresh(self) -> None:
        """Read the published functions, unless no worker has published any since the last read."""
        last_prefix = last_functions_key(self._places)
        prefixes = (last_prefix, self._places.functions)
        with if_permitted():
            unchanged = [unchanged_since(prefix, self._revision) for prefix in prefixes]
            reply = await self._client.txn(unchanged)
            if reply.succeeded:
                return
            workers = await read_worker_functions(self._client, self._places)
            workers.sort(key=lambda live: -live.worker.started_unix_ms)
            last_published, _ = await read_all(self._client, last_prefix, prefix=True)
            last_kvs = sorted(last_published.values(), key=lambda kv: -kv.mod_revision)
            releases = (
                *{live.worker.functions: live.known for live in workers}.values(),
                *(decode_functions(kv.value) for kv in last_kvs),
            )
            self._releases = list(filter(None, releases))
            self._revision = reply.revision

    def add_to(self, job: Job) -> Job:
        """Return a job with its default arguments, except those for which it has a header."""
        defaults = self._find_defaults(job.name)
        omitted = {name: value for name, value in defaults.items() if name not in job.headers}
        return replace(job, args=omitted | job.args)

    def _find_defaults(self, function: str) -> Mapping[str, object]:
        for release in self._releases:
            if parameters := release.functions.get(function):
                return defaults_from(parameters)
        return {}
