"""LimitStore: sets and shows limits. The steward enforces them."""

import asyncio
from collections.abc import Sequence

from attrs import frozen

from coord.client import ops
from coord.protocol.requests import RangeReply, TxnOp
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.timer import Timer, WallTimer
from coord.workers.interfaces import JobClient, user_of
from coord.workers.limits.reading import LimitView, limit_names, read_limits
from coord.workers.limits.rule import Limit, check_rule, check_rule_name, encode_rule, queue_of
from coord.workers.model.job import JobId, decode_job
from coord.workers.model.names import check_name
from coord.workers.model.places import Places


@frozen
class Standing:
    """One limit of a parked job.

    Attributes:
        limit: its current state.
        ahead: number of jobs of the same queue that wait for it and are older or more urgent.
            Those with other limits take turns with this one, so it may start before them.
    """

    limit: LimitView
    ahead: int

    @property
    def is_full(self) -> bool:
        """Whether this limit admits no job now."""
        return self.limit.room == 0


class LimitStore:
    """The limits of one space, accessed through one client."""

    def __init__(
        self, client: JobClient, places: Places | None = None, timer: Timer | None = None
    ) -> None:
        self._client = client
        self._places = places or Places()
        self._timer = timer or WallTimer()

    async def set(self, name: str, rule: Limit) -> None:
        """Set the rule of a limit; it takes effect at once.

        A limit named "queue.Q" applies to the whole queue Q: its ready jobs are parked, and its
        running ones are not counted. If a limit is lowered, jobs already admitted stay admitted,
        and the new number is reached as they end. A rate starts with a full burst.

        Args:
            name: the name of the limit, or a pattern such as "tenant.*". Each limit that fits a
                pattern and has no rule of its own then has this rule, and counts its own jobs.
            rule: the rule.

        Raises:
            Misuse: the name or the rule is invalid.
        """
        check_rule_name(name)
        user = await user_of(self._client)
        steps: list[TxnOp] = [
            ops.put(self._places.rule(name), encode_rule(check_rule(rule), user)),
            ops.delete(self._places.bucket(name)),
        ]
        if queue := self._queue(name):
            steps.append(ops.put(self._places.queue(queue).limit, name))
        await self._client.txn(success=steps)

    async def remove(self, name: str) -> bool:
        """Remove the rule of a limit; its waiting jobs are admitted if their other limits allow it.

        If it fits a pattern, the rule of that applies from now on.

        Returns:
            Whether it had a rule of its own.
        """
        check_rule_name(name)
        rule = self._places.rule(name)
        steps: list[TxnOp] = [ops.delete(rule), ops.delete(self._places.bucket(name))]
        if queue := self._queue(name):
            steps.append(ops.delete(self._places.queue(queue).limit))
        return (await self._client.txn([ops.exists(rule)], steps)).succeeded

    async def list(self) -> Sequence[LimitView]:
        """Return all limits that have a rule or jobs, by name."""
        names = await limit_names(self._client, self._places)
        return tuple((await self._views(names)).values())

    async def show(self, name: str) -> LimitView:
        """Return one limit, which may have no rule."""
        return (await self._views([check_rule_name(name)]))[name]

    async def explain(self, job_id: JobId) -> Sequence[Standing]:
        """Return each limit that a parked job is under, with the jobs ahead of it.

        Returns:
            () if the job is not parked.
        """
        key = self._places.queue(job_id.queue).parked + job_id.item.encode()
        kv = only(await self._client.get(key))
        job = decode_job(kv.value) if kv else None
        if job is None:
            return ()
        views = await self._views(job.limits)
        ahead = await asyncio.gather(*(self._ahead(limit, job_id) for limit in job.limits))
        return tuple(
            Standing(views[limit], count) for limit, count in zip(job.limits, ahead, strict=True)
        )

    async def _views(self, names: Sequence[str]) -> dict[str, LimitView]:
        now_unix_ms = self._timer.now_unix_ms()
        return await read_limits(self._client, self._places, dict.fromkeys(names, 1), now_unix_ms)

    async def _ahead(self, limit: str, job_id: JobId) -> int:
        first = self._places.waiting(limit) + f"{job_id.queue}:".encode()
        own = self._places.waiting(limit) + str(job_id).encode()
        reply: RangeReply = await self._client.get(first, range_end=own, count_only=True)
        return reply.count

    def _queue(self, name: str) -> str | None:
        """Return the queue to which a limit applies as a whole."""
        queue = queue_of(name)
        return None if queue is None else check_name("queue", queue)
