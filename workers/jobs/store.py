"""JobStore: the operations on jobs for programs other than workers.

Every change is one transaction, built in the module `transitions`. If its answer is lost, the call
raises MaybeDone. `cancel`, `pause`, `resume` and `purge` can then be repeated without harm. A
repeated `replay` is refused. A repeated `enqueue` may enqueue the job twice, unless it has a unique
key: with `WhenTaken.KEEP`, the second call returns the id of the first job.
"""

import builtins
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Iterable, Sequence
from contextlib import aclosing
from functools import cache, partial

from coord.aliases import Duration, refuses_bare_ms, to_ms, to_seconds
from coord.errors import Misuse
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.activity import ActivityLog, recorded
from coord.workers.jobs.calls.new_job import NewJob, WhenTaken
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.families.stops import resume, select_kind
from coord.workers.jobs.fields.bad_arguments import BadArguments
from coord.workers.jobs.fields.depth import TOO_DEEP, is_too_deep
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import PRIORITY_DEFAULT, Job, JobId, JobOutcome
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.operations import (
    bulk_enqueue,
    cancellation,
    enqueue,
    moves,
    purge,
    signals,
    wakeup,
)
from coord.workers.jobs.operations.bulk_cancel import delete_waiting
from coord.workers.jobs.operations.cancelled_jobs import CancelledJobs
from coord.workers.jobs.operations.ids import is_row_id, parse_job_id, resolved
from coord.workers.jobs.operations.joint_cancellation import cancel_together
from coord.workers.jobs.queries import descendants, listing, lookup, queues, waits
from coord.workers.jobs.queries.listing import Page
from coord.workers.jobs.queries.queues import QueueView
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.queries.tagged import every_tagged
from coord.workers.jobs.queries.uncommitted import refuse_uncommitted
from coord.workers.jobs.queries.waits import IndexedOutcome, SharedWaits, collect
from coord.workers.jobs.states import State, parse_state
lazy from coord.workers.jobs.operations import last_attempts, row_cancellation
lazy from coord.workers.jobs.operations.counted_cancellation import warn_of_spared
lazy from coord.workers.jobs.operations.tag_cancellation import TagCancellation
lazy from coord.workers.recovery import retry

log = logging.getLogger("coord.workers")

LIST_JOBS = 100
ALONE_MAX = 16  # up to this many waits per queue have their own watch; more share watches
NEW_MS = 20  # for this long after enqueuing a job, a watch can start at its creation


class JobStore:
    """The jobs of one space, accessed through one client."""

    def __init__(
        self,
        client: JobClient | JobSpace,
        places: Places | None = None,
        timer: Timer | None = None,
        *,
        seal: signals.Seal | None = None,
    ) -> None:
        self._seal = seal
        self.job_space: JobSpace = JobSpace.of(client, places, timer)
        self._waits: Callable[[str], SharedWaits] = cache(partial(SharedWaits, self.job_space))
        self._newest: tuple[JobId | None, int] = None, 0
        self.activity: ActivityLog = self.job_space.activity

    @property
    def client(self) -> JobClient:
        """The client that this store uses."""
        return self.job_space.client

    @property
    def places(self) -> Places:
        """The keys of the space."""
        return self.job_space.places

    @refuses_bare_ms("max_wait")
    async def enqueue(
        self,
        queue: str,
        job: Job,
        priority: int = PRIORITY_DEFAULT,
        when_taken: WhenTaken = WhenTaken.REJECT,
        *,
        max_wait: Duration | None = None,
        quota_wait: Duration | None = None,
    ) -> JobId:
        """Enqueue one job in one transaction.

        The first enqueue after a limit was set on the queue needs two transactions.

        Args:
            queue: the name of the queue, which need not exist yet.
            job: the job; the caller must set its `created_unix_ms`.
            priority: 0 to 9; a higher one runs sooner.
            when_taken: what to do if its unique key is taken.
            max_wait: with `DEBOUNCE`, the maximum time from the first call until the job is due; 0
                for no maximum.
            quota_wait: how long to wait for room in a full quota, or in a full cluster.

        Returns:
            The job ID. With `KEEP` or `DEBOUNCE`, this can be the ID of an existing job.

        Raises:
            DuplicateJob: another job holds the unique key. With `REPLACE`, this is raised only if
                that job is running or has ended. With `DEBOUNCE`, that job must also have been
                enqueued with another policy. With `KEEP`, it is raised only if that job is
                cancelled but still running.
            QuotaExceeded: a quota has no room for it.
            Misuse: the name of the queue or the priority is invalid, or the job cannot be encoded.
            BadArguments: an argument is nested more than 100 levels deep.
            MaybeDone: the job may have been enqueued; see the module.
        """
        for name, argument in job.args.items():
            if is_too_deep(argument):
                raise BadArguments(f"{job.name}: argument {name!r}: {TOO_DEEP}")
        wait_max_ms = to_ms("max_wait", max_wait, 0)
        quota_wait_ms = to_ms("quota_wait", quota_wait, 0)
        new_job = NewJob(queue, job, priority, when_taken, wait_max_ms, quota_wait_ms=quota_wait_ms)
        return await self._enqueue(new_job)

    async def _enqueue(self, new_job: NewJob) -> JobId:
        """Do `enqueue` for a job that is already built."""
        job_id = await enqueue.enqueue(self.job_space, new_job)
        # These policies may return an old job.
        if new_job.when_taken not in (WhenTaken.KEEP, WhenTaken.DEBOUNCE):
            self._newest = job_id, self.job_space.timer.now_unix_ms()
        return job_id

    async def enqueue_many(self, news: Iterable[NewJob]) -> builtins.list[JobId]:
        """Enqueue jobs in order, about a thousand per transaction.

        Each transaction is atomic. If one fails, the jobs from earlier transactions remain
        enqueued. A note on the exception (`__notes__`) says how many there are.

        Returns:
            The ids, in the order given.

        Raises:
            DuplicateJob: the unique key of a job is taken, as for `enqueue`; no job of the
                same transaction was enqueued.
            Contended: a batch gate blocked this call for a minute, while it waited for other
                `enqueue_many` calls to finish.
            QuotaExceeded, Misuse, MaybeDone: as for `enqueue`.
        """
        return await bulk_enqueue.enqueue_many(self.job_space, news)

    async def find(self, job_id: JobId | str) -> JobStatus | None:
        """Return a job's current status; None if it does not exist, or its result has expired."""
        try:
            return await lookup.find_moved(self.job_space, await resolved(self.job_space, job_id))
        except UnknownJob:
            return None

    async def wait(self, job_id: JobId | str) -> JobOutcome:
        """Wait for a job to end, without polling, and return its outcome.

        Concurrent waits are cheap. They share reads, and jobs from one transaction share a watch.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            NotKept: this job does not store its outcome, so you cannot wait for it.
        """
        refuse_uncommitted(job_id, is_wait=True)
        outcome = await self._wait(await resolved(self.job_space, job_id))
        while outcome.moved_to:
            outcome = await self._wait(JobId.parse(outcome.moved_to))
        return outcome

    async def _wait(self, job_id: JobId) -> JobOutcome:
        """Wait for one job's outcome in the cheapest way, without following a move."""
        shared_waits = self._waits(job_id.queue)
        with shared_waits.counted() as waiters:
            if waiters > ALONE_MAX:
                return await shared_waits.ending(job_id)
            newest_id, since_ms = self._newest
            if job_id == newest_id and self.job_space.timer.now_unix_ms() - since_ms < NEW_MS:
                return await waits.wait_for_new(self.job_space, job_id)
            return await waits.wait(self.job_space, job_id)

    def endings(
        self, job_ids: Iterable[JobId | str], timeout: Duration | None = None
    ) -> AsyncGenerator[builtins.list[IndexedOutcome]]:
        """Wait for many jobs, and yield their outcomes in batches as they become available.

        One read covers several hundred finished jobs. Unfinished jobs share a watch if they were
        enqueued together.

        Args:
            job_ids: the jobs.
            timeout: the maximum time for all jobs together; None for no limit.

        Returns:
            An iterator of lists of pairs: the index of a job in `job_ids`, and its outcome. Instead
            of the outcome, there may be the UnknownJob, NotKept or Refused that `wait` would raise,
            or a TimeoutError. Each job is returned once.

        Raises:
            CoordError: during the iteration, if a request to the cluster fails.
        """
        timeout_s = to_seconds("timeout", timeout)
        checked_ids = [job_id if is_row_id(job_id) else parse_job_id(job_id) for job_id in job_ids]
        for job_id in checked_ids:
            refuse_uncommitted(job_id, is_wait=True)
        if all(isinstance(job_id, JobId) for job_id in checked_ids):
            return collect(self._waits, [*map(parse_job_id, checked_ids)], timeout_s)
        return self._resolve_and_collect(checked_ids, timeout_s)

    async def _resolve_and_collect(
        self, job_ids: builtins.list[str], timeout_s: float | None
    ) -> AsyncGenerator[builtins.list[IndexedOutcome]]:
        """Do `endings` for ids that include outbox rows, which must be resolved first."""
        resolved_ids: dict[int, JobId] = {}
        errors: list[IndexedOutcome] = []
        for number, job_id in enumerate(job_ids):
            try:
                resolved_ids[number] = await resolved(self.job_space, job_id)
            except UnknownJob as error:
                errors.append((number, error))
        if errors:
            yield errors
        numbers = list(resolved_ids)
        async with aclosing(
            collect(self._waits, list(resolved_ids.values()), timeout_s)
        ) as batches:
            async for batch in batches:
                yield [(numbers[index], outcome) for index, outcome in batch]

    async def cancel(
        self, job_id: JobId | str, reason: str = "", *, now: bool = False, by: str = ""
    ) -> State:
        """Cancel a waiting job immediately, or store a request for a running job to stop.

        A durable function that has started is woken, and undoes its work first.

        This also stops the jobs that the job has spawned, at any depth, even if it has succeeded.
        `continue_descendants` starts them again. Repeating the call stops only the work that was
        continued or retried since, and never the jobs that handle the cancellation. A job that
        other callers need is spared, and so are the spawned jobs below a function with undos. A
        logged warning counts the spared jobs among the first 2,000 descendants.

        Args:
            job_id: the job, or its outbox row. A row that still waits is never enqueued.
            reason: stored as the `cause` of its outcome.
            now: end a durable function like any other job, without its undos.
            by: who cancels a durable function; by default, the user of the cluster or the process.

        Returns:
            CANCELLED if it is cancelled now, RUNNING if it was asked to stop, or the state in which
            it had already ended.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
        """
        found: builtins.list[JobStatus] = []
        state = await self._cancel(job_id, reason, now=now, by=by, on_found=found.append)
        if found and descendants.find_branch(found[-1]):
            await warn_of_spared(self.job_space, found[-1], now=now)
        return state

    @recorded("job", "cancel")
    async def _cancel(
        self,
        job_id: JobId | str,
        reason: str = "",
        *,
        now: bool = False,
        by: str = "",
        on_found: Callable[[JobStatus], object] = lambda _: None,
    ) -> State:
        """Do `cancel` without its warning, for callers that report the counts themselves."""
        if not is_row_id(job_id):
            stored_id = parse_job_id(job_id)
        elif relayed_id := await row_cancellation.cancel_row(self.job_space, job_id, reason):
            stored_id = relayed_id
        else:
            return State.CANCELLED
        return await cancellation.cancel(
            self.job_space, stored_id, reason, now, by, on_found=on_found
        )

    @recorded("job", "continue", is_rare=True)
    async def continue_descendants(
        self, job_id: JobId | str, *, failed: bool = False, interrupted: bool = False, by: str = ""
    ) -> None:
        """Start the spawned jobs that a cancellation has stopped, with their original arguments.

        No job that has succeeded runs again. A worker enqueues the jobs in the background.

        Args:
            job_id: the job that has started them.
            failed: retry only the failed jobs instead. Stopped jobs then stay stopped.
            interrupted: likewise, repeat only the jobs that were cancelled while they ran. They
                may have had their effect already.
            by: see `cancel`.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            Refused: it has no such jobs, or another job has started it. Nothing was done.
        """
        kind = select_kind(failed=failed, interrupted=interrupted)
        status = await lookup.find_moved(self.job_space, await resolved(self.job_space, job_id))
        family, progress = await descendants.find_resumable(self.job_space, status, kind)
        await resume(self.job_space, family, progress, kind)

    async def _cancel_together(
        self, job_ids: Collection[JobId], reason: str, *, now: bool = False, by: str = ""
    ) -> AsyncIterator[tuple[JobId, State]]:
        """Do `cancel_together`, and record each cancellation like `cancel`."""
        async for job_id, state in cancel_together(self.job_space, job_ids, reason, now=now, by=by):
            await self._record_cancellation(job_id, reason, by)
            yield job_id, state

    @recorded("job", "cancel")
    async def _record_cancellation(self, job_id: JobId, reason: str, by: str) -> None:
        """Add the same record to the activity log as `cancel` does."""

    async def _delete_together(self, job_ids: Iterable[JobId]) -> builtins.list[JobId]:
        """Do `delete_waiting`, and record each deletion like `delete`."""
        deleted_ids = await delete_waiting(self.job_space, job_ids)
        for job_id in deleted_ids:
            await self._record_deletion(job_id)
        return deleted_ids

    @recorded("job", "delete")
    async def _record_deletion(self, job_id: JobId) -> None:
        """Add the same record to the activity log as `delete` does."""

    async def cancel_tagged(
        self, tag: str, reason: str = "", *, now: bool = False, by: str = ""
    ) -> CancelledJobs:
        """Cancel the jobs that have exactly this tag, in all queues and outboxes, as `cancel` does.

        This also stops the jobs that they have started, even if a tagged job is no longer stored.
        Dead jobs stay dead, and can then be retried only with `force`. Jobs that are enqueued
        during or after the call may still run. It spares the jobs with which a tagged function
        handles its cancellation, unless you pass `now`.

        After an error, some jobs may be cancelled already, and you can repeat the call.

        Returns:
            For each job that had anything to stop, what `cancel` returns. The result also counts
            the stopped descendants and the spared jobs. Its warnings are logged.

        Raises:
            Misuse: the tag is empty.
        """
        result = await self._cancel_tagged(tag, reason, now=now, by=by)
        for warning in result.warnings:
            log.warning("cancelling %r: %s", tag, warning)
        return result

    @recorded("tag", "cancel", is_rare=True)
    async def _cancel_tagged(self, tag: str, reason: str, *, now: bool, by: str) -> CancelledJobs:
        """Do `cancel_tagged` for a caller that shows the warnings itself."""
        by_tag = TagCancellation.of_tag(self.job_space, tag, now=now)
        return await by_tag.cancel_all(reason, by)

    @recorded("job")
    async def move(
        self,
        job_id: JobId | str,
        *,
        queue: str | None = None,
        priority: int | None = None,
        by: str = "",
    ) -> JobId:
        """Change the queue or priority of a waiting job, and return its new ID.

        The job keeps its age, attempts, checkpoint, scheduled time and unique key. `ctx.id` is
        still the original ID. All of its IDs work for as long as the job or its result is stored.
        For `by`, see `cancel`.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            Refused: the job is not waiting, or `bind_queues` or its unique key does not allow that
                queue. Also raised if a group, pipeline, schedule, durable function, order key or
                debounce key refers to its ID. Nothing was changed.
        """
        return await moves.move(
            self.job_space, await resolved(self.job_space, job_id), queue, priority
        )

    @recorded("job")
    async def wake(self, job_id: JobId | str, *, by: str = "") -> State:
        """Make a delayed job ready now. If it is running, its next snooze ends immediately.

        A durable function is replayed, but its sleeps are not shortened. For `by`, see `cancel`.

        Returns:
            READY if it was woken, else its state.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
        """
        return await wakeup.wake(self.job_space, await resolved(self.job_space, job_id), by)

    @recorded("job", "end retries", is_rare=True)
    async def end_retries(
        self, job_id: JobId | str, *, same_error: bool = False, by: str = ""
    ) -> int:
        """Give up on a failing job: it makes one last attempt, without waiting for its backoff.

        If that attempt fails too, everything happens as at the end of its retries: the job is dead,
        and its parent, pipeline and order key react to that. In a durable function, this applies to
        the steps that are failing. A running attempt is not interrupted; the last one follows it.
        A suspended function is dead without another attempt, and its undos do not run.

        Args:
            job_id: the job.
            same_error: end the retries of all jobs of its queue that are in its error group, as in
                `coord errors`. After an exception, some may have been changed; repeat the call.
            by: see `cancel`.

        Returns:
            The number of jobs whose retries were ended.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            Refused: the job is neither failing nor suspended, or a worker of an earlier release is
                running. Nothing was done.
        """
        job_id = await resolved(self.job_space, job_id)
        if same_error:
            return await last_attempts.end_retries_with_same_error(self.job_space, job_id, by)
        await last_attempts.end_retries(self.job_space, job_id, by)
        return 1

    @recorded("job")
    async def signal(
        self,
        job_id: JobId | str,
        name: str,
        value: object = None,
        *,
        by: str = "",
        idempotency_key: str | None = None,
    ) -> None:
        """Send a signal to a durable function, for its next `wait` of this name.

        A user who may not read the job is not told that it has ended.

        Args:
            job_id: the job.
            name: the name of the signal.
            value: its value.
            by: see `cancel`.
            idempotency_key: for seven days, another signal to this job with the same name and key
                succeeds without being sent, even if the job has ended.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            Refused: it has ended and is not dead, or 10,000 signals already wait for it.
            Misuse: the name is invalid, or the value cannot be stored.
            MaybeDone: it may have been sent; a repetition is safe only with an idempotency key.
        """
        signal = await signals.encode_signal(name, value, self._seal, by)
        job_id = await resolved(self.job_space, job_id)
        await signals.send_signal(self.job_space, job_id, name, signal, idempotency_key)

    @recorded("job", "signal")
    async def signal_or_start(
        self,
        new: NewJob,
        name: str,
        value: object = None,
        *,
        by: str = "",
        idempotency_key: str | None = None,
    ) -> JobId:
        """Signal the durable job that holds the unique key of `new`, or start it if none does.

        The job and the signal are stored in one transaction. If the job is dead, the signal is kept
        for its retry. If an already running function returns without reading the signal, the signal
        is sent again in the same way, which can start a new job.

        The other arguments are the same as for `signal`. An idempotency key applies to all jobs
        with this unique key.

        Returns:
            The job that received the signal.

        Raises:
            Refused: a finished job still has the key for its window, or 10,000 signals already
                wait. Nothing was done.
            Misuse: the job has no unique key, or it or the signal is invalid.
            MaybeDone: as for `signal`.
        """
        signal = await signals.encode_signal(name, value, self._seal, by)
        return await signals.signal_or_start(self.job_space, new, name, signal, idempotency_key)

    @recorded("job", "retry")
    async def replay(
        self, job_id: JobId | str, *, by: str = "", undo: bool = False, force: bool = False
    ) -> None:
        """Retry a dead job, at its original position in the queue and with its attempts reset.

        A durable function continues where it has failed or is suspended. With `undo`, it runs its
        planned undos instead of new steps. If dead children have suspended it, they are retried
        first. For `by`, see `cancel`.

        A job from a schedule needs `force` if the schedule is paused or removed, or if its
        arguments have since been corrected. It also needs `force` if it has expired, or if its
        scheduled run was moved, run again or marked as done. Without `force`, it keeps its expiry
        time, unless it is durable.

        A child job needs `force` if its parent or stage has since restarted, and any job needs it
        after `cancel_tagged`. For a job in a pipeline stage, this call repairs the pipeline, with
        the same warnings as `PipelineStore.retry`.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            NotReplayable: it needs `force`; the message says why.
            NotReplayable: the job is not dead, or its pipeline is stopping. For a durable function,
                also if a step's outcome is unknown, or another job now holds its unique key. With
                `undo`, also if the job is not durable, or has already run all its undos.
        """
        job_id = await resolved(self.job_space, job_id)
        if undo:
            await cancellation.undo_dead(self.job_space, job_id, by)
        else:
            await retry.replay(self.job_space, job_id, by, force=force)

    async def list(
        self, queue: str, state: State | str, limit: int = LIST_JOBS, after: str = ""
    ) -> Page:
        """Return a page of a queue's jobs of one state, by priority and time of arrival.

        Args:
            queue: the name of the queue.
            state: the state or its name; running jobs are ordered by worker first.
            limit: maximum number of jobs.
            after: `after` of the previous page; "" for the first page.
        """
        return await listing.list_jobs(self.job_space, queue, parse_state(state), limit, after)

    def every(
        self, queue: str | None = None, state: State | str | None = None, *, tag: str | None = None
    ) -> AsyncIterator[JobStatus]:
        """Iterate over a queue's jobs in one state. Pages are read at different times.

        With `tag`, iterate over the jobs that have exactly this tag, newest first. The queue and
        the state are then optional.

        Raises:
            Misuse: the tag is empty; or there is none, and the queue or the state is missing.
        """
        if tag is not None:
            states = frozenset(State if state is None else [parse_state(state)])
            return every_tagged(self.job_space, tag, () if queue is None else [queue], states)
        if queue is None or state is None:
            raise Misuse("every() needs a queue and a state, or a tag")
        return listing.every_job(self.job_space, queue, parse_state(state))

    async def counts(self, queue: str) -> dict[State, int]:
        """Return the number of jobs of a queue in each state, all at one revision.

        DONE counts all stored outcomes except those of dead jobs, so it includes cancelled and
        expired jobs.
        """
        return (await queues.view(self.job_space, queue)).counts

    async def view(self, queue: str) -> QueueView:
        """Return a queue's current job counts, its limit, and any reasons why it is closed."""
        return await queues.view(self.job_space, queue)

    async def queues(self) -> Sequence[str]:
        """Return the names of all queues that have any data, or that a live worker serves."""
        return await queues.queues(self.job_space)

    @recorded("queue", is_rare=True)
    async def pause(self, queue: str, reason: str = "") -> None:
        """Stop workers from claiming jobs of a queue until it is resumed; running jobs continue."""
        await queues.pause(self.job_space, queue, reason)

    @recorded("queue", is_rare=True)
    async def resume(self, queue: str) -> bool:
        """Resume a paused queue. It stays closed if something else, such as a gate, closes it.

        Returns:
            Whether the queue was paused.
        """
        return await queues.resume(self.job_space, queue)

    @recorded("queue", is_rare=True)
    async def purge(
        self,
        queue: str,
        state: State,
        *,
        until_revision: int = 0,
        warn: Callable[[str], object] | None = None,
    ) -> int:
        """Remove all jobs of one state from a queue.

        Waiting jobs are cancelled with the reason "purged". If the store is too full to record
        that, they are deleted instead. Dead and finished jobs are deleted completely.

        A job whose state changes during the call is skipped. With `until_revision`, jobs that
        arrived or changed after that revision are skipped too.

        Durable functions do not run their undos; use `cancel` if they should. There is a warning
        for each removed job that had registered undos. It is passed to `warn`, or else logged.

        Returns:
            The number of removed jobs.

        Raises:
            Misuse: the state is RUNNING; cancel running jobs instead.
        """
        return await purge.purge(self.job_space, queue, state, until_revision, warn)

    @recorded("queue", "purge", is_rare=True)
    async def purge_waiting(
        self, queue: str, *, until_revision: int = 0, warn: Callable[[str], object] | None = None
    ) -> int:
        """Cancel the ready, later and parked jobs of a queue as `purge` does.

        This includes jobs that move between these states during the call. It skips new jobs, and
        jobs that changed between `until_revision` and the call.

        Returns:
            The number of cancelled jobs.
        """
        return await purge.purge_waiting(self.job_space, queue, until_revision, warn)

    @recorded("job")
    async def delete(
        self,
        job_id: JobId | str,
        *,
        only_dead: bool = False,
        warn: Callable[[str], object] | None = None,
    ) -> None:
        """Remove one job as `purge` does.

        Raises:
            Refused: the job is unknown, is running or has changed; or it is not dead and you set
                `only_dead`. Nothing was done.
        """
        await purge.delete(
            self.job_space, await resolved(self.job_space, job_id), only_dead=only_dead, warn=warn
        )
