"""Which release of an application stores its declarations: the newest that has a live worker.

A release is named by a digest of what it declares, and its workers have that name as a tag. It is
newer than another if it was announced later for the first time. One that declares nothing is never
announced, and so is the oldest.

Keys, after SPACE/release/SOURCE/: seen/DIGEST, whose creation orders the releases; starting/DIGEST,
which stands for a worker that has yet to register; lock/; and owner/, see `owners`.

A worker that finds a newer release logs this, and waits until that release has had no worker for
three times `--ttl`. If the newer release was applied but has had no worker yet, the time counts
only after one has started and stopped. After the restore of an older backup, the workers store
their declarations again by the same rules.
"""

import hashlib
import json
import re
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

import msgspec
from attrs import frozen

from coord.client import ops
from coord.errors import Misuse
from coord.recipes.mirror import read_all
from coord.workers.declarations.owners import Owner, decode_owner
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.worker_registry import read_live_workers, read_worker_functions
lazy from coord.recipes.lock import Lock

STARTING_MS = 30_000
_LOCK_TTL_MS = 10_000
_TAG = "schedules="
_DIGEST_CHARS = 12


def digest_of(label: str, declared: Mapping[str, object]) -> str:
    """Hash declarations to a release name that is the same in every process; "" for none."""
    text = re.sub(r" at 0x[0-9a-f]+", "", json.dumps([label, _canonicalize(declared)]))
    return hashlib.sha256(text.encode()).hexdigest()[:_DIGEST_CHARS] if declared else ""


@frozen
class Release:
    """One release of a source in one space.

    If the user lacks permission for the release keys, the checks and the lock are skipped.
    """

    client: JobClient
    places: Places
    source: str
    digest: str
    application: Owner

    @property
    def tags(self) -> tuple[str, ...]:
        """The tags that identify the workers of this release."""
        return (_TAG + self.digest,) if self.digest else ()

    async def has_work(self) -> bool:
        """Return whether this release has declarations, or an earlier one may have stored some.

        Raises:
            Misuse: it has declarations, but its source belongs to another application.
        """
        if other := await self._read_other_owner():
            if not self.digest:
                return False
            detail = (
                f"the schedules, gates and limits of {self.source!r} belong to {other}, and this "
                "application has none of its jobs. Give this application its own App(name=...). "
                "If it replaces the other one, run `coord apply -A MODULE --source "
                f"{self.source}` once"
            )
            raise Misuse(detail)
        with if_permitted():
            if not self.digest:
                return bool(
                    (await self.client.get(self._build_key("seen"), prefix=True, limit=1)).kvs
                )
        return bool(self.digest)

    async def announce(self) -> int:
        """Mark this release as live for STARTING_MS, so that its worker has time to register.

        Returns:
            The lease of the mark, which can be revoked earlier; 0 if nothing was announced.
        """
        with if_permitted():
            if self.digest:
                lease = (await self.client.grant(ttl=STARTING_MS / 1000)).lease
                seen = self._build_key("seen", self.digest)
                starting = self._build_key("starting", self.digest)
                await self.client.txn(success=[ops.put(seen), ops.put(starting, lease=lease)])
                return lease
        return 0

    async def announced(self) -> int:
        """Return the revision at which this release was last announced, or 0."""
        with if_permitted():
            if self.digest and (
                kvs := (await self.client.get(self._build_key("seen", self.digest))).kvs
            ):
                return kvs[0].mod_revision
        return 0

    async def obstacle(self, worker: str) -> str:
        """Return why `worker` must not store this release's declarations now, or ""."""
        functions = self.application.functions
        with if_permitted():
            ranks = await self._read_create_revisions("seen")
            live_digests = set(await self._read_create_revisions("starting"))
            for peer in await read_worker_functions(self.client, self.places):
                digests = {tag.removeprefix(_TAG) for tag in peer.worker.tags} & ranks.keys()
                if peer.worker.name == worker or not digests - {self.digest}:
                    continue
                if functions and peer.known and peer.known.functions.keys().isdisjoint(functions):
                    return (
                        f"worker {peer.worker.name} runs an application of the same "
                        "name, but has none of these jobs; if it is a different "
                        "application, give one of them App(name=...)"
                    )
                live_digests |= digests
            if any(ranks.get(digest, 0) > ranks.get(self.digest, 0) for digest in live_digests):
                return (
                    "a newer release is running, or was applied; to store this release now, "
                    "run `coord apply`"
                )
        return ""

    @asynccontextmanager
    async def locked(self) -> AsyncIterator[None]:
        """Hold the source's lock, so that an older release cannot overwrite a newer one."""
        async with self.client.session(ttl=_LOCK_TTL_MS / 1000) as session:
            with if_permitted():
                await Lock(self.client, self._build_key("lock").removesuffix(b"/")).acquire(session)
            yield

    @asynccontextmanager
    async def applying(self) -> AsyncIterator[None]:
        """Lock for a deployment, then mark this release as live until its first worker starts."""
        async with self.locked():
            yield
            await self._record_owner()
            with if_permitted():
                deletes = [
                    ops.delete(self._build_key("starting", digest))
                    for digest in await self._read_create_revisions("starting")
                    if digest != self.digest
                ]
                await self.client.txn(success=deletes)
                workers = await read_live_workers(self.client, self.places)
                if self.digest and not any(self.tags[0] in worker.tags for worker in workers):
                    keys = (self._build_key(kind, self.digest) for kind in ("seen", "starting"))
                    await self.client.txn(success=[*map(ops.put, keys)])

    async def note_stored(self) -> None:
        """Record the owner. Without declarations, forget all releases, so that workers skip it."""
        await self._record_owner()
        with if_permitted():
            if not self.digest:
                # The condition protects the rank of a release that is being announced concurrently.
                no_release_starting = ops.missing(self._build_key("starting"), prefix=True)
                await self.client.txn(
                    [no_release_starting], [ops.delete(self._build_key("seen"), prefix=True)]
                )

    async def _record_owner(self) -> None:
        """Make this application the source's owner, or free the source if it declares nothing."""
        key = self._build_key("owner")
        with if_permitted():
            value = msgspec.json.encode(self.application)
            await self.client.txn(success=[ops.put(key, value) if self.digest else ops.delete(key)])

    async def _read_other_owner(self) -> Owner | None:
        """Return the source's owner if that is another application."""
        with if_permitted():
            for kv in (await self.client.get(self._build_key("owner"))).kvs:
                owner = decode_owner(kv.value)
                if owner and not owner.is_same_application(self.application):
                    return owner
        return None

    async def _read_create_revisions(self, kind: str) -> dict[str, int]:
        """Return the revision that has created each key of a kind, by digest."""
        prefix = self._build_key(kind)
        kvs, _ = await read_all(self.client, prefix, prefix=True)
        return {key.removeprefix(prefix).decode(): kv.create_revision for key, kv in kvs.items()}

    def _build_key(self, kind: str, digest: str = "") -> bytes:
        return self.places.space + f"release/{self.source}/{kind}/{digest}".encode()


def _canonicalize(value: object) -> object:
    """Return a form for JSON that is the same in each process."""
    if isinstance(value, Mapping):
        return sorted(
            ([str(key), _canonicalize(element)] for key, element in value.items()), key=str
        )
    if isinstance(value, list | tuple):
        return [_canonicalize(element) for element in value]
    return sorted(map(repr, value)) if isinstance(value, set | frozenset) else repr(value)
