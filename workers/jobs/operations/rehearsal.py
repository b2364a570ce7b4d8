"""Finds out whether an action would be refused, by running its own code up to its first write.

A planner that repeated the action's checks instead would sooner or later disagree with them.
"""

from collections.abc import Awaitable, Callable, Iterable
from typing import Any, NoReturn, cast

from attrs import frozen

from coord.client import ops
from coord.protocol.requests import Compare, TxnOp, TxnReply
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job_space import JobSpace


async def rehearse(job_space: JobSpace, action: Callable[[JobSpace], Awaitable[object]]) -> None:
    """Raise what `action` would raise before it changes anything. Nothing is written.

    `action` must use only the job space that it is given.
    """
    client = cast("JobClient", _ReadingClient(job_space.client))
    try:
        await action(JobSpace(client, job_space.places, job_space.timer))
    except _WouldWrite:
        return


class _WouldWrite(Exception):
    """The action has passed its checks. It is no `CoordError`, which actions may handle."""


@frozen
class _ReadingClient:
    """A client that raises _WouldWrite instead of writing."""

    _client: JobClient

    def __getattr__(self, name: str) -> Any:
        return getattr(self._client, name)

    async def put(self, *arguments: Any, **options: Any) -> NoReturn:
        raise _WouldWrite

    delete = grant = put

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        request = ops.txn(compare, success, failure)
        if not ops.is_read_only(request):
            raise _WouldWrite
        return await self._client.txn(request.compare, request.success, request.failure)
