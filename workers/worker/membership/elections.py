"""A worker's part in the elections of the steward and of the waker."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from coord.client.concurrency.tasks import first_of
from coord.errors import CoordError
from coord.process.one_release import has_refused_import
from coord.recipes.parts.interfaces import KeptLease
from coord.workers.jobs.job_space import JobSpace
from coord.workers.steward.chore import Chore
from coord.workers.steward.on_demand import OnDemandChore
from coord.workers.steward.steward import Steward
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.membership.chores import on_demand_chores, permanent_chores
from coord.workers.worker.settings import WorkerSettings
lazy from coord.workers.flows.retention import RetentionChore
lazy from coord.workers.flows.waker import WakeChore

HEAD_START_S = 0.2  # for the first jobs, with which an import would compete for the CPU
PREPARE_S = 300.0  # between a candidate's checks of which chores it would need


def waker_chores() -> Sequence[Chore]:
    """Return all chores of the waker. No stand-in runs them, so they are among `job_features`."""
    return WakeChore(), RetentionChore()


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
        self._job_space = job_space
        self._steward: Steward | None = None
        self._has_flows = asyncio.Event()

    @property
    def is_steward(self) -> bool:
        """Whether this worker is the steward."""
        return self._steward is not None and self._steward.is_in_office

    async def run_for_steward(self) -> None:
        """Campaign if the settings allow it, until cancelled or a chore cannot be imported."""
        if not self._settings.steward or has_refused_import():
            return
        timer = self._job_space.timer
        on_demand = on_demand_chores(self._job_space.places, timer)
        chores = (*permanent_chores(timer), *on_demand)
        self._steward = self._create_candidate(chores, self._settings.name)
        refusals = (chore.is_refused.wait() for chore in on_demand)
        await first_of(self._steward.run(), self._prepare(on_demand), *refusals)

    async def _prepare(self, chores: Sequence[OnDemandChore]) -> None:
        """Import the chores that have work, so that a failover need not wait for that.

        This polls, because the watches of many candidates would slow every write.
        """
        pause_s = HEAD_START_S
        while not all(chore.is_imported for chore in chores):
            await asyncio.sleep(pause_s)
            pause_s = PREPARE_S
            with suppress(CoordError):  # a steward imports what it needs in any case
                for chore in () if self.is_steward else chores:
                    await chore.import_if_needed(self._job_space.client)
        await asyncio.Future()

    async def run_for_waker(self) -> None:
        """Campaign until cancelled, once the application is known to have durable functions."""
        self.check_for_flows()
        await self._has_flows.wait()
        await self._create_candidate(waker_chores(), self._settings.name, office="waker").run()

    def check_for_flows(self) -> None:
        """Start the waker campaign if there are durable functions, or this is only a steward."""
        signatures = self._pool.known.functions.values()
        if self._settings.only_steward or any(parameters.version for parameters in signatures):
            self._has_flows.set()
