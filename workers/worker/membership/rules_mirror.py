"""Mirrors the rules of the space, and passes them to the children with each job."""

from typing import Self

from msgspec.structs import replace

from coord.client.concurrency.beat import next_beat
from coord.client.concurrency.tasks import first_of
from coord.client.retrying import until_answered
from coord.workers.child_protocol import RunJob
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.jobs.fleet.space_rules import SpaceRules, restricted_queues, seal_rule_key
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.running.job_requests import Requests

ENCODED_CHECKPOINTS_LEVEL = 8
LEVEL_CHECK_S = 10.0


class RulesMirror(Requests):
    """The rules of a space, from the moment it is entered."""

    def __init__(self, client: JobClient, places: Places, pool: ChildPool) -> None:
        super().__init__(client, places.rules)
        self._places = places
        self._pool = pool
        self._levels = FormatLevel(client, places)
        self._restricted_queues: set[str] = set()
        self._has_older_workers = False

    async def __aenter__(self) -> Self:
        await self._read_level()
        await super().__aenter__()
        self._refresh_queues()
        self._pool.with_rules = self._with_rules
        return self

    async def run(self) -> None:
        """Keep the rules up to date, until cancelled."""
        await first_of(self._follow(), self._follow_level())

    def _with_rules(self, run: RunJob) -> RunJob:
        if not (self.requests.keys or self._has_older_workers):
            return run
        rules = SpaceRules(
            seal_rule_key(self._places, self._pool.application.source) in self.requests.keys,
            run.id.partition(":")[0] in self._restricted_queues,
            self._has_older_workers,
        )
        return replace(run, rules=rules, members=tuple(map(self._with_rules, run.members)))

    async def _follow(self) -> None:
        while True:
            await self._wait_for_changes()
            self._refresh_queues()

    def _refresh_queues(self) -> None:
        self._restricted_queues = restricted_queues(self._places, self.requests.keys)

    async def _follow_level(self) -> None:
        while True:
            await next_beat(LEVEL_CHECK_S)
            await until_answered(self._read_level)

    async def _read_level(self) -> None:
        if self._pool.application.covers_output:
            self._has_older_workers = not await self._levels.is_reached(ENCODED_CHECKPOINTS_LEVEL)
