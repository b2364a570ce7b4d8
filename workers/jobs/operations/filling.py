"""Marks a queue while related jobs are still being enqueued, so that batch gates wait.

    group/@filling/ID/STAGE/QUEUE    of a stage of a pipeline           value: QUEUE/
    queue/Q/left/@filling/call/SEQ   of `enqueue_many`, under a lease   value: STALLED or none
    queue/Q/left/@filling/turn       a gate waits for those, and no other may begin; likewise
    queue/Q/left/@filling/gate-NAME  the queue has a batch gate that does not always keep it closed

A batch that takes one job of a call takes all of them. A call that waits for room in a quota is
stalled: the gate may then open, and owes it the rest. The marks of calls are under `left/`, which
a role for only that queue may write.

A new call that needs several transactions waits for its turn, and raises `Contended` after one
minute plus its `quota_wait`. If the enqueuing program is killed, the gate waits for about five
seconds. A call that is suspended for that long counts as two calls, and logs a warning.

While a call is stalled, all jobs that arrive until it finishes are released without a new signal.
"""

import logging
from collections.abc import Iterable
from contextlib import suppress

import msgspec

from coord.client import ops
from coord.errors import CoordError, ErrorCode, Refused
from coord.protocol.requests import DeleteReply, PutReply, Range, TxnReply
from coord.recipes.errors import Contended
from coord.recipes.parts.interfaces import KeyStore, only
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.queries.lookup import range_replies

MARK_MS = 5_000  # how long a mark survives a call that has died or lost the cluster
RENEW_MS = MARK_MS // 5
TURN_WAIT_MS = 60_000  # how long a call waits for its turn, beyond its wait for room
STALLED = b"stalled"
_ASK_MS = 50  # between two attempts of a call whose turn has not come
_QUEUES_AT_ONCE = 500  # each needs two reads

log = logging.getLogger("coord.workers")


def filling_prefix(places: Places) -> bytes:
    """Return the prefix of the marks of pipeline stages that are still enqueuing jobs."""
    return places.groups + b"@filling/"


def build_filling_read(places: Places, queue: str, revision: int = 0) -> Range:
    """Return a read that finds a mark of a stage for one queue."""
    value = queue.encode() + b"/"
    return ops.get(
        filling_prefix(places), prefix=True, limit=1, value_prefix=value, revision=revision
    )


class CallKeys(msgspec.Struct, frozen=True):
    """The keys with which calls of `enqueue_many` and the batch gates of one queue take turns."""

    places: Places
    queue: str

    @property
    def _prefix(self) -> bytes:
        return self.places.queue(self.queue).left_jobs + b"@filling/"

    @property
    def calls(self) -> bytes:
        """The prefix of the marks of `enqueue_many` calls in progress."""
        return self._prefix + b"call/"

    @property
    def turn(self) -> bytes:
        """The key that keeps further calls from beginning."""
        return self._prefix + b"turn"

    def gate(self, name: str = "") -> bytes:
        """Return the key that announces a gate with `admit_late`; for "", the prefix of all."""
        return self._prefix + b"gate-" + name.encode()


class FillStatus(msgspec.Struct, frozen=True):
    """Whether stages or `enqueue_many` calls are still adding jobs to a queue.

    Attributes:
        is_busy: whether a batch has to wait for a stage, or for a call that is not stalled.
        has_calls: whether any call is unfinished, stalled or not.
    """

    is_busy: bool = False
    has_calls: bool = False


async def read_filling(
    client: KeyStore, places: Places, queue: str, revision: int = 0
) -> FillStatus:
    """Read whether jobs were still being added to a queue at a revision; 0 for now."""
    marks = ops.get(CallKeys(places, queue).calls, prefix=True, revision=revision)
    reads = [build_filling_read(places, queue, revision), marks]
    stages, calls = range_replies(await client.txn(success=reads))
    return FillStatus(any(kv.value != STALLED for kv in (*stages.kvs, *calls.kvs)), bool(calls.kvs))


class CallMarks:
    """The marks that keep batch gates from splitting the jobs of one `enqueue_many` call.

    Attributes:
        begun: the queues into which it has put jobs; the caller adds them.
    """

    def __init__(self, job_space: JobSpace, queues: Iterable[str]) -> None:
        self._job_space = job_space
        self._queues = queues
        self._gated_queues: list[str] | None = None
        self._stalled_queues: set[str] = set()
        self._marks: dict[str, bytes] = {}
        self._keys: list[bytes] = []
        self._renew_unix_ms = 0
        self.begun: set[str] = set()

    async def put(self, wait_ms: int = 0) -> None:
        """Mark the call's queues that have a gate, or renew the marks if that is due.

        Raises:
            Contended: a gate has waited for other calls longer than `wait_ms` and `TURN_WAIT_MS`.
            Refused: the user's role does not allow it.
        """
        timer = self._job_space.timer
        until_unix_ms = timer.now_unix_ms() + wait_ms + TURN_WAIT_MS
        try:
            if self._gated_queues is None:
                self._gated_queues = await self._find_gated_queues()
            while not await self._set_marks(self._gated_queues):
                if (now_unix_ms := timer.now_unix_ms()) >= until_unix_ms:
                    raise Contended(
                        f"a batch gate of {', '.join(self._gated_queues)} is still waiting for "
                        "other enqueue_many calls to finish, and blocks new ones; try "
                        "again later"
                    )
                await timer.until(now_unix_ms + _ASK_MS)
        except Refused as error:
            if error.code is ErrorCode.PERMISSION_DENIED:
                error.add_note(
                    "a large enqueue_many needs to read shut/ and left/ of its queues, "
                    "and to write left/ of queues with a gate, so that no gate splits "
                    "the batch"
                )
            raise

    async def stall(self) -> None:
        """Let the gates open while the call waits for room, which only a batch can make."""
        self._stalled_queues |= self.begun.intersection(self._gated_queues or ())
        await self._set_marks(sorted(self._stalled_queues))

    async def delete(self) -> None:
        """Delete the marks, so that gates may open. Errors are ignored, since marks expire."""
        with suppress(CoordError):
            await self._set_marks([])

    async def _find_gated_queues(self) -> list[str]:
        """Return the call's queues that a gate closes, or that have an `admit_late` gate."""
        places = self._job_space.places
        queues = list(dict.fromkeys(self._queues))
        gated_queues = []
        for start in range(0, len(queues), _QUEUES_AT_ONCE):
            queue_reads = [
                (queue, ops.get(prefix, prefix=True, limit=1))
                for queue in queues[start : start + _QUEUES_AT_ONCE]
                for prefix in (places.queue(queue).shut + b"gate-", CallKeys(places, queue).gate())
            ]
            reply = await self._job_space.client.txn(success=[read for _, read in queue_reads])
            gated_queues += [
                queue
                for (queue, _), range_reply in zip(queue_reads, reply.replies, strict=True)
                if only(range_reply)
            ]
        return list(dict.fromkeys(gated_queues))

    async def _set_marks(self, queues: list[str]) -> bool:
        """Mark exactly these queues; return False if a gate makes this call wait its turn."""
        marks = {queue: STALLED if queue in self._stalled_queues else b"" for queue in queues}
        now_unix_ms = self._job_space.timer.now_unix_ms()
        if marks == self._marks and (not marks or now_unix_ms < self._renew_unix_ms):
            return True
        reply = await self._job_space.leases.retrying(lambda: self._write(marks))
        if not reply.succeeded:
            return False
        if any(
            isinstance(op_reply, DeleteReply) and not op_reply.deleted for op_reply in reply.replies
        ):
            log.warning(
                "enqueue_many was stalled for more than %d s, so a batch gate of %s may "
                "have released only some of its jobs",
                *(MARK_MS // 1000, ", ".join(self._marks)),
            )
        self._keys = [op_reply.key for op_reply in reply.replies if isinstance(op_reply, PutReply)]
        self._marks = marks
        self._renew_unix_ms = now_unix_ms + RENEW_MS
        return True

    async def _write(self, marks: dict[str, bytes]) -> TxnReply:
        """Replace the stored marks in one transaction. The first write must wait its turn."""
        job_space = self._job_space
        lease = await job_space.leases.lease_for(MARK_MS, len(marks)) if marks else 0
        keys = {queue: CallKeys(job_space.places, queue) for queue in marks}
        puts = [
            ops.put(keys[queue].calls, marks[queue], lease=lease, sequence=True) for queue in marks
        ]
        # A call that has marks must not wait: a gate may be waiting for it.
        turns = [] if self._keys else [ops.missing(call_keys.turn) for call_keys in keys.values()]
        return await job_space.client.txn(turns, [*puts, *map(ops.delete, self._keys)])
