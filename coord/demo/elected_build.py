"""The elected builder: every worker takes part in one `Build`, and one of them merges the index.

The builder is a plain blocking function. It is elected in advance, and blocks until the pipeline
requests a merge. If it is killed, the next in line takes over. Each index is a version of the
`Build`, which hands it to all workers as a file.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, wait
from pathlib import Path

import msgspec

from coord.client import ops
from coord.demo import keys
from coord.demo.files import digest_of
from coord.demo.full_text import build_index
from coord.demo.keys import MergeRequest, Partial
from coord.process.event_log import EventLog
from coord.recipes.blobs import BlobStore
from coord.recipes.build import Build, Built
from coord.recipes.election import Leadership
from coord.recipes.errors import NotLeader
from coord.recipes.mirror import Mirror
from coord.recipes.parts.interfaces import KeptLease, KeyStore, only
from coord.recipes.progress import Reporter

LOOK_AGAIN_S = 0.2  # how soon a waiting builder notices that it has been replaced

log = EventLog("builder")


def index_build(client: KeyStore, directory: Path) -> Build:
    """Return the build whose versions are the indexes; it keeps them in the shared `directory`."""
    return Build(client, keys.OFFICE, blobs=BlobStore(directory, create=True))


async def request_merge(client: KeyStore, request: MergeRequest) -> int:
    """Ask the builder for an index, and return the revision after which it is published.

    Repeating a request changes nothing. Another must wait until this index is published.
    """
    value = msgspec.json.encode(request)
    read = ops.get(keys.REQUEST)
    write = ops.put(keys.REQUEST, value)
    reply = await client.txn([ops.value(keys.REQUEST, "==", value)], [read], [write, read])
    stored = only(reply.replies[-1])
    assert stored is not None
    return stored.mod_revision


async def take_part_in_build(
    client: KeyStore, session: KeptLease, name: str, directory: Path, after: int
) -> Built:
    """Return a copy of the next index after revision `after`, built here if this worker is elected.

    Raises:
        SessionLost: the session ended; try again with a new one.
        ValueError: a partial is damaged.
    """
    loop = asyncio.get_running_loop()
    requested: Future[MergeRequest] = Future()
    draft = directory / f"draft-{name}.db"
    copy = directory / "received" / f"{name}.db"
    copy.parent.mkdir(exist_ok=True)
    reporter = Reporter(client, session, keys.BUILDERS, by=name)

    def report(done: int, total: int, message: str) -> None:
        loop.call_soon_threadsafe(reporter.report, name, done, total, message)

    def compute(leadership: Leadership) -> Path:
        log.info("elected", worker=name, token=leadership.token)
        report(0, 0, "")
        while not wait((requested,), LOOK_AGAIN_S).done:
            if leadership.has_ended():
                raise NotLeader
        partials = requested.result().partials
        merge_partials(partials, draft, lambda done: report(done, len(partials), "merging"))
        return draft

    async def listen() -> None:
        async with Mirror(client, keys.REQUEST, prefix=False) as mirror:
            while (kv := mirror.keys.get(keys.REQUEST)) is None or kv.mod_revision <= after:
                await mirror.change()
        requested.set_result(msgspec.json.decode(kv.value, type=MergeRequest))

    async with reporter:
        build = index_build(client, directory)
        tasks = (
            asyncio.create_task(build.take_part(session, compute, name, after=after, into=copy)),
            asyncio.create_task(listen()),
        )
        try:
            built, _ = await asyncio.gather(*tasks)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            reporter.clear(name)
    draft.unlink(missing_ok=True)
    return built


def merge_partials(partials: list[Partial], path: Path, on_partial: Callable[[int], None]) -> None:
    """Build an index from all partials, after checking their recorded digests.

    Raises:
        ValueError: a partial is damaged.
    """
    paths = []
    for partial in sorted(partials, key=lambda partial: partial.number):
        if digest_of(Path(partial.path)) != partial.digest:
            raise ValueError(f"{partial.path} does not match what its job recorded")
        paths.append(Path(partial.path))
    path.unlink(missing_ok=True)
    build_index(path, paths, on_partial)
