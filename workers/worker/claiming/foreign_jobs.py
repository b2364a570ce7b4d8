"""Recognises the jobs of another application that has a function of the same name.

A job is foreign if its application and the worker's have different explicit names, and a worker of
the job's application has published that function. The second condition lets an application without
such workers, such as a web front end, enqueue jobs for another one.
"""

import asyncio
from collections.abc import Collection
from functools import partial

from coord.client.retrying import until_answered
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.fields.headers import APPLICATION
from coord.workers.jobs.fleet.functions import KnownFunctions, decode_functions, named_functions_key
from coord.workers.jobs.job import Job
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.worker.outage_log import warn
from coord.workers.worker.session_context import SessionContext

REREAD_S = 1.0  # so that the number of reads does not grow with the number of jobs
APPLICATIONS_MAX = 256  # whose functions are remembered


class ForeignJobs:
    """Reads and remembers which functions other applications have published."""

    def __init__(self, context: SessionContext) -> None:
        self._context = context
        self._published: dict[str, tuple[float, Collection[str]]] = {}
        self._read_lock = asyncio.Lock()

    def may_be_foreign(self, job: Job) -> bool:
        """Tell, without a request, whether this worker has the function but another name."""
        parameters = self._context.pool.known.functions.get(job.name)
        return parameters is not None and parameters.is_foreign_to(job.headers.get(APPLICATION, ""))

    async def find_owner(self, job: Job) -> str:
        """Return the application to which a job must be left; "" if this worker may run it."""
        if not self.may_be_foreign(job):
            return ""
        application = job.headers[APPLICATION]
        clock = asyncio.get_running_loop().time
        async with self._read_lock:  # one request serves all who were waiting for it
            valid_until_s, functions = self._published.get(application, (float("-inf"), ()))
            if valid_until_s < clock():
                on_error = warn("cluster unavailable", worker=self._context.settings.name)
                functions = await until_answered(partial(self._read, application), on_error)
                if len(self._published) >= APPLICATIONS_MAX:
                    self._published.clear()
                self._published[application] = clock() + REREAD_S, functions
        return application if job.name in functions else ""

    async def _read(self, application: str) -> Collection[str]:
        key = named_functions_key(self._context.places, application)
        with if_permitted():
            if kv := only(await self._context.client.get(key)):
                return frozenset((decode_functions(kv.value) or KnownFunctions()).functions)
        return ()
