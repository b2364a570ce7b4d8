"""A worker's part in the elections of the steward and of the waker."""

import asyncio
from functools import partial

from coord.recipes.parts.interfaces import KeptLease
from coord.workers.jobs.job_space import JobSpace
from coord.workers.steward.steward import Steward
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.membership.chore_import import imported_chores
from coord.workers.worker.settings import WorkerSettings


class Elections:
    """Campaigns under one session, and runs the chores of each role while elected."""

    def __init__(
        self,
        job_space: JobSpace,
        session: KeptLease,
        settings: WorkerSettings,
        pool: ChildPool,
    ) -> None:
        timer = job_space.timer
        self._create_candidate = partial(Steward, job_space, session, job_space.places, timer)
        self._settings = settings
        self._pool = pool
        self._timer = timer
        self._steward: Steward | None = None
        self._has_flows = asyncio.Event()

    @property
    def is_steward(self) -> bool:
        """Whether this worker is the steward."""
        return self._steward is not None and self._steward.is_in_office

    async def run_for_steward(self) -> None:
        """Campaign until cancelled, if the settings allow it."""
        if self._settings.steward:
            chores = (await imported_chores()).all_chores(self._timer)
            self._steward = self._create_candidate(chores, self._settings.name)
            await self._steward.run()

    async def run_for_waker(self) -> None:
        """Campaign until cancelled, once the application is known to have durable functions."""
        # Not after the wait, by which time the code on disk may have been upgraded.
        chores = (await imported_chores()).waker_chores()
        self.check_for_flows()
        await self._has_flows.wait()
        await self._create_candidate(chores, self._settings.name, office="waker").run()

    def check_for_flows(self) -> None:
        """Start the waker campaign if there are durable functions, or this is only a steward."""
        signatures = self._pool.known.functions.values()
        if self._settings.only_steward or any(parameters.version for parameters in signatures):
            self._has_flows.set()
