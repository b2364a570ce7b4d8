"""Waits for jobs to finish, using watches.

A job's outcome is one key, written when the job ends. A wait reads the job once, and watches that
key from the revision of the read, so it cannot miss an outcome written in between. For a job
enqueued a moment ago, the read is not needed: the watch starts at its creation.

A purge of a full store removes jobs without an outcome, so a long wait also checks that its job
exists. It gives up only at the second miss, because the watch may still deliver an outcome that has
expired.
"""

import asyncio
import logging
from collections import Counter, defaultdict, deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager
from functools import partial
from itertools import islice

import msgspec

from coord.client.concurrency.shield import outlasting
from coord.client.ops import key_after
from coord.errors import CoordError, ErrorCode, Refused
from coord.protocol.limits import TXN_OPS_MAX
from coord.protocol.model import EventKind
from coord.protocol.requests import Range
from coord.recipes.parts.interfaces import UntilCompacted, next_batch, only
from coord.workers.jobs.errors import NotKept, UnknownJob
from coord.workers.jobs.job import JobId, JobOutcome, decode_outcome
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.lookup import find_all, find_at, range_replies
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import ENDED, State

log = logging.getLogger("coord.workers")


@asynccontextmanager
async def time_limit(timeout_s: float | None, late: str) -> AsyncIterator[None]:
    """Cancel the block after `timeout_s` seconds; None lets it wait for any time.

    Args:
        timeout_s: the limit in seconds.
        late: what has not happened by then, such as "gate release has not opened".

    Raises:
        TimeoutError: the time has passed; the message is `late` with the limit.
    """
    limit = asyncio.timeout(timeout_s)
    try:
        async with limit:
            yield
    except TimeoutError:
        if not limit.expired():
            raise
        raise TimeoutError(f"{late} after {timeout_s} s") from None


SOON_S = 0.05  # most jobs that a program waits for end within this time
RECHECK_S = 10.0  # between two checks that a job exists
READ_OUTCOMES = TXN_OPS_MAX  # outcomes per read
READ_JOBS = 128  # jobs without an outcome per read; these are searched in all places
_KEYS_OF_JOB_MAX = 8  # usually; each key that a transaction writes takes a number
IndexedOutcome = tuple[int, JobOutcome | CoordError | TimeoutError]
"""The index of a job in the request, and its outcome or the reason why that is unknown."""


async def wait_for_new(job_space: JobSpace, job_id: JobId) -> JobOutcome:
    """Like `wait`, for a job that was enqueued a moment ago."""
    enqueue_revision = int(job_id.item[1:17], 16)
    try:
        async with asyncio.timeout(SOON_S):
            outcome = await _follow(job_space, job_id, enqueue_revision)
        if outcome.state is State.DONE:  # final; others may be replayed
            return outcome
    except TimeoutError:
        pass
    except Refused as error:
        if error.code is not ErrorCode.COMPACTED:
            raise
    return await wait(job_space, job_id)


async def wait(job_space: JobSpace, job_id: JobId) -> JobOutcome:
    """Wait until a job has ended and return its outcome; see `JobStore.wait`."""
    while True:
        status, revision = await find_at(job_space, job_id)
        if status is None:
            raise UnknownJob(job_id)
        if (outcome := outcome_of(status)) is not None:
            return outcome
        # If the watch was overtaken by compaction, read the job again.
        with UntilCompacted():
            return await _follow(job_space, job_id, revision)


def outcome_of(found: JobStatus) -> JobOutcome | None:
    """Return the outcome of a job; None if it has not ended yet.

    Raises:
        NotKept: its outcome will not be stored.
        Refused: it has ended, and its outcome is unreadable.
    """
    if found.ending is not None:
        return found.ending
    if found.state in ENDED:
        raise unreadable(found.id)
    if found.job is not None and not found.job.result_ttl_ms:
        raise NotKept.of(found.id)
    return None


async def _follow(job_space: JobSpace, job_id: JobId, revision: int) -> JobOutcome:
    """Return the first outcome written after `revision`."""
    outcome_key = job_space.places.queue(job_id.queue).done + job_id.item.encode()
    async with job_space.client.watch(outcome_key, start_revision=revision + 1) as watch:
        misses = 0
        while misses < 2:
            try:
                async with asyncio.timeout(RECHECK_S):
                    batch = await next_batch(watch)
            except TimeoutError:
                misses = misses + 1 if await _find_missing(job_space, [job_id]) else 0
                continue
            for event in batch.events:
                if event.kind is EventKind.PUT:
                    outcome = decode_outcome(event.kv.value)
                    if outcome is None:
                        raise unreadable(job_id)
                    return outcome
    raise UnknownJob(job_id)


async def _find_missing(job_space: JobSpace, job_ids: Sequence[JobId]) -> list[JobId]:
    """Return the jobs, all of one queue, that are certainly gone; [] if the read fails."""
    try:
        statuses = await find_all(job_space, job_ids)
    except CoordError as error:
        if error.code is ErrorCode.REPLY_TOO_LARGE and (half := len(job_ids) // 2):
            return await _find_missing(job_space, job_ids[:half]) + await _find_missing(
                job_space, job_ids[half:]
            )
        # A wait must survive an outage. Its watch reports the errors that should end it.
        log.warning(
            "cannot check that job %s still exists; continuing to wait: %s", job_ids[0], error
        )
        return []
    return [job_id for job_id, status in zip(job_ids, statuses, strict=True) if status is None]


def unreadable(job_id: JobId) -> Refused:
    """Return the error for an unreadable outcome."""
    return Refused(f"the stored outcome of job {job_id} is unreadable", ErrorCode.MALFORMED)


# Waiting for many jobs of one queue at once, with a few large reads.
#
# In bulk, a watch per job would cost the cluster more than the jobs themselves. So jobs that were
# enqueued next to each other share the watch of their range, which has no job of another program.
class _Watch(msgspec.Struct, eq=False):
    """The watch of a range, and those of its items that are still expected."""

    items: set[bytes]
    task: asyncio.Task[None] | None = None


def _group_adjacent_items(items: list[bytes]) -> list[list[bytes]]:
    """Split sorted items into runs of neighbours from one transaction."""
    runs: list[list[bytes]] = []
    for item in items:
        if runs and int(item, 16) - int(runs[-1][-1], 16) <= _KEYS_OF_JOB_MAX:
            runs[-1].append(item)
        else:
            runs.append([item])
    return runs


class SharedWaits:
    """All waits for jobs of one queue in one event loop.

    Jobs are identified by their item, which is the part of the ID after the queue's name. One task
    reads the outcomes of newly awaited jobs in batches, and starts watches for the rest.
    """

    def __init__(self, job_space: JobSpace, queue: str) -> None:
        self._job_space = job_space
        self._queue = queue
        self._queue_keys = job_space.places.queue(queue)
        self._futures: dict[bytes, asyncio.Future[JobOutcome]] = {}
        self._waiters: Counter[bytes] = Counter()
        self._unread_items: deque[bytes] = deque()
        """Items to read; nobody may be waiting for some of them any more."""
        self._watches: dict[bytes, _Watch] = {}
        self._wakeup = asyncio.Event()
        self._serve_task: asyncio.Task[None] | None = None
        self._count = 0

    @contextmanager
    def counted(self) -> Iterator[int]:
        """Count one more wait of any kind; yields the current number."""
        self._count += 1
        try:
            yield self._count
        finally:
            self._count -= 1

    async def ending(self, job_id: JobId) -> JobOutcome:
        """Wait until a job has ended and return its outcome; see `JobStore.wait`."""
        with self.expecting([job_id]) as (future,):
            return await outlasting(future)  # other tasks may wait for the same job

    @contextmanager
    def expecting(self, job_ids: Sequence[JobId]) -> Iterator[list[asyncio.Future[JobOutcome]]]:
        """Yield a future per job with its outcome, or with the error that `JobStore.wait` raises.

        Do not cancel the futures, because other waits may share them.
        """
        items = [job_id.item.encode() for job_id in job_ids]
        self._waiters.update(items)
        futures = [self._expect(item) for item in items]
        try:
            yield futures
        finally:
            for item, future in zip(items, futures, strict=True):
                self._waiters[item] -= 1
                if not self._waiters[item]:
                    del self._waiters[item]
                    if self._futures.get(item) is future:
                        del self._futures[item]
                        self._unwatch(item)
            if not self._futures and self._serve_task is not None:
                self._serve_task.cancel()
                self._serve_task = None

    def _expect(self, item: bytes) -> asyncio.Future[JobOutcome]:
        """Return the shared future for a job's outcome, and start looking for it if it is new."""
        if item not in self._futures:
            self._futures[item] = asyncio.get_running_loop().create_future()
            self._unread_items.append(item)
            self._wakeup.set()
        if self._serve_task is None:
            name = f"endings of {self._queue}"
            self._serve_task = asyncio.create_task(self._serve(), name=name)
        return self._futures[item]

    async def _serve(self) -> None:
        """Read and then watch newly awaited jobs, until cancelled."""
        recheck_task = asyncio.create_task(self._recheck(), name=f"endings of {self._queue}")
        try:
            while True:
                await self._wakeup.wait()
                self._wakeup.clear()
                while items := self._pop_unread_batch():
                    await self._read_or_fail(items)
        except Exception as error:
            self._fail_all(error)
            raise
        finally:
            recheck_task.cancel()

    async def _recheck(self) -> None:
        """Fail the waits for jobs that are missing twice, checking READ_JOBS jobs per second."""
        missed: set[JobId] = set()
        while True:
            await asyncio.sleep(RECHECK_S)
            previously_missed = missed
            missed = set()
            watched = (
                self._job_id_of(item) for item in list(self._watches) if item in self._watches
            )
            while batch := list(islice(watched, READ_JOBS)):
                for job_id in await _find_missing(self._job_space, batch):
                    missed.add(job_id)
                    if job_id in previously_missed:
                        self._fail(job_id.item.encode(), UnknownJob(job_id))
                await asyncio.sleep(RECHECK_S / 10)

    def _watch(self, items: list[bytes], revision: int) -> None:
        """Start watches after `revision` for the items that are still awaited and not watched."""
        open_items = {item for item in items if item in self._futures} - self._watches.keys()
        for run in _group_adjacent_items(sorted(open_items)):
            watch = _Watch(set(run))
            following = self._follow(watch, run[0], run[-1], revision)
            watch.task = asyncio.create_task(following, name=f"endings of {self._queue}")
            self._watches.update(dict.fromkeys(run, watch))

    async def _follow(self, watch: _Watch, first: bytes, last: bytes, revision: int) -> None:
        """Resolve waits from the watch of one range. After a compaction, read its jobs again."""
        outcome_prefix = self._queue_keys.done
        end = None if first == last else key_after(outcome_prefix + last)
        try:
            with UntilCompacted():
                async with self._job_space.client.watch(
                    outcome_prefix + first,
                    range_end=end,
                    start_revision=revision + 1,
                    no_delete=True,
                ) as stream:
                    while watch.items:
                        for event in (await next_batch(stream)).events:
                            if (item := event.kv.key.removeprefix(outcome_prefix)) in watch.items:
                                self._take(item, event.kv.value)
        except Exception as error:
            for item in list(watch.items):
                self._fail(item, error)
            if not isinstance(error, CoordError):
                raise
        for item in sorted(watch.items):  # compaction has overtaken the watch
            self._unwatch(item)
            self._unread_items.append(item)
            self._wakeup.set()

    def _unwatch(self, item: bytes) -> None:
        """Remove an item from its watch, and cancel the watch if it has no other items."""
        if watch := self._watches.pop(item, None):
            watch.items.remove(item)
            if watch.task and not watch.items and watch.task is not asyncio.current_task():
                watch.task.cancel()

    def _pop_unread_batch(self) -> list[bytes]:
        """Remove and return the next batch of unread items that somebody still waits for."""
        items: list[bytes] = []
        while self._unread_items and len(items) < READ_OUTCOMES:
            item = self._unread_items.popleft()
            if item in self._futures:
                items.append(item)
        return items

    async def _read_or_fail(self, items: list[bytes]) -> None:
        """Read outcomes, halving a batch whose reply is too large. Other errors fail its waits."""
        try:
            await self._read_outcomes(items)
        except CoordError as error:
            if error.code is ErrorCode.REPLY_TOO_LARGE and len(items) > 1:
                half = len(items) // 2
                await self._read_or_fail(items[:half])
                await self._read_or_fail(items[half:])
                return
            for item in items:
                self._fail(item, error)

    async def _read_outcomes(self, items: list[bytes]) -> None:
        """Read the existing outcomes and watch the others; jobs that will have none fail."""
        reads = [Range(self._queue_keys.done + item) for item in items]
        reply = await self._job_space.client.txn(success=reads)
        unfinished: list[bytes] = []
        for item, answer in zip(items, range_replies(reply), strict=True):
            if kv := only(answer):
                self._take(item, kv.value)
            else:
                unfinished.append(item)
        for start in range(0, len(unfinished), READ_JOBS):
            await self._look_up(
                [self._job_id_of(item) for item in unfinished[start : start + READ_JOBS]]
            )
        self._watch(unfinished, reply.revision)

    async def _look_up(self, job_ids: list[JobId]) -> None:
        """Resolve or fail the waits for jobs that have finished, are gone or keep no outcome."""
        statuses = await find_all(self._job_space, job_ids)
        for job_id, status in zip(job_ids, statuses, strict=True):
            item = job_id.item.encode()
            try:
                if status is None:
                    raise UnknownJob(job_id)
                outcome = outcome_of(status)
            except CoordError as error:
                self._fail(item, error)
            else:
                if outcome is not None:
                    self._resolve(item, outcome)

    def _take(self, item: bytes, value: bytes) -> None:
        """Resolve a job's wait with its encoded outcome, or fail it if that is unreadable."""
        outcome = decode_outcome(value)
        if outcome is None:
            self._fail(item, unreadable(self._job_id_of(item)))
        else:
            self._resolve(item, outcome)

    def _resolve(self, item: bytes, outcome: JobOutcome) -> None:
        self._unwatch(item)
        if future := self._futures.pop(item, None):
            future.set_result(outcome)

    def _fail_all(self, error: Exception) -> None:
        """Fail all pending waits, unless another serving task has replaced the current one."""
        if self._serve_task is asyncio.current_task():
            self._serve_task = None
            for item in list(self._futures):
                self._fail(item, error)

    def _fail(self, item: bytes, error: Exception) -> None:
        self._unwatch(item)
        if future := self._futures.pop(item, None):
            future.set_exception(error)

    def _job_id_of(self, item: bytes) -> JobId:
        return JobId(self._queue, item.decode())


async def collect(
    waits: Callable[[str], SharedWaits], job_ids: Sequence[JobId], timeout_s: float | None
) -> AsyncGenerator[list[IndexedOutcome]]:
    """Yield the outcomes of jobs in batches, as they become known; see `JobStore.endings`.

    Args:
        waits: returns the shared waits of a queue.
        job_ids: the jobs.
        timeout_s: the maximum time for all jobs together; None for no limit.
    """
    loop = asyncio.get_running_loop()
    until_s = None if timeout_s is None else loop.time() + timeout_s
    results: list[IndexedOutcome] = []
    wakeup = asyncio.Event()

    stack = ExitStack()

    def expect(ids: list[JobId], numbers: list[int]) -> None:
        expectation = waits(ids[0].queue).expecting(ids)
        for number, future in zip(numbers, stack.enter_context(expectation), strict=True):
            future.add_done_callback(partial(_take, results, wakeup, number))

    by_queue: defaultdict[str, list[int]] = defaultdict(list)
    for number, job_id in enumerate(job_ids):
        by_queue[job_id.queue].append(number)
    open_numbers = set(range(len(job_ids)))
    with stack:
        for numbers in by_queue.values():
            expect([job_ids[number] for number in numbers], numbers)
        while open_numbers:
            try:
                async with asyncio.timeout_at(until_s):
                    await wakeup.wait()
            except TimeoutError:
                break
            wakeup.clear()
            batch = results.copy()
            results.clear()
            for number, outcome in batch:
                if isinstance(outcome, CoordError) and not isinstance(outcome, Refused | NotKept):
                    raise outcome  # not about a single job: the cluster cannot be asked
                if isinstance(outcome, JobOutcome) and outcome.moved_to:
                    expect([JobId.parse(outcome.moved_to)], [number])
                else:
                    open_numbers.discard(number)
            if batch := [
                indexed_outcome
                for indexed_outcome in batch
                if indexed_outcome[0] not in open_numbers
            ]:
                yield batch
        if open_numbers:
            yield [
                (number, _make_timeout_error(job_ids[number], timeout_s))
                for number in sorted(open_numbers)
            ]


def _take(
    results: list[IndexedOutcome],
    wakeup: asyncio.Event,
    number: int,
    future: asyncio.Future[JobOutcome],
) -> None:
    """Append a finished future's outcome or error to `results`, and wake the collector."""
    if not future.cancelled():
        error = future.exception()
        assert error is None or isinstance(error, CoordError), error
        results.append((number, error or future.result()))
        wakeup.set()


def _make_timeout_error(job_id: JobId, timeout_s: float | None) -> TimeoutError:
    return TimeoutError(f"job {job_id} has not ended after {timeout_s} s")
