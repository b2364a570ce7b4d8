"""Records which recipes programs use, for `coord doctor`, the console and checks of settings.

Programs that declare the same thing share the keys under `coord.recipes/PREFIX\\0KIND\\0DIGEST\\0`:

    details        what they declare
    unended        written when a program starts, and deleted when the last one ends normally
    running/LEASE  the name of each running program, under its session

The first two have a lease of a week, which programs renew daily. Members apply a user's permissions
for PREFIX to these keys too (`coord/auth/permission_set.py`). Declaring is best effort: it never
raises an error of the cluster, and a recipe works the same without it.

Cost: a read and three writes at the start, up to three writes at the end,
and a renewal every 20 s.
"""

import asyncio
import hashlib
import logging
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from enum import StrEnum
from types import TracebackType
from typing import Protocol, Self

from attrs import frozen

from coord.client import ops
from coord.client.capabilities import implements
from coord.client.concurrency.tasks import first_of
from coord.client.retrying import is_closed
from coord.errors import CoordError, ErrorCode, Misuse, Refused
from coord.process import forks as process
from coord.process.user import process_name
from coord.protocol.folders import DECLARATIONS
from coord.protocol.model import KeyValue
from coord.protocol.requests import LeaseKeepAliveReply, Txn, TxnOp
from coord.recipes.parts.closing import before_close
from coord.recipes.parts.expiry import LeaseMaker
from coord.recipes.parts.interfaces import KeptLease, KeyStore, SessionStore, only
from coord.recipes.parts.liveness import liveness_session
from coord.recipes.parts.paging import Pages

KEPT_S = 7 * 86_400
RENEWAL_S = 86_400
RUNNING_TTL_S = 60  # a killed program counts as running for this long
OUTAGE_PAUSE_S = 10
REFUSED_PAUSE_S = 3_600  # members log and count each denied request
TIMEOUT_S = 1.0  # the longest that a program waits for a declaration
_DETAILS = b"details"
_UNENDED = b"unended"
_RUNNING = b"running/"

log = logging.getLogger("coord")


class RecipeKind(StrEnum):
    """What a program does with the keys under a prefix."""

    CONFIG = "config"
    QUEUE = "queue"  #: it consumes the queue
    PARTITIONER = "partitioner"  #: it is a member
    INSTANCE = "instance"  #: it is an instance of the service
    CALLER = "caller"  #: it follows the instances of the service
    PROGRESS = "progress"  #: it reports progress


@frozen
class Declared:
    """One declaration, as read from the store.

    Attributes:
        kind, prefix, details: as passed to `Declaration`.
        programs: the names of the processes that run with this declaration.
        has_ended: all of them have stopped, and the last one ended normally.
        revision: grows whenever such a program starts, and daily while one runs.
    """

    kind: RecipeKind
    prefix: bytes
    details: bytes
    programs: tuple[str, ...]
    has_ended: bool
    revision: int

    @property
    def running(self) -> int:
        """The number of programs that run with this declaration."""
        return len(self.programs)


class _Store(SessionStore, LeaseMaker, Protocol):
    """A client that can manage leases."""

    async def keep_alive(self, lease: int) -> LeaseKeepAliveReply: ...

    async def revoke(self, lease: int) -> object: ...


class Declaration:
    """Declares that this program uses a recipe.

    Inside `async with`, the program counts as running. Entering does not wait for the cluster. The
    program has ended normally unless an `Exception` leaves the block, so cancellation, Ctrl-C
    and closing the client are normal ends. A recipe without a start and an end calls `refresh`.

    Args:
        client: sends the requests. Nothing is declared if it cannot manage leases.
        kind: what the program does.
        prefix: the recipe's prefix.
        details: anything else that readers need. Programs with equal details share one record.
        members: a prefix under which each program has a leased key, and from which it leaves before
            the block ends. A program that leaves it empty is the last one, even if a killed program
            still counts as running. Call `note_joined` whenever this program's key is created.
    """

    def __init__(
        self,
        client: KeyStore,
        kind: RecipeKind,
        prefix: bytes,
        details: bytes = b"",
        *,
        members: bytes | None = None,
    ) -> None:
        self._client = client
        self._members = members
        self._has_joined = asyncio.Event()
        self._details = details
        digest = hashlib.blake2s(details, digest_size=8).hexdigest().encode()
        self._folder = DECLARATIONS + b"\0".join((prefix, kind.encode(), digest, b""))
        self._due_s = 0.0
        self._running_key = b""
        self._task: asyncio.Task[None] | None = None
        self._pid = 0
        self._is_superseded = False
        self._storing = asyncio.Lock()

    async def refresh(self) -> None:
        """Store the declaration if that is due. Except once a day, this returns immediately."""
        loop = asyncio.get_running_loop()
        if loop.time() < self._due_s or not implements(self._client, _Store):
            return
        self._due_s = loop.time() + OUTAGE_PAUSE_S
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await self._store_details(self._client)
            pause_s = RENEWAL_S
        except (CoordError, TimeoutError) as error:
            pause_s = self._pause_after(error)
        self._due_s = loop.time() + pause_s

    @contextmanager
    def refreshing(self) -> Iterator[None]:
        """Call `refresh` whenever it is due during the block, which may wait for weeks."""

        async def refresh_when_due() -> None:
            while implements(self._client, _Store):
                await asyncio.sleep(self._due_s - asyncio.get_running_loop().time())
                await self.refresh()

        task = asyncio.create_task(refresh_when_due(), name="declaration")
        try:
            yield
        finally:
            task.cancel()  # not awaited: a cancellation there would drop what the block has claimed

    def supersede(self) -> None:
        """Delete the declaration when the block ends, unless other programs run with it."""
        self._is_superseded = True

    def note_joined(self) -> None:
        """Record the start again: while this program was no member, another may have ended last."""
        self._has_joined.set()

    async def __aenter__(self) -> Self:
        if implements(self._client, _Store):
            self._has_joined = asyncio.Event()
            self._pid = process.pid
            self._task = asyncio.create_task(self._keep(self._client), name="declaration")
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        task = self._task
        self._task = None
        if task is None or self._pid != process.pid:
            return
        try:
            async with self._briefly():
                # Interrupting the first write could leave its lease behind, empty, for a week.
                async with self._storing:
                    task.cancel()  # it closes its session concurrently with the next request
                if self._running_key and not isinstance(error, Exception):
                    await self._record_end()
        finally:
            self._running_key = b""
            if not task.cancelling():
                task.cancel()
            await asyncio.wait((task,))

    async def _keep(self, client: _Store) -> None:
        while True:
            try:
                await self._keep_under_session(client)
            except CoordError as error:
                if is_closed(error):
                    return
                await asyncio.sleep(self._pause_after(error))

    async def _keep_under_session(self, client: _Store) -> None:
        async with self._storing:
            lease = await self._store_details(client)
        async with liveness_session(client, RUNNING_TTL_S * 1000) as session:
            self._running_key = self._folder + _RUNNING + b"%x" % session.lease
            with before_close(session, self._end_briefly):
                while not session.lost.is_set():
                    self._has_joined.clear()
                    await client.txn(success=self._start_steps(lease, session))
                    with suppress(TimeoutError):
                        async with asyncio.timeout(RENEWAL_S):
                            await first_of(session.lost.wait(), self._has_joined.wait())
                    lease = await self._store_details(client)

    def _start_steps(self, lease: int, session: KeptLease) -> list[TxnOp]:
        return [
            # Again, because another program may have just superseded the details.
            ops.put(self._folder + _DETAILS, self._details, lease=lease),
            ops.put(self._folder + _UNENDED, lease=lease),
            ops.put(self._running_key, process_name(), lease=session.lease),
        ]

    async def _end_briefly(self) -> None:
        async with self._briefly():
            await self._record_end()

    @asynccontextmanager
    async def _briefly(self) -> AsyncIterator[None]:
        """End the block after `TIMEOUT_S`, or at an error of the cluster."""
        try:
            async with asyncio.timeout(TIMEOUT_S):
                yield
        except (CoordError, TimeoutError) as error:
            log.debug("cannot record the end of %r: %r", self._folder, error)

    async def _store_details(self, client: _Store) -> int:
        """Write the details or renew their lease, and return that lease."""
        key = self._folder + _DETAILS
        while True:
            kv = only(await client.get(key))
            if kv is not None and kv.lease and (await client.keep_alive(kv.lease)).ttl_ms:
                return kv.lease
            lease = (await client.grant(ttl=KEPT_S)).lease
            try:
                unchanged = ops.modified(key, "==", kv.mod_revision if kv else 0)
                reply = await client.txn([unchanged], [ops.put(key, self._details, lease=lease)])
            except Refused, Misuse:
                await client.revoke(lease)
                raise
            if reply.succeeded:
                return lease
            await client.revoke(lease)  # another program has just written the key

    async def _record_end(self) -> None:
        ending = (_UNENDED, _DETAILS) if self._is_superseded else (_UNENDED,)

        def end_if_running(count: int) -> Txn:
            is_last = ops.count(self._folder + _RUNNING, "==", count)
            return ops.txn([is_last], [ops.delete(self._folder + name) for name in ending])

        # The key is deleted in the same step, so that programs which end together have a last one.
        is_counted = ops.exists(self._running_key)
        steps: list[TxnOp] = [end_if_running(1), ops.delete(self._running_key)]
        await self._client.txn([is_counted], steps, [end_if_running(0)])
        if self._members is not None:  # separately, because a program may not be allowed to read it
            is_empty = ops.count(self._members, "==", 0)
            await self._client.txn([is_empty], [ops.delete(self._folder + _UNENDED)])

    def _pause_after(self, error: Exception) -> int:
        """Log a failed attempt, and return the seconds until the next one."""
        log.debug("cannot write the declaration %r yet: %r", self._folder, error)
        is_denied = isinstance(error, CoordError) and error.code is ErrorCode.PERMISSION_DENIED
        return REFUSED_PAUSE_S if is_denied or isinstance(error, Misuse) else OUTAGE_PAUSE_S


async def read_declarations(client: KeyStore, prefix: bytes) -> list[Declared]:
    """Return the declarations of the recipes with exactly this prefix.

    Raises:
        Refused: the user may not read them.
    """
    pages = Pages(client, DECLARATIONS + prefix + b"\0", limit=1_000)
    declarations = decode_declarations([kv async for page in pages for kv in page.kvs])
    return [declared for declared in declarations if declared.prefix == prefix]


def decode_declarations(kvs: Iterable[KeyValue]) -> list[Declared]:
    """Return the declarations in keys under `DECLARATIONS`. Unknown keys and kinds are skipped."""
    folders: dict[tuple[bytes, bytes, bytes], dict[bytes, KeyValue]] = {}
    for kv in kvs:
        match kv.key.removeprefix(DECLARATIONS).rsplit(b"\0", 3):
            case [prefix, kind, digest, name]:
                folders.setdefault((prefix, kind, digest), {})[name] = kv
    kinds = {kind.encode(): kind for kind in RecipeKind}
    return [
        Declared(
            kinds[kind],
            prefix,
            details=folder[_DETAILS].value,
            programs=tuple(
                kv.value.decode(errors="replace")
                for name, kv in folder.items()
                if name.startswith(_RUNNING)
            ),
            has_ended=_UNENDED not in folder,
            revision=folder[_DETAILS].mod_revision,
        )
        for (prefix, kind, _), folder in folders.items()
        if kind in kinds and _DETAILS in folder
    ]
