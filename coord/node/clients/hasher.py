"""Computes hashes of the store, of an earlier revision or of some keys, in small steps."""

import math
from collections import deque
from collections.abc import Callable, Iterator
from hashlib import blake2b

import attrs
import msgspec
from msgspec.structs import replace

from coord.errors import ErrorCode, error_from
from coord.node.clients.sealed_slices import SealedSlices
from coord.node.log.reads import WaitingRead
from coord.protocol.ids import LogIndex
from coord.protocol.requests import (
    ErrorReply,
    HashReply,
    HashSlice,
    HashSliceReply,
    HashState,
    Reply,
)
from coord.store.operations.content import Extent
from coord.store.state_machine import Store

HASHES_MAX = 64  # read frames waiting for a hash; more are refused
_GIVEN_UP = ErrorReply(int(ErrorCode.TOO_MANY_REQUESTS), "the hash took longer than its timeout")

HashOp = HashState | HashSlice


def first_hash_op(ops: tuple[object, ...]) -> HashOp:
    """Return the request of a frame that gets a hash; a frame gets only one."""
    return next((op for op in ops if isinstance(op, HashOp)), HashState())


@attrs.define
class _Hash:
    """A hash in progress. Until it ends or is dropped, the store cannot pack or free anything."""

    subject: tuple[object, ...]
    """Requests with equal subjects share a hash."""
    parts: Iterator[bytes]
    extent: Extent
    state: blake2b = attrs.field(factory=lambda: blake2b(digest_size=32))


class _Job(msgspec.Struct, frozen=True):
    """One read frame that waits for a hash."""

    read: WaitingRead
    op: HashOp
    reply: HashReply
    """The reply without the digest."""
    start: bytes | None
    deadline_ms: float
    hash: _Hash
    sealed: SealedSlices | None


class Hasher:
    """Read frames that wait for a hash. They take turns, so that a long one blocks no other."""

    def __init__(self, now_ms: Callable[[], float] = lambda: 0.0) -> None:
        self._now_ms = now_ms
        self.jobs: deque[_Job] = deque()
        """The frames that go_on() still has to answer."""
        self._slice_start: bytes | None = None  # see HashSlice
        self._sealed: dict[tuple[bytes, str], SealedSlices] = {}  # by secret and user

    def take(
        self,
        read: WaitingRead,
        store: Store,
        index: LogIndex,
        revision: int,
        user: str = "",
        secret: bytes = b"",
    ) -> Reply | None:
        """Start the hash that a frame requests, at `revision`; 0 is the current store.

        Return the reply if there is nothing to hash. A sealed slice needs the name of the `user`,
        and the `secret` of the cluster's policy.

        Raises:
            Unavailable: too many are waiting.
            Refused: the revision is compacted or in the future.
            CoordError: a sealed slice is not accepted.
        """
        op = first_hash_op(read.ops)
        if isinstance(op, HashState) and self._is_waiting(read):
            # A client repeats a slow frame. If every copy started a hash of a newer store, they
            # would take turns with the first one, which might then never finish in time.
            return None
        if len(self.jobs) >= HASHES_MAX:
            raise error_from(ErrorCode.TOO_MANY_REQUESTS, "too many hashes are being computed")
        extent = Extent()
        sealed = None
        if isinstance(op, HashSlice):
            revision = revision or store.revision
            if op.sealed:
                sealed = self._sealed_slices(secret, user)
                extent = Extent(sealed.accept(op, self._now_ms()), op.size_bytes)
            else:
                if op.start is not None:
                    self._slice_start = op.start
                extent = Extent(self._slice_start or b"", op.size_bytes)
        subject = (
            (revision, extent.start, extent.size_bytes) if revision else (index, store.revision)
        )
        shared = next((job.hash for job in self.jobs if job.hash.subject == subject), None)
        if shared is None:
            parts = store.content(revision, extent) if revision else store.snapshot()
            shared = _Hash(subject, parts, extent)
        reply = HashReply(index, store.revision, b"", revision)
        start = sealed.position if sealed else self._slice_start
        if not extent.size_bytes:
            return HashSliceReply(reply, start, b"", 0)
        if sealed:
            sealed.begin_hash(self._now_ms())
        deadline_ms = self._now_ms() + (op.timeout_ms or math.inf)
        self.jobs.append(_Job(read, op, reply, start, deadline_ms, shared, sealed))
        return None

    def _is_waiting(self, read: WaitingRead) -> bool:
        """Whether an earlier copy of this frame is still waiting for its hash."""
        frame = (read.route, read.request, read.ops)
        return any((job.read.route, job.read.request, job.read.ops) == frame for job in self.jobs)

    def _sealed_slices(self, secret: bytes, user: str) -> SealedSlices:
        if not secret:
            raise error_from(ErrorCode.NOT_SUPPORTED, "sealed slices need a cluster with users")
        if (secret, user) not in self._sealed:
            self._sealed[secret, user] = SealedSlices(secret, user)
        return self._sealed[secret, user]

    def go_on(self) -> tuple[WaitingRead, Reply] | None:
        """Do one step; return a read with its answer once that is complete, or is overdue."""
        job = self.jobs.popleft()
        reply = self._step(job)
        if reply is None:
            self.jobs.append(job)
            return None
        if job.sealed:
            job.sealed.end_hash(self._now_ms())
        return job.read, reply

    def _step(self, job: _Job) -> Reply | None:
        if self._now_ms() >= job.deadline_ms:
            return _GIVEN_UP
        part = next(job.hash.parts, None)
        if part is not None:
            job.hash.state.update(part)
            return None
        reply = replace(job.reply, digest=job.hash.state.digest())
        if isinstance(job.op, HashState):
            return reply
        extent = job.hash.extent
        plain = HashSliceReply(reply, job.start, extent.next_key, extent.keys)
        return job.sealed.seal(plain) if job.sealed else plain
