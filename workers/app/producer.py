"""Enqueues the jobs of an application, and waits for their results."""

import functools
import sys
import warnings
from collections.abc import (
    AsyncGenerator,
    Callable,
    Coroutine,
    Iterable,
    Iterator,
    Sequence,
)
from contextlib import (
    aclosing,
)
from itertools import batched
from typing import (
    Any,
    cast,
)
lazy import asyncio
lazy import logging

from attrs import evolve
from msgspec.structs import replace

from coord.aliases import Duration, to_seconds
from coord.errors import ErrorCode, Misuse, Unavailable
from coord.workers.app.stores import Stores
from coord.workers.codecs.chain import run_without_blocking
from coord.workers.functions.context import DurableContext, body_here, job_here, refuse_in_body
from coord.workers.jobs.calls.new_job import NewJob, WhenTaken
from coord.workers.jobs.errors import NotRelayed, UnknownJob
from coord.workers.jobs.fields.headers import SCHEDULE_RULE, SCHEDULED_CALLER, STAGE_KEY
from coord.workers.jobs.job import JobId, is_marked_duplicate
lazy from coord.client.concurrency.event_loop import refuse_to_stop_loop
lazy from coord.workers.app import operations
lazy from coord.workers.app.django_setup import find_transaction_support
lazy from coord.workers.app.job_lookup import RowHandle, read_outboxes, resolve_id
lazy from coord.workers.flows.foreseen_waits import signal_names
lazy from coord.workers.flows.plaintext import find_if_allowed
lazy from coord.workers.functions.call import (
    Call,
    Sending,
    apply_enqueue_hooks,
    new_jobs,
    spool_calls,
)
lazy from coord.workers.functions.handle import (
    AsyncJobHandle,
    JobHandle,
    JobResult,
    Reach,
    build_job_results,
    collected,
    plain_signal,
)
lazy from coord.workers.functions.job_progress import JobProgress, read_progress
lazy from coord.workers.jobs.calls.spool import PAGE_ITEMS, make_job_spool
lazy from coord.workers.jobs.operations.ids import resolved
lazy from coord.workers.jobs.operations.older_keys import with_held_legacy_keys
lazy from coord.workers.jobs.role_fallback import if_permitted
lazy from coord.workers.jobs.store import JobStore
lazy from coord.workers.jobs.waiting_rows import OutboxRead, RowFilter
lazy from coord.workers.limits.store import read_rules
lazy from coord.workers.worker_registry import WorkerEntry, read_live_workers


def _check_call(call: object, has_extra_args: bool = False) -> None:
    if has_extra_args or not isinstance(call, Call):
        name = getattr(call, "__name__", "function")
        detail = f"app.enqueue takes one call; write {name}.enqueue(...), or {name}.call(...)"
        raise Misuse(detail)


def _takes_a_call[F: Callable[..., object]](method: F) -> F:
    """Decorate a method to reject RQ's `enqueue(function, *args)` form with a clear error."""

    @functools.wraps(method)
    def checked(self: object, call: object, *args: object, **kwargs: object) -> object:
        _check_call(call, bool(args or kwargs))
        return method(self, call)

    return cast("F", checked)


def _with_scheduled_caller(jobs: list[NewJob]) -> list[NewJob]:
    """Name a calling job of a schedule or stage in the jobs that may need the key it holds."""
    caller = job_here.get()
    if caller is None or caller.job.headers.keys().isdisjoint((SCHEDULE_RULE, STAGE_KEY)):
        return jobs
    header = {SCHEDULED_CALLER: str(caller.id)}
    return [
        replace(new, job=replace(new.job, headers=new.job.headers | header))
        if new.job.unique
        else new
        for new in jobs
    ]


def _may_keep_outcome(call: Call[Any]) -> bool:
    """Return False if the job of a call's handle is known not to store its outcome."""
    # With the policy "keep", it may be the handle of an earlier job with other options.
    unique = call.options.unique
    return call.options.result_ttl_ms != 0 or (
        unique is not None and unique.policy is WhenTaken.KEEP
    )


def _note_duplicate[R](handle: AsyncJobHandle[R]) -> AsyncJobHandle[R]:
    """Set `is_duplicate` of a handle whose ID the store has just returned."""
    handle.is_duplicate = is_marked_duplicate(handle.id)
    return handle


async def _with_held_legacy_key(store: JobStore, new_job: NewJob) -> NewJob:
    return (await with_held_legacy_keys(store.job_space, [new_job]))[0]


class Producer(Stores):
    """The methods of `App` that enqueue jobs and return handles and results."""

    _has_warned = False

    async def enqueue_async[R](self, call: Call[R]) -> AsyncJobHandle[R]:
        """Enqueue a call, such as `send.call("ann")`, and return the job's handle.

        The job is on disk when this call returns.

        Raises:
            BadArguments: the arguments do not match the function, or their unique key collides with
                a key that was made from different values. Nothing was enqueued.
            DuplicateJob: its unique key is taken; nothing was enqueued.
            QuotaExceeded: a quota is still full after `quota_wait`; nothing was enqueued.
            NotDone: nothing was enqueued.
            MaybeDone: the job may have been enqueued. Repeating is safe with a unique key and the
                policy "keep".
        """
        _check_call(call)
        if body_here.get() is None and (
            later := await self._enqueue_with_transaction_async([call])
        ):
            return later[0]
        return await self._enqueue_now(call)

    async def _enqueue_now[R](self, call: Call[R]) -> AsyncJobHandle[R]:
        """Enqueue a call, whether or not a database transaction is open."""
        if body_here.get() is not None:
            return (await self.enqueue_many_async([call]))[0]
        if not (hooks := self.hooks):
            return await self._enqueue(call)
        sending = Sending([call])
        with sending.within(hooks) as (call,):
            handle = await self._enqueue(call)
            sending.ids = [handle.id]
        return handle

    @_takes_a_call
    def enqueue[R](self, call: Call[R]) -> JobHandle[R]:
        """Enqueue a call, such as `send.call("ann")`, and return the job's handle.

        The job is on disk when this call returns.

        Raises:
            BadArguments: the arguments do not match the function, or their unique key collides with
                a key that was made from different values. Nothing was enqueued.
            DuplicateJob: its unique key is taken; nothing was enqueued.
            QuotaExceeded: a quota is still full after `quota_wait`; nothing was enqueued.
            NotDone: nothing was enqueued.
            MaybeDone: the job may have been enqueued. Repeating is safe with a unique key and the
                policy "keep".
        """
        if body_here.get() is not None:
            return self.enqueue_many([call])[0]
        self._warn_in_a_loop("enqueue")
        later = self._enqueue_with_transaction([call])
        return self._make_blocking_handle(later[0] if later else self.wait(self._enqueue_now(call)))

    async def enqueue_many_async(self, calls: Iterable[Call[Any]]) -> list[AsyncJobHandle[Any]]:
        """Enqueue calls in order, about a thousand per transaction.

        Each transaction is atomic. If one fails, the jobs from earlier transactions remain
        enqueued. A note on the exception (`__notes__`) says how many there are.

        Raises:
            DuplicateJob: a unique key is taken.
            NotDone: the jobs of the failed transaction were not enqueued.
            MaybeDone: they may have been enqueued.
        """
        if (body := self._find_calling_body()) is not None:
            hooked_calls = [apply_enqueue_hooks(call, self.hooks) for call in calls]
            return self._children(
                await body._enqueue_recorded_async(self._new_jobs(hooked_calls)), hooked_calls
            )
        calls = spool_calls(calls)
        later = await self._enqueue_with_transaction_async(calls)
        return later or await self._enqueue_many_now(calls)

    async def _enqueue_many_now(self, calls: Sequence[Call[Any]]) -> list[AsyncJobHandle[Any]]:
        """Enqueue calls, whether or not a database transaction is open."""
        hooks = self.hooks
        sending = Sending(calls, is_batch=True)
        jobs = make_job_spool()
        return_types: list[Any] = []
        are_kept: list[bool] = []
        with sending._around(hooks):
            store = await self.store()
            now_unix_ms = self.timer.now_unix_ms()
            sent_calls = (apply_enqueue_hooks(call, hooks) for call in calls) if hooks else calls
            for page in batched(sent_calls, PAGE_ITEMS, strict=False):
                jobs.extend(await self._new_jobs_async(page, now_unix_ms))
                return_types += [call.returns for call in page]
                are_kept += map(_may_keep_outcome, page)
            sending.ids = await store.enqueue_many(jobs)
        codecs = self.codecs
        return [
            self._add_signal_check(
                _note_duplicate(
                    AsyncJobHandle(store, job_id, returns, is_kept=is_kept, codecs=codecs)
                )
            )
            for job_id, returns, is_kept in zip(sending.ids, return_types, are_kept, strict=True)
        ]

    def enqueue_many(self, calls: Iterable[Call[Any]]) -> list[JobHandle[Any]]:
        """Enqueue calls in order, about a thousand per transaction.

        Each transaction is atomic. If one fails, the jobs from earlier transactions remain
        enqueued. A note on the exception (`__notes__`) says how many there are.

        Raises:
            DuplicateJob: a unique key is taken.
            NotDone: the jobs of the failed transaction were not enqueued.
            MaybeDone: they may have been enqueued.
        """
        if (body := self._find_calling_body()) is not None:
            hooked_calls = [apply_enqueue_hooks(call, self.hooks) for call in calls]
            children = self._children(
                body._enqueue_recorded(self._new_jobs(hooked_calls)), hooked_calls
            )
            return [self._make_blocking_handle(handle) for handle in children]
        self._warn_in_a_loop("enqueue_many")
        calls = spool_calls(calls)
        handles = self._enqueue_with_transaction(calls) or self.wait(self._enqueue_many_now(calls))
        wait = self.wait  # one bound method for all handles
        return [JobHandle(wait, handle) for handle in handles]

    async def signal_or_start_async[R](
        self,
        call: Call[R],
        name: str,
        value: object = None,
        *,
        by: str = "",
        idempotency_key: str | None = None,
    ) -> AsyncJobHandle[R]:
        """Signal the durable job that holds the call's unique key, or start it if none does.

        Returns the handle of the job that got the signal. Pass `idempotency_key` if the sender may
        retry. It warns if the function never waits for a signal with this name.

        Raises:
            Misuse: also raised if the function is not durable, or if a durable function calls this
                outside a step.
        """
        self._check_signalled(call, name)
        request = call, name, value, by, idempotency_key
        build = functools.partial(self._build_signal_or_start, *request)
        if row_id := await self._defer_async(build):
            return self._make_row_handle(call, row_id)
        return await self._signal_or_start(*request)

    def _check_signalled(self, call: Call[Any], name: str) -> None:
        """Raise Misuse if a call cannot be signalled, and warn of an unknown name."""
        refuse_in_body("signal_or_start")
        if not isinstance(cast("object", call), Call):
            detail = f"signal_or_start({call!r:.100}): expected a call, such as digest.call('ann')"
            raise Misuse(detail)
        if (runnable := self._runnables.get(call.name)) and not runnable.version:
            detail = f"job {call.name} cannot receive signals: its first parameter is not a Flow"
            raise Misuse(detail)
        if warning := self._find_signal_name_warning(call.name, name):
            warnings.warn(warning, stacklevel=3)

    async def _signal_or_start[R](
        self, call: Call[R], name: str, value: object, by: str, idempotency_key: str | None
    ) -> AsyncJobHandle[R]:
        sending = Sending([call])
        with sending.within(self.hooks) as sent_calls:
            store = await self.store()
            (new_job,) = await self._new_jobs_async(sent_calls)
            new_job = await _with_held_legacy_key(store, new_job)
            job_id = await store.signal_or_start(
                new_job,
                name,
                plain_signal(name, value, self.codecs),
                by=by,
                idempotency_key=idempotency_key,
            )
            sending.ids = [job_id]
        return self._make_handle(store, job_id, call)

    async def _build_signal_or_start(
        self, call: Call[Any], name: str, value: object, by: str, idempotency_key: str | None
    ) -> operations.Operation:
        with Sending([call]).within(self.hooks) as sent_calls:
            (new_job,) = await self._new_jobs_async(sent_calls)
        plain = plain_signal(name, value, self.codecs)
        return await operations.signal_or_start(self, new_job, name, plain, by, idempotency_key)

    async def _build_signal(
        self, job_id: str, name: str, value: object, by: str, idempotency_key: str | None
    ) -> operations.Operation:
        plain = plain_signal(name, value, self.codecs)
        return await operations.signal_job(self, job_id, name, plain, by, idempotency_key)

    def _defer_signal(self, *signal: Any) -> bool:
        return bool(self._defer(functools.partial(self._build_signal, *signal)))

    async def _defer_signal_async(self, *signal: Any) -> bool:
        return bool(await self._defer_async(functools.partial(self._build_signal, *signal)))

    def signal_or_start[R](
        self,
        call: Call[R],
        name: str,
        value: object = None,
        *,
        by: str = "",
        idempotency_key: str | None = None,
    ) -> JobHandle[R]:
        """Signal the durable job that holds the call's unique key, or start it if none does.

        Returns the handle of the job that got the signal. Pass `idempotency_key` if the sender may
        retry. It warns if the function never waits for a signal with this name.

        Raises:
            Misuse: also raised if the function is not durable, or if a durable function calls this
                outside a step.
        """
        self._check_signalled(call, name)  # in this thread, so a warning names the caller
        self._warn_in_a_loop("signal_or_start")
        request = call, name, value, by, idempotency_key
        if row_id := self._defer(functools.partial(self._build_signal_or_start, *request)):
            return self._make_blocking_handle(self._make_row_handle(call, row_id))
        return self._make_blocking_handle(self.wait(self._signal_or_start(*request)))

    async def results_async[R](
        self,
        handles: Iterable[AsyncJobHandle[R]],
        *,
        timeout: Duration | None = None,
        as_ended: bool = False,
        progress: bool = False,
    ) -> AsyncGenerator[JobResult[R]]:
        """Wait for many jobs and yield their results; cheaper than waiting for each.

        A failed job does not stop the iteration. Its error is raised when you call its `result()`.

        Args:
            handles: the jobs.
            timeout: the maximum time for all jobs together; after that, each job that has not
                ended is yielded with a TimeoutError. None for no limit.
            as_ended: yield each job as it ends, instead of in the order given.
            progress: draw a progress bar on standard error, if that is a terminal.

        Raises:
            CoordError: during the iteration, if a request to the cluster fails.
        """
        timeout_s = to_seconds("timeout", timeout)
        all_handles = list(handles)
        if (body := self._find_calling_body()) is not None:
            ids = [handle.id for handle in all_handles]
            async for outcomes in body._endings_recorded_async(ids, timeout_s, as_ended=as_ended):
                for job_result in build_job_results(all_handles, outcomes):
                    yield job_result
            return
        store = await self._store_with_jobs(all_handles)
        batches = collected(
            store, all_handles, timeout_s=timeout_s, as_ended=as_ended, progress=progress
        )
        async with aclosing(batches):
            async for batch in batches:
                for job_result in batch:
                    yield job_result

    def results[R](
        self,
        handles: Iterable[JobHandle[R]],
        *,
        timeout: Duration | None = None,
        as_ended: bool = False,
        progress: bool = False,
    ) -> Iterator[JobResult[R]]:
        """Wait for many jobs and yield their results; cheaper than waiting for each.

        A failed job does not stop the iteration. Its error is raised when you call its `result()`.

        Args:
            handles: the jobs.
            timeout: the maximum time for all jobs together; after that, each job that has not
                ended is yielded with a TimeoutError. None for no limit.
            as_ended: yield each job as it ends, instead of in the order given.
            progress: draw a progress bar on standard error, if that is a terminal.

        Raises:
            CoordError: during the iteration, if a request to the cluster fails.
            Misuse: this call would block the event loop that is running in this thread.
        """
        timeout_s = to_seconds("timeout", timeout)
        refuse_to_stop_loop("app.results()", "`async for each in app.results_async(handles)`")
        all_handles = list(handles)
        if (body := self._find_calling_body()) is not None:
            ids = [handle.id for handle in all_handles]
            for outcomes in body._endings_recorded(ids, timeout_s, as_ended=as_ended):
                yield from build_job_results(all_handles, outcomes)
            return
        store = self.wait(self._store_with_jobs(all_handles))
        batches = collected(
            store, all_handles, timeout_s=timeout_s, as_ended=as_ended, progress=progress
        )

        async def read_next_batch() -> list[JobResult[R]]:
            return await anext(batches, [])

        try:
            while batch := self.wait(read_next_batch()):
                yield from batch
        finally:
            self.wait(batches.aclose())

    async def handle_async(self, job_id: JobId | str) -> AsyncJobHandle[Any]:
        """Return the handle of a job. Whether the job exists is only checked when you use it.

        Job IDs are predictable, and a handle can read the job's arguments, result and log. Never
        pass an ID that a visitor has sent. Keep the ID in a database row that has an owner, and use
        `app.progress` for a status page.

        You can also pass the ID of an outbox row or of a Django task. If the relay has not enqueued
        that row yet, this call waits for up to 3 s. After that, the handle can still cancel the
        job and wait for it, and its other methods raise NotRelayed.

        The handle's `result` is plain data, such as a dict for a dataclass or a Pydantic model.

        Raises:
            UnknownJob: the ID is malformed, or belongs to an outbox row that cannot be found.
        """
        try:
            resolved_id = await resolve_id(self, job_id, needs_job=True)
        except NotRelayed:
            return self._add_signal_check(RowHandle[Any](self, job_id))
        store = self.store if body_here.get() else await self.store()
        return self._add_signal_check(AsyncJobHandle[Any](store, resolved_id, codecs=self.codecs))

    def handle(self, job_id: JobId | str) -> JobHandle[Any]:
        """Return the handle of a job. Whether the job exists is only checked when you use it.

        Job IDs are predictable, and a handle can read the job's arguments, result and log. Never
        pass an ID that a visitor has sent. Keep the ID in a database row that has an owner, and use
        `app.progress` for a status page.

        You can also pass the ID of an outbox row or of a Django task. If the relay has not enqueued
        that row yet, this call waits for up to 3 s. After that, the handle can still cancel the
        job and wait for it, and its other methods raise NotRelayed.

        The handle's `result` is plain data, such as a dict for a dataclass or a Pydantic model.

        Raises:
            UnknownJob: the ID is malformed, or belongs to an outbox row that cannot be found.
        """
        return self._make_blocking_handle(self.wait(self.handle_async(job_id)))

    async def progress_async(
        self, job_id: JobId | str, *, timeout: Duration | None = None
    ) -> JobProgress:
        """Return a job's state and progress, such as `{"state": "running", "done": 3, "total": 9}`.

        Use this for a status page, after checking that the job belongs to the user. The state is
        "waiting", "running", "done", "dead", "cancelled" or "expired". A durable function that
        has reported no progress itself shows how many of its children have succeeded, and so does a
        job that has spawned others. `descendants` then has their counts.

        You can also pass the ID of an outbox row or of a Django task. A committed row that has not
        been relayed yet is "waiting", provided that the outbox has a `database`.

        In a view, pass a short `timeout`, such as "1s". Without it, each call blocks for the
        client's request timeout (10 s by default) while the cluster is down.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            CoordError: the cluster or the outbox table cannot be read. After `timeout`, the error
                is Unavailable.
        """
        timeout_s = to_seconds("timeout", timeout)
        try:
            async with asyncio.timeout(timeout_s):
                return await self._read_progress(job_id)
        except TimeoutError as error:
            detail = f"the progress of job {job_id} could not be read within {timeout_s} s"
            raise Unavailable(detail, ErrorCode.TIMED_OUT) from error

    async def _read_progress(self, job_id: JobId | str) -> JobProgress:
        try:
            resolved_id = await resolve_id(self, job_id, needs_job=False)
        except NotRelayed:
            return JobProgress(state="waiting", done=0, total=0)
        return await read_progress(AsyncJobHandle[Any](self.store, resolved_id, codecs=self.codecs))

    def progress(self, job_id: JobId | str, *, timeout: Duration | None = None) -> JobProgress:
        """Return a job's state and progress, such as `{"state": "running", "done": 3, "total": 9}`.

        Use this for a status page, after checking that the job belongs to the user. The state is
        "waiting", "running", "done", "dead", "cancelled" or "expired". A durable function that
        has reported no progress itself shows how many of its children have succeeded, and so does a
        job that has spawned others. `descendants` then has their counts.

        You can also pass the ID of an outbox row or of a Django task. A committed row that has not
        been relayed yet is "waiting", provided that the outbox has a `database`.

        In a view, pass a short `timeout`, such as "1s". Without it, each call blocks for the
        client's request timeout (10 s by default) while the cluster is down.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            CoordError: the cluster or the outbox table cannot be read. After `timeout`, the error
                is Unavailable.
        """
        return self.wait(self.progress_async(job_id, timeout=timeout))

    async def workers_async(self) -> list[WorkerEntry]:
        """Return the live workers, each with its `name`, `host`, `queues` and `slots`.

        A worker that was killed stays in the list until its lease expires.

        Raises:
            CoordError: the cluster cannot be read.
        """
        return await read_live_workers((await self.store()).client, self.places)

    def workers(self) -> list[WorkerEntry]:
        """Return the live workers, each with its `name`, `host`, `queues` and `slots`.

        A worker that was killed stays in the list until its lease expires.

        Raises:
            CoordError: the cluster cannot be read.
        """
        return self.wait(self.workers_async())

    def _new_jobs(self, calls: Iterable[Call[Any]], now_unix_ms: int = 0) -> list[NewJob]:
        """Convert calls to jobs with encoded arguments; the time 0 means now. No hooks run."""
        if self._is_strict_here:  # it must not wait for the cluster, so only declared rules count
            calls = list(calls)
            if errors := self._find_misspelt_limits(calls):
                raise Misuse(min(errors.values()))
        return self._convert_calls(calls, now_unix_ms)

    def _convert_calls(self, calls: Iterable[Call[Any]], now_unix_ms: int) -> list[NewJob]:
        now_unix_ms = now_unix_ms or self.timer.now_unix_ms()
        codecs = self.codecs
        if codecs is not None:  # also for calls that were built by hand
            calls = (call if call.codecs else evolve(call, codecs=codecs) for call in calls)
        return _with_scheduled_caller(new_jobs(calls, now_unix_ms))

    async def _new_jobs_async(
        self, calls: Sequence[Call[Any]], now_unix_ms: int = 0
    ) -> list[NewJob]:
        """Like `new_jobs`, without letting codecs block the event loop."""
        await self._refuse_misspelt_limits(calls)
        convert = functools.partial(self._convert_calls, calls, now_unix_ms)
        if self._is_borrowed:
            return convert()  # the test kit waits for no thread
        return await run_without_blocking(self.codecs, convert)

    @property
    def _is_strict_here(self) -> bool:
        """Whether to refuse misspelt limits. A stored job must not fail because of its calls."""
        return self.strict and job_here.get() is None and body_here.get() is None

    async def _refuse_misspelt_limits(self, calls: Iterable[Call[Any]]) -> None:
        """In a kit or if strict, refuse a near miss of a declared limit that has no stored rule."""
        if (self._is_borrowed or self._is_strict_here) and (
            errors := self._find_misspelt_limits(calls)
        ):
            with if_permitted():  # otherwise only declared rules count
                rules = await read_rules((await self.store()).client, self.places, list(errors))
                errors = {name: error for name, error in errors.items() if rules[name] is None}
            if errors:
                raise Misuse(min(errors.values()))

    async def _enqueue[R](self, call: Call[R]) -> AsyncJobHandle[R]:
        """Encode and enqueue one call, without running hooks."""
        if call.codecs is None and self.codecs is None:
            if call.options.limits:
                await self._refuse_misspelt_limits([call])
            (new_job,) = _with_scheduled_caller([call.new_job(self.timer.now_unix_ms())])
        else:
            (new_job,) = await self._new_jobs_async([call])
        store = await self.store()
        if new_job.legacy_unique:
            new_job = await _with_held_legacy_key(store, new_job)
        job_id = await store._enqueue(new_job)
        return _note_duplicate(self._make_handle(store, job_id, call))

    def _warn_in_a_loop(self, method: str) -> None:
        """Log a warning, once, if a blocking method is called on a running event loop."""
        if not self._has_warned and asyncio._get_running_loop() and not hasattr(sys, "ps1"):
            self._has_warned = True
            logging.getLogger("coord.workers").warning(
                "%s() blocks the event loop while it waits; await %s_async()", method, method
            )

    def _enqueue_with_transaction(self, calls: Sequence[Call[Any]]) -> list[AsyncJobHandle[Any]]:
        """Attach calls to Django's open transaction, and return their handles; [] without one."""
        django = find_transaction_support()
        return django.enqueue_with_transaction(self, calls) if django else []

    async def _enqueue_with_transaction_async(
        self, calls: Sequence[Call[Any]]
    ) -> list[AsyncJobHandle[Any]]:
        """Like `_enqueue_with_transaction`, on an event loop."""
        django = find_transaction_support()
        return await django.enqueue_with_transaction_async(self, calls) if django else []

    def _make_row_handle[R](self, call: Call[R], row_id: str) -> AsyncJobHandle[R]:
        """Return the handle of a job that waits for a commit or a relay."""
        is_kept = call.options.result_ttl_ms != 0 or call.options.unique is not None
        return self._add_signal_check(RowHandle[R](self, row_id, call.returns, is_kept=is_kept))

    async def _read_outboxes(self, wanted: RowFilter) -> list[OutboxRead]:
        if django := find_transaction_support():
            django.share_outboxes(self)
        return await read_outboxes(self, wanted)

    async def _store_with_jobs(self, handles: Iterable[Any]) -> JobStore:
        """Return the job store, after giving each handle from a transaction the ID of its job."""
        for handle in handles:
            if not isinstance(handle.id, JobId):
                async_handle = handle._handle if isinstance(handle, JobHandle) else handle
                await async_handle._get_store()
                handle.id = async_handle.id
        return await self.store()

    def _find_calling_body(self) -> DurableContext | None:
        """Return the durable function whose body is calling, if there is one."""
        body = body_here.get()
        if body is not None and body.app is not self:
            detail = f"{body.name} can use the jobs of another application only in a step"
            raise Misuse(detail)
        return body

    def _make_handle[R](
        self, store: JobStore | Reach, job_id: JobId, call: Call[R]
    ) -> AsyncJobHandle[R]:
        is_kept = _may_keep_outcome(call)
        return self._add_signal_check(
            AsyncJobHandle(store, job_id, call.returns, is_kept=is_kept, codecs=self.codecs)
        )

    def _add_signal_check[R](self, handle: AsyncJobHandle[R]) -> AsyncJobHandle[R]:
        """Let a handle check the names of its signals, and send them with the transaction."""
        handle._deferral = self
        handle._find_signal_warning = self._signal_check
        return handle

    @functools.cached_property
    def _signal_check(self) -> Callable[[JobId, str], Coroutine[Any, Any, str]]:
        """`_find_signal_warning`, bound once for all handles."""
        return self._find_signal_warning

    async def _find_signal_warning(self, job_id: JobId | str, name: str) -> str:
        """Return a warning if this job will never wait for the signal `name`, or else ""."""
        job_space = (await self.store()).job_space
        try:
            job_id = await resolved(job_space, job_id)
        except UnknownJob, Misuse:  # its row may wait for a commit; otherwise the signal fails
            return ""
        status = await find_if_allowed(job_space, job_id)
        if status is None or status.job is None or name in status.job.signals:
            return ""
        return self._find_signal_name_warning(status.name, name)

    def _find_signal_name_warning(self, job: str, name: str) -> str:
        """Return a warning if a function's code waits only for other signals, or else ""."""
        if (job_type := self._jobs.get(job)) is None or job_type.signature.flow is None:
            return ""
        names = signal_names(job_type.function, getattr(job_type.function, "__module__", ""))
        if not names or name in names:
            return ""
        waits = ", ".join(map(repr, sorted(names)))
        return f"job {job} never waits for the signal {name!r}; it waits for {waits}"

    def _children(self, ids: list[JobId], calls: list[Call[Any]]) -> list[AsyncJobHandle[Any]]:
        """Return handles for a durable function's child jobs; they connect only when needed."""
        return [self._make_handle(self.store, *pair) for pair in zip(ids, calls, strict=True)]

    def _make_blocking_handle[R](self, handle: AsyncJobHandle[R]) -> JobHandle[R]:
        return JobHandle(self.wait, handle)
