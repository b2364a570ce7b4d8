"""Jobs that a worker cannot run are left to workers that can.

Left jobs are grouped by kind, which is what a worker needs to run them. Workers that can run a kind
wait for it in a line of its own, like for a queue: one job wakes one worker, and nobody gets a job
it cannot run. When no job of a kind is left, nobody waits for it any more.

Ready jobs that pass a closed gate are claimed in the same way, as a kind that every worker can run.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import TypeVar

import structlog

from coord.client import ops
from coord.client.shield import outlasting
from coord.client.tasks import join
from coord.errors import MaybeDone, Unavailable
from coord.old_names.renamed import add_old_names
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, RangeReply
from coord.recipes.errors import SessionLost, session_ends
from coord.recipes.mirror import Mirror
from coord.recipes.parts.claims import Claimer
from coord.recipes.parts.idle import IdleLine, Listen
from coord.recipes.parts.interfaces import KeptLease, KeyStore, UntilCompacted, next_batch, only
from coord.recipes.parts.timer import Timer
from coord.workers.gates.released import read_access
from coord.workers.jobs.functions import RELEASED, KnownFunctions, Wanted, decode_wanted, wanted_by
from coord.workers.jobs.job import JobId, decode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.transitions import (
    IN_READY,
    LIMITED,
    Move,
    line_up,
    retract_left,
    unchanged_since,
)
from coord.workers.worker.held_job import HeldJob, Leave, Verdict, dead_letter
from coord.workers.worker_registry import WorkerFunctions, knowing_workers

FRESH_S = 1.0  # maximum age of what is known about other workers, unless a job may be given up
RETRY_S = 0.2
QUIET_S = 60.0  # after so long without a job of a kind, its announcement is deleted
TAKEN_MAX = 64  # at once
T = TypeVar("T")
Take = Callable[[KeyValue, Wanted, bytes], None]
"""Receives a claimed job, what it needs, and the key to delete when its claim ends."""

log = structlog.get_logger("workers")


# Decides about jobs that a worker cannot run: it lacks the function, or it has other parameters.
#
# While two releases of an application are running, another worker may be able to run the job. It is
# then left to that worker, and no attempt is counted. If there is no such worker yet, the job waits
# for one, as when a program is deployed before its workers. The job has failed for good only if its
# arguments were never checked against the function, and no living worker accepts them.
class UnrunnableJobs:
    """Decides about the unrunnable jobs of one worker."""

    def __init__(self, client: KeyStore, places: Places, worker: str, timer: Timer) -> None:
        self._client = client
        self._places = places
        self._worker = worker
        self._timer = timer
        self._workers: list[WorkerFunctions] = []
        self._looked_s = float("-inf")
        self._looking = asyncio.Lock()

    async def judge(
        self, held: HeldJob, known: KnownFunctions, why: str, refused: Collection[str] = ()
    ) -> Verdict:
        """Return the verdict on a job that was not started.

        Args:
            held: the job.
            known: the functions that this worker knows.
            why: the reason why it cannot run the job.
            refused: hashes of parameters that do not accept its arguments.
        """
        wanted = wanted_by(held.job, refused, why)
        may_be_mistake = held.job.name in known.functions and not held.job.checked
        others = await self._who_may_run(held.id.queue, wanted, 0.0 if may_be_mistake else FRESH_S)
        if may_be_mistake and not others:
            return dead_letter(held, why, self._worker, self._timer.now_unix_ms())
        # Workers of older versions do not publish their functions and only take jobs from the queue
        # itself.
        return Leave(wanted, is_for_all=any(other.known is None for other in others))

    async def _who_may_run(self, queue: str, wanted: Wanted, age_s: float) -> list[WorkerFunctions]:
        """Return the other workers that can or may run such a job, known for at most `age_s`."""
        clock = asyncio.get_running_loop().time
        since_s = clock() - age_s
        async with self._looking:  # one request serves all who were waiting for it
            while self._looked_s < since_s:
                looked_s = clock()
                try:
                    self._workers = await knowing_workers(self._client, self._places)
                    self._looked_s = looked_s
                except (Unavailable, MaybeDone):
                    await asyncio.sleep(RETRY_S)
        others = (each for each in self._workers if each.worker.name != self._worker)
        return [each for each in others if not each.fault(queue, wanted)]


class LeftJobs:
    """Claims jobs left by other workers, for one worker and queue in one session."""

    def __init__(
        self,
        client: KeyStore,
        session: KeptLease,
        places: Places,
        queue: str,
        worker: str,
        *,
        known: Callable[[], KnownFunctions],
        room: Callable[[], int],
        expected: set[bytes],
        guards: Sequence[Compare] | None = None,
        opening: Listen | None = None,
    ) -> None:
        """Prepare; nothing is sent.

        Args:
            client: connection to the store.
            session: the session whose lease holds the claims.
            places: the keys of the space.
            queue: the name of the queue.
            worker: the name of the worker that claims.
            known: returns the job functions that the worker can run.
            room: returns how many jobs may be claimed.
            expected: the keys of jobs that are being claimed; kept up to date here.
            guards: conditions for every claim; by default, that the queue is open to such jobs.
            opening: waits until those conditions may hold.
        """
        self._client = client
        self._session = session
        self._places = places
        self._at = at = places.queue(queue)
        self._queue = queue
        self._worker = worker
        self._own_opening = opening
        self._guards = (unchanged_since(at.shut, 0),) if guards is None else tuple(guards)
        """That nothing has closed the queue since it was last found open to released jobs."""
        self._known = known
        self._room = room
        self._expected = expected
        self._wanted = Mirror(client, at.wanted)
        self._lines: dict[bytes, asyncio.Task[None] | None] = {}
        self._group: asyncio.TaskGroup | None = None
        self._take: Take | None = None
        self.has_room = asyncio.Event()
        """To be set when there may be room again."""
        self._taking: dict[str, asyncio.Future[None]] = {}

    async def follow(self, take: Take) -> None:
        """Claim jobs while there is room, until cancelled.

        Raises:
            SessionLost: the session ended.
        """
        self._take = take
        try:
            async with AsyncExitStack() as following, asyncio.TaskGroup() as self._group:
                await self._retried(lambda: following.enter_async_context(self._wanted))
                while True:
                    self.update_waits()
                    await self._retried(self._wanted.change)
        finally:
            self._group = None
            self._lines.clear()

    async def quiet(self) -> None:
        """Wait until all that was being claimed when `follow` ended has been passed on."""
        if self._taking:
            await asyncio.wait(self._taking.values())

    def update_waits(self) -> None:
        """Wait for the kinds that can be run now; called when kinds or functions have changed."""
        if self._group is None:
            return
        for key, kv in self._wanted.keys.items():
            if key in self._lines:
                continue
            if key == self._at.wanted + RELEASED.kind.encode():
                self._lines[key] = join(self._group, self._wait_for(RELEASED))
            elif (wanted := decode_wanted(kv.value)) and self._known().can_run(wanted):
                self._lines[key] = join(self._group, self._wait_for(wanted))
        for key in self._lines.keys() - self._wanted.keys.keys():
            if (line := self._lines.pop(key)) is not None:
                line.cancel()

    async def _wait_for(self, wanted: Wanted) -> None:
        """Claim jobs of one kind, again and again."""
        at, kind = self._at, wanted.kind
        taken = at.taken(kind) + self._worker.encode() + b"/"
        claimer = Claimer(self._client, self._session, at.left(kind), taken, lambda: self._guards)
        line = IdleLine(
            self._client,
            claimer,
            at.idle_for(kind),
            self._worker.encode(),
            self._own_opening or self._opening,
            room=self._room,
        )
        while True:
            while self._room() <= 0:
                self.has_room.clear()
                await self.has_room.wait()
            try:
                async with asyncio.timeout(QUIET_S):
                    entries = await line.claim(TAKEN_MAX)
            except TimeoutError:
                await self._forget(kind)
            except (Unavailable, MaybeDone) as error:
                log.warning("cannot claim", worker=self._worker, error=str(error))
                await asyncio.sleep(RETRY_S)
            else:
                # Jobs that are claimed now must be passed on, even if this task is cancelled.
                self._taking[kind] = asyncio.ensure_future(self._take_all(wanted, entries))
                await outlasting(self._taking[kind])
                for entry in entries:
                    claimer.let_go(entry.key)

    async def _opening(self) -> None:
        """Return when the queue is open to jobs that were claimed before, or may be."""
        access = await read_access(self._client, self._places, self._queue)
        if access.enqueued_before:
            self._guards = (unchanged_since(self._at.shut, access.revision),)
            return
        shut, start = self._at.shut, access.revision + 1
        with UntilCompacted():
            async with self._client.watch(shut, prefix=True, start_revision=start) as watch:
                await next_batch(watch)

    async def _forget(self, kind: str) -> None:
        """Delete the announcement of a kind, unless there are jobs of it after all."""
        move = retract_left(self._at, kind)
        await self._retried(lambda: self._client.txn(move.compare, move.ops))

    async def _take_all(self, wanted: Wanted, entries: Sequence[KeyValue]) -> None:
        with suppress(SessionLost):  # the next claim raises it, if there is one
            for entry in entries:
                await self._take_one(wanted, entry)

    async def _take_one(self, wanted: Wanted, entry: KeyValue) -> None:
        """Claim the job that an entry stands for; if it no longer waits, delete the entry."""
        if entry.value == LIMITED:
            return await self._line_up(entry)
        item = entry.key.rpartition(b"/")[2]
        held = self._at.held_by(self._worker) + item
        self._expected.add(held)
        try:
            await self._claim(wanted, entry, item, held)
        finally:
            self._expected.discard(held)

    async def _claim(self, wanted: Wanted, entry: KeyValue, item: bytes, held: bytes) -> None:
        place = self._at.ready if entry.value == IN_READY else self._at.parked
        claim, look = ops.claim(place + item, held, self._session.lease), ops.get(held)
        reply = await self._retried(
            lambda: self._client.txn(self._guards, success=[claim, look], failure=[look])
        )
        found = reply.replies[-1]
        assert isinstance(found, RangeReply)
        job = only(found)
        if job is not None and job.lease == self._session.lease:
            assert self._take is not None
            self._take(job, wanted, entry.key)
        elif reply.succeeded:
            await self._retried(lambda: self._client.txn(success=[ops.delete(entry.key)]))
        else:  # the queue was closed in the meantime
            token = entry.create_revision
            await self._retried(lambda: self._client.give_back(entry.key, token))

    async def _line_up(self, entry: KeyValue) -> None:
        """Let a job wait for its limits now that a worker can run it."""
        item = entry.key.rpartition(b"/")[2]
        job_id = JobId(self._queue, item.decode())
        looks = [ops.get(entry.key), ops.get(self._at.parked + item)]
        while True:
            reply = await self._retried(lambda: self._client.txn(success=looks))
            own, kv = (only(each) for each in reply.replies if isinstance(each, RangeReply))
            if own is None:
                return
            job = decode_job(kv.value) if kv else None
            move = Move((), (ops.delete(entry.key),))
            if kv is not None and job is not None:
                move = line_up(self._places, job_id, entry.key, kv, job)
            await self._retried(partial(self._client.txn, move.compare, move.ops))

    async def _retried(self, ask: Callable[[], Awaitable[T]]) -> T:
        """Return the result of `ask`, retrying until the cluster answers.

        Raises:
            SessionLost: the session ended first.
        """
        while not self._session.lost.is_set():
            try:
                with session_ends():
                    return await ask()
            except (Unavailable, MaybeDone) as error:
                log.warning("cannot read left jobs", worker=self._worker, error=str(error))
                await asyncio.sleep(RETRY_S)
        raise SessionLost


add_old_names(__name__)
