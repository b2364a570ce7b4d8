"""The caller of a request, with its permissions and the answering member."""

import asyncio
import contextlib
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

import attrs

from coord.aio import Client
from coord.errors import CoordError
from coord.gateway.leader import Leader
from coord.gateway.member import Member

# Both budgets together stay below what a client of the cluster queues before it refuses requests.
_CALLS_BYTES = 16 * 1024 * 1024
_RENEWALS = 16 * 1024
CALL_BYTES = 2048  # what a call counts in addition to its request


class Budget:
    """A semaphore of which each holder takes any amount; the last one may overdraw it."""

    def __init__(self, amount: int) -> None:
        self._left = amount
        self._waiting: OrderedDict[asyncio.Future[None], int] = OrderedDict()

    def try_take(self, amount: int) -> bool:
        """Take an amount if that needs no waiting, and return whether it was taken."""
        if self._left <= 0:  # always so while others wait
            return False
        self._left -= amount
        return True

    async def take(self, amount: int) -> None:
        """Wait for an amount. If the wait is cancelled, nothing is taken."""
        if self.try_take(amount):
            return
        turn = asyncio.get_running_loop().create_future()
        self._waiting[turn] = amount
        try:
            await turn
        except asyncio.CancelledError:
            if turn.cancelled():
                self._waiting.pop(turn, None)
            else:
                self.give_back(amount)
            raise

    def give_back(self, amount: int) -> None:
        """Return an amount that was taken."""
        self._left += amount
        while self._waiting and self._left > 0:
            turn, wanted = self._waiting.popitem(last=False)
            if not turn.cancelled():
                self._left -= wanted
                turn.set_result(None)


@attrs.define(eq=False)
class Caller:
    """What a service needs to serve the calls of one user."""

    client: Client
    """A client with the permissions of the caller."""
    member: Member
    log_in: Callable[[str, str], Awaitable[str]]
    """Returns a token for a user and a password."""
    leader: Leader = attrs.field(
        init=False, default=attrs.Factory(lambda self: Leader(self.client), takes_self=True)
    )
    calls: Budget = attrs.field(init=False, factory=lambda: Budget(_CALLS_BYTES))
    """For the bytes of calls that have one response and do not wait for other clients."""
    renewals: Budget = attrs.field(init=False, factory=lambda: Budget(_RENEWALS))
    """For the renewals of leases, which must not wait behind the calls."""
    long_calls: int = attrs.field(init=False, default=0)
    """Number of calls that may take long; the user stays logged in meanwhile."""

    @contextlib.contextmanager
    def waiting(self) -> Iterator[None]:
        """Serve a call in this `with` block that may take long."""
        self.long_calls += 1
        try:
            yield
        finally:
            self.long_calls -= 1

    @contextlib.asynccontextmanager
    async def streaming(self, needs_leader: bool) -> AsyncIterator[None]:
        """Serve a stream in this `with` block, which ends without a leader if it needs one."""
        with self.waiting():
            async with self.leader.required() if needs_leader else contextlib.nullcontext():
                yield

    async def revision(self) -> int:
        """Return the current revision, if the caller may know it."""
        try:
            read = await self.client.get(b"\0", count_only=True, serializable=True)
        except CoordError:
            return self.member.revision
        return max(read.revision, self.member.revision)
