"""Compares the keys and values of the members, one slice of limited size at a time.

Each member remembers where the comparison has got to, so that consecutive checks cover the whole
store even if different processes run them. That position advances only after equal hashes. Every
later check therefore finds a difference again, until it is repaired.
"""

import asyncio
from collections.abc import Awaitable, Mapping
from typing import Protocol

from coord.errors import CoordError, ErrorCode
from coord.protocol.limits import HASH_SLICE_BYTES
from coord.protocol.requests import HashReply, HashSlice, HashSliceReply

_SLICE_TIMEOUT_MS = 10_000


class HashesSlices(Protocol):
    """A client that can ask single members for the hash of a slice."""

    async def _hash_slice(self, endpoint: str, request: HashSlice) -> HashSliceReply: ...


async def ask_each[T](
    calls: Mapping[str, Awaitable[T]],
) -> tuple[dict[str, T], dict[str, CoordError]]:
    """Await calls concurrently; return the replies and the errors under the keys of the calls."""
    outcomes = await asyncio.gather(*calls.values(), return_exceptions=True)
    replies: dict[str, T] = {}
    errors: dict[str, CoordError] = {}
    for name, outcome in zip(calls, outcomes, strict=True):
        if isinstance(outcome, CoordError):
            errors[name] = outcome
        elif isinstance(outcome, BaseException):
            raise outcome
        else:
            replies[name] = outcome
    return replies, errors


class Comparison:
    """One comparison of the members at `endpoints`, by name, which have all reached `revision`.

    Attributes:
        hashes: those of the last slice, by member name.
        errors: by member name, why it was not compared to the end.
        keys: the number of keys that were compared.
        is_complete: whether these were all keys.
        is_sealed: whether it uses sealed slices, which need no permission to read the keys.
    """

    def __init__(
        self,
        client: HashesSlices,
        endpoints: Mapping[str, str],
        revision: int,
        is_sealed: bool = False,
    ) -> None:
        self.is_sealed = is_sealed
        self.hashes: dict[str, HashReply] = {}
        self.errors: dict[str, CoordError] = {}
        self.keys = 0
        self.is_complete = False
        self._client = client
        self._endpoints = endpoints
        self._revision = revision

    def has_error(self, code: ErrorCode) -> bool:
        """Whether a member has answered with this error."""
        return any(error.code is code for error in self.errors.values())

    async def read_position(self) -> bytes:
        """Return the position after the last slice that was found equal."""
        positions = await self._ask(None, 0)
        # A member that was unreachable is further back. One that has restarted has no position.
        starts = [reply.start for reply in positions.values() if reply.start is not None]
        return min(starts, default=b"")

    async def compare_slice(self, start: bytes) -> None:
        """Compare one slice, and advance the position if it is equal."""
        next_key = await self._compare(start)
        self.is_complete = start == next_key == b""
        if next_key not in (None, start):
            await self._ask(next_key, 0)

    async def compare_all(self) -> None:
        """Compare all slices, up to the first difference."""
        next_key = await self._compare(b"")
        while next_key:
            next_key = await self._compare(next_key)
        self.is_complete = next_key is not None

    async def _compare(self, start: bytes) -> bytes | None:
        """Return the next slice's first key, or b"" at the end; None unless the hashes agree."""
        replies = await self._ask(start, HASH_SLICE_BYTES)
        self.hashes = {name: reply.hash for name, reply in replies.items()}
        self.keys += max((reply.keys for reply in replies.values()), default=0)
        if len(replies) < 2 or len({reply.digest for reply in self.hashes.values()}) > 1:
            return None
        # A long comparison would otherwise outlast the history.
        self._revision = min(reply.revision for reply in self.hashes.values())
        return next(iter(replies.values())).next_key

    async def _ask(self, start: bytes | None, size_bytes: int) -> dict[str, HashSliceReply]:
        request = HashSlice(self._revision, start, size_bytes, _SLICE_TIMEOUT_MS, self.is_sealed)
        calls = {
            name: self._client._hash_slice(endpoint, request)
            for name, endpoint in self._endpoints.items()
            if name not in self.errors
        }
        replies, errors = await ask_each(calls)
        self.errors |= errors
        return replies
