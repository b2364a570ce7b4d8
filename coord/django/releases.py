"""Which release stores the periodic tasks in a deploy: the newest one that has a living worker.

A release is named by a hash of its schedules, and its workers have that name as a tag. It is newer
than another if its first worker started later. A worker that finds a newer release leaves the
schedules alone. It runs this module as a program, which stores them if that release goes away, as
in a rollback.

Keys, after SPACE/release/django.ALIAS/: seen/HASH, whose creation orders the releases;
starting/HASH, which stands for a worker that has yet to register; and lock/.
"""

import hashlib
import json
import re
import signal
import sys
import time
from collections.abc import Mapping
from contextlib import ExitStack
from datetime import timedelta
from typing import Any

from coord.client import ops
from coord.errors import CoordError, ErrorCode, MaybeDone, Refused, Unavailable
from coord.process.parent_death import die_with_parent
from coord.recipes.lock import Lock
from coord.workers.facade.django_setup import set_up_django
from coord.workers.worker_registry import living_workers

STARTING_MS = 30_000
GONE_S = 30.0  # a newer release counts as gone after so long, so that its workers can restart
LOOK_S = 2.0
_LOCK_TTL = timedelta(seconds=10)
_TAG = "schedules="
_HASH_CHARS = 12


class Release:
    """The schedules that this process declares for a backend.

    Attributes:
        tag: the tag of its workers.
    """

    def __init__(self, backend: Any) -> None:
        from coord.django.schedules import declared_schedules  # only after Django is set up

        backend.discover()
        declared = {
            name: (task.module_path, entry)
            for name, (task, entry) in declared_schedules(backend).items()
        }
        text = re.sub(r" at 0x[0-9a-f]+", "", json.dumps([backend.alias, _plain(declared)]))
        self._backend, self._app = backend, backend.app
        self._prefix = self._app.places.space + f"release/django.{backend.alias}/".encode()
        self._hash = hashlib.sha256(text.encode()).hexdigest()[:_HASH_CHARS]
        self.tag = _TAG + self._hash

    def store_schedules(self) -> bool:
        """Store the schedules unless a newer release runs; return whether they were stored.

        Raises:
            CoordError: as for `apply_schedules`.
        """
        from coord.django.schedules import apply_schedules

        with ExitStack() as stack:
            try:
                session = self._app.wait(self._session())
                stack.callback(lambda: self._app.wait(session.close()))
                self._app.wait(self._announce(session))
                if self.is_superseded():
                    return False
            except Refused as error:  # a role written by hand may cover the schedules alone
                if error.code is not ErrorCode.PERMISSION_DENIED:
                    raise
            apply_schedules(self._backend)
        return True

    def is_superseded(self) -> bool:
        """Tell whether a newer release has a worker."""
        return bool(self._app.wait(self._is_superseded()))

    def take_over(self) -> None:
        """Wait until no newer release has had a worker for GONE_S, and store the schedules."""
        seen_s = time.monotonic()
        while True:
            time.sleep(LOOK_S)
            try:
                if self.is_superseded():
                    seen_s = time.monotonic()
                elif time.monotonic() - seen_s >= GONE_S and self.store_schedules():
                    return
            except (Unavailable, MaybeDone):  # afterwards, workers need time to register again
                seen_s = time.monotonic()

    async def _session(self) -> Any:
        return await (await self._app.store()).client.session(_LOCK_TTL)

    async def _announce(self, session: Any) -> None:
        """Take the lock, or an older release could undo what a newer one stores meanwhile."""
        client, own = (await self._app.store()).client, self._hash.encode()
        await Lock(client, self._prefix + b"lock").acquire(session)
        lease = (await client.grant(ttl_ms=STARTING_MS)).lease
        seen, starting = self._prefix + b"seen/" + own, self._prefix + b"starting/" + own
        await client.txn(success=[ops.put(seen), ops.put(starting, lease=lease)])

    async def _is_superseded(self) -> bool:
        client = (await self._app.store()).client
        found = (await client.get(self._prefix + b"starting/", prefix=True)).kvs
        living = {kv.key.rpartition(b"/")[2].decode() for kv in found}
        for worker in await living_workers(client, self._app.places):
            living.update(tag.removeprefix(_TAG) for tag in worker.tags if tag.startswith(_TAG))

        async def rank(release: str) -> int:
            kvs = (await client.get(self._prefix + b"seen/" + release.encode())).kvs
            return int(kvs[0].create_revision) if kvs else 0

        return max([await rank(each) for each in living], default=0) > await rank(self._hash)


def _plain(value: object) -> object:
    """Return a form for JSON that is the same in each process."""
    if isinstance(value, Mapping):
        return sorted(([str(key), _plain(each)] for key, each in value.items()), key=str)
    if isinstance(value, list | tuple):
        return [_plain(each) for each in value]
    return sorted(map(repr, value)) if isinstance(value, set | frozenset) else repr(value)


def _main(alias: str, parent_pid: str) -> None:
    die_with_parent(int(parent_pid), signal.SIGKILL)
    set_up_django()
    from coord.django.backend import backend_of

    try:
        Release(backend_of(alias)).take_over()
    except CoordError as error:
        sys.exit(f"the schedules are not updated: {error}; run manage.py coord_schedules")
    sys.stderr.write("the newer release has gone, so the schedules of this one are stored\n")


if __name__ == "__main__":
    _main(*sys.argv[1:])
