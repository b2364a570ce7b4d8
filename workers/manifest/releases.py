"""Which release of an application stores its declarations: the newest that has a live worker.

A release is named by a digest of what it declares, and its workers have that name as a tag. It is
newer than another if it was announced later for the first time. One that declares nothing is never
announced, and so is the oldest.

Keys, after SPACE/release/SOURCE/: seen/DIGEST, whose creation orders the releases; starting/DIGEST,
which stands for a worker that has yet to register; and lock/.
"""

import hashlib
import json
import re
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager

from attrs import frozen

from coord.client import ops
from coord.recipes.lock import Lock
from coord.recipes.mirror import read_all
from coord.workers.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.worker_registry import knowing_workers, living_workers

STARTING_MS = 30_000
_LOCK_TTL_MS = 10_000
_TAG = "schedules="
_DIGEST_CHARS = 12


def digest_of(label: str, declared: Mapping[str, object]) -> str:
    """Return the name of a release, which is the same in each process; "" if it declares none."""
    text = re.sub(r" at 0x[0-9a-f]+", "", json.dumps([label, _plain(declared)]))
    return hashlib.sha256(text.encode()).hexdigest()[:_DIGEST_CHARS] if declared else ""


@frozen
class Release:
    """One release of a source in one space. A role that may not use its keys is never held up."""

    client: JobClient
    places: Places
    source: str
    digest: str

    @property
    def tags(self) -> tuple[str, ...]:
        """The tags of its workers."""
        return (_TAG + self.digest,) if self.digest else ()

    async def has_work(self) -> bool:
        """Tell whether it declares something, or an earlier release may have."""
        with if_permitted():
            if not self.digest:
                return bool((await self.client.get(self._key("seen"), prefix=True, limit=1)).kvs)
        return bool(self.digest)

    async def announce(self) -> int:
        """Let it count as living for STARTING_MS; return the lease that ends that sooner, or 0."""
        with if_permitted():
            if self.digest:
                lease = (await self.client.grant(ttl_ms=STARTING_MS)).lease
                seen, starting = (self._key(each, self.digest) for each in ("seen", "starting"))
                await self.client.txn(success=[ops.put(seen), ops.put(starting, lease=lease)])
                return lease
        return 0

    async def announced(self) -> int:
        """Return the revision of its last announcement, or 0."""
        with if_permitted():
            if self.digest and (kvs := (await self.client.get(self._key("seen", self.digest))).kvs):
                return kvs[0].mod_revision
        return 0

    async def obstacle(self, worker: str, functions: Collection[str]) -> str:
        """Return why a worker with some job functions must not store it now; "" if it may."""
        with if_permitted():
            ranks, living = await self._found("seen"), set(await self._found("starting"))
            for each in await knowing_workers(self.client, self.places):
                digests = {tag.removeprefix(_TAG) for tag in each.worker.tags} & ranks.keys()
                if each.worker.name == worker or not digests - {self.digest}:
                    continue
                if functions and each.known and each.known.functions.keys().isdisjoint(functions):
                    return (
                        f"worker {each.worker.name} runs an application of the same "
                        "name, but has none of these jobs; if it is a different "
                        "application, give one of them App(name=...)"
                    )
                living |= digests
            if any(ranks.get(each, 0) > ranks.get(self.digest, 0) for each in living):
                return (
                    "a newer release is running, or was applied; to store this release now, "
                    "run `coord apply`"
                )
        return ""

    @asynccontextmanager
    async def locked(self) -> AsyncIterator[None]:
        """Keep other releases from storing theirs, or an older one could undo a newer one."""
        async with self.client.session(ttl_ms=_LOCK_TTL_MS) as session:
            with if_permitted():
                await Lock(self.client, self._key("lock").removesuffix(b"/")).acquire(session)
            yield

    @asynccontextmanager
    async def applying(self) -> AsyncIterator[None]:
        """Lock it for a deployment, after which it counts as living until its first worker."""
        async with self.locked():
            yield
            with if_permitted():
                steps = [
                    ops.delete(self._key("starting", each))
                    for each in await self._found("starting")
                    if each != self.digest
                ]
                await self.client.txn(success=steps)
                workers = await living_workers(self.client, self.places)
                if self.digest and not any(self.tags[0] in each.tags for each in workers):
                    keys = (self._key(each, self.digest) for each in ("seen", "starting"))
                    await self.client.txn(success=[*map(ops.put, keys)])

    async def note_stored(self) -> None:
        """Forget all releases if nothing is declared any more, so that workers skip the source."""
        with if_permitted():
            if not self.digest:
                none_starts = ops.missing(self._key("starting"), prefix=True)
                await self.client.txn([none_starts], [ops.delete(self._key("seen"), prefix=True)])

    async def _found(self, kind: str) -> dict[str, int]:
        """Return the revision that has created each key of a kind, by digest."""
        kvs, _ = await read_all(self.client, prefix := self._key(kind), prefix=True)
        return {key.removeprefix(prefix).decode(): kv.create_revision for key, kv in kvs.items()}

    def _key(self, kind: str, digest: str = "") -> bytes:
        return self.places.space + f"release/{self.source}/{kind}/{digest}".encode()


def _plain(value: object) -> object:
    """Return a form for JSON that is the same in each process."""
    if isinstance(value, Mapping):
        return sorted(([str(key), _plain(each)] for key, each in value.items()), key=str)
    if isinstance(value, list | tuple):
        return [_plain(each) for each in value]
    return sorted(map(repr, value)) if isinstance(value, set | frozenset) else repr(value)
