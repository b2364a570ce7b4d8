"""Handles of jobs: their state and result, of one or of many, and cancelling them.

`AsyncJobHandle` does the work, and `JobHandle` blocks on it.

The *body* of a durable function is its code outside steps, which every replay runs again. While it
runs, `body_here` holds its context. A handle then waits and cancels through that context, which
records the answer in the journal, so that each replay gets the same one. Signals, states, streams
and logs are not recorded, so their methods call `refuse_in_body`.

A value is stored in *plain form*, as data without classes. Its *type note* records the classes that
this form loses. `driven` matters only in the test kit, where jobs run while somebody waits.
"""

import sys
import warnings
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Coroutine,
    Generator,
    Iterator,
    Sequence,
)
from contextlib import aclosing, contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol, cast

import msgspec
from attrs import frozen
lazy import rich.progress
lazy from rich.console import Console

from coord.aliases import Duration, to_seconds
from coord.client.concurrency.event_loop import refuse_to_stop_loop
from coord.errors import CoordError, Misuse, Refused
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import only
from coord.workers.codecs.chain import OUTPUT, RESULT, Codecs, run_without_blocking
from coord.workers.codecs.type_notes import RESULT_NOTE, check_result_kept, pad_note, unseal_note
from coord.workers.errors import JobFailed, NotKept, UnknownJob
from coord.workers.functions.context import (
    body_here,
    is_replaying,
    refuse_in_body,
    report_wait,
    waiting_for_jobs,
)
from coord.workers.functions.migration_hints import OF_HANDLE, missing_attribute
from coord.workers.functions.timeouts import explain_timeout
from coord.workers.jobs.fields.names import DEFAULT_STREAM
from coord.workers.jobs.fields.type_notes import (
    NotedValue,
    OptionalNote,
    encode_note,
)
from coord.workers.jobs.job import JobId, JobOutcome
from coord.workers.jobs.queries.uncommitted import refuse_uncommitted
from coord.workers.jobs.states import State
from coord.workers.values.allowed_classes import allowed_by
from coord.workers.values.conversion import convert
from coord.workers.values.note_reader import UNREAD, read_with_note
from coord.workers.values.note_writer import UNKNOWN, NoteWriter
from coord.workers.values.plain import to_checked_plain
lazy from coord.recipes.progress import Progress
lazy from coord.workers.functions.driven import driven
lazy from coord.workers.functions.job_log import AttemptLog, LogReader
lazy from coord.workers.functions.publications import (
    StoredItem,
    StoredState,
    StreamItem,
    decode_published,
    follow_state,
    follow_stream,
    read_state,
)
lazy from coord.workers.jobs.families.counts import RunProgress
lazy from coord.workers.jobs.queries.descendants import as_report, count_descendants
lazy from coord.workers.jobs.queries.lookup import find_moved
lazy from coord.workers.jobs.queries.status import JobStatus
lazy from coord.workers.jobs.queries.waits import IndexedOutcome, time_limit
lazy from coord.workers.jobs.role_fallback import if_permitted
lazy from coord.workers.jobs.store import JobStore

Reach = Callable[[], Awaitable["JobStore"]]
"""Returns a job store, which it may have to connect first."""


class SignalDeferral(Protocol):
    """Attaches a signal to the caller's open database transaction; returns False without one."""

    def _defer_signal(
        self, job_id: str, name: str, value: object, by: str, idempotency_key: str | None
    ) -> bool: ...

    async def _defer_signal_async(
        self, job_id: str, name: str, value: object, by: str, idempotency_key: str | None
    ) -> bool: ...


class AsyncJobHandle[R]:
    """An enqueued job, for asyncio. Await its `result`, `status`, `progress` or `cancel`."""

    _find_signal_warning: Callable[[JobId, str], Coroutine[Any, Any, str]] | None = None
    """Set by the application; returns why the name of a signal looks wrong, or ""."""
    _deferral: SignalDeferral | None = None

    def __init__(
        self,
        store: JobStore | Reach,
        job_id: JobId,
        returns: Any = Any,
        *,
        is_kept: bool = True,
        codecs: Codecs | None = None,
    ) -> None:
        self._store = store
        self.codecs = codecs  #: the codecs that decode the job's result
        self.returns = returns  #: the annotated return type of its function
        self.id = job_id
        self.is_kept = is_kept  #: False if its outcome is known not to be stored
        #: True if the policy "keep" dropped the call, so that this is the handle of an earlier job;
        #: None unless it comes from a direct enqueue, without an outbox or durable function
        self.is_duplicate: bool | None = None

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any:
            return missing_attribute(self, name, OF_HANDLE)

    async def status(self) -> JobStatus:
        """Return the job's current `state`, `attempt` and other details, without waiting.

        The details include its arguments, errors and log, so do not send them to a browser. Use
        `app.progress` for a status page.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
        """
        return await find_moved((await self._get_store()).job_space, self.id)

    async def wait(self, timeout: Duration | None = None) -> JobOutcome:
        """Wait at most `timeout` for the job to end, and return its outcome.

        Always set a timeout when you call this inside a job, because the waiting job occupies a
        worker slot. A durable function that waits outside a step uses no slot and needs no timeout.

        Raises:
            TimeoutError: the job has not ended. It is not cancelled. The message says what the job
                is waiting for, and a note has the traceback of its last failed attempt. Reading
                these details can take an additional half second.
            UnknownJob: the job does not exist, or its result has expired.
            NotKept: this job does not store its outcome.
        """
        return await self._wait_for_outcome(to_seconds("timeout", timeout), raises_failure=False)

    async def _wait_for_outcome(
        self, timeout_s: float | None, *, raises_failure: bool
    ) -> JobOutcome:
        if (body := body_here.get()) is not None:
            batches = body._endings_recorded_async(
                [self.id], timeout_s, raises_failure=raises_failure
            )
            return _get_single_outcome([batch async for batch in batches])
        store = await self._get_store()
        with waiting_for_jobs(), report_wait(str(self.id), timeout_s):
            try:
                async with time_limit(timeout_s, f"job {self.id} has not ended"):
                    return await store.wait(self.id)
            except UnknownJob as error:
                raise missing(self, error) from None
            except TimeoutError as error:
                if type(error) is not TimeoutError:  # another cause, such as the test kit's Stuck
                    raise
                raise await explain_timeout(error, store, self.id, self.codecs) from None

    async def result(self, timeout: Duration | None = None) -> R:
        """Wait for the job to end, and return the return value of its function.

        Args:
            timeout: the longest wait, such as 30 (seconds) or "5m"; None for no limit. Always set
                it inside a job, because the waiting job occupies a worker slot.

        Raises:
            JobFailed: the job did not succeed; the message says why.
            TimeoutError: the job has not ended in time. It is not cancelled.
            UnknownJob: the job does not exist, or its result has expired.
            NotKept: the result is not stored, as with `result_ttl=0`, or if it would have changed.
            Undecodable, StorageUnavailable: the codecs cannot read the result.
        """
        timeout_s = to_seconds("timeout", timeout)
        outcome = await self._wait_for_outcome(timeout_s, raises_failure=True)
        noted = await run_without_blocking(
            self.codecs, partial(decode_noted_result, self.id, outcome, self.codecs)
        )
        result: R = restore_result_type(self.id, outcome.name, noted, self.returns)
        return result

    async def cancel(self, reason: str = "", *, now: bool = False) -> State:
        """Cancel a waiting job immediately, or ask a running job to stop.

        This also stops the jobs that it has spawned, at any depth, even if it has succeeded.

        Args:
            reason: stored as the `cause` of the job's outcome.
            now: end a durable function without running its undos.

        Returns:
            CANCELLED if the job is cancelled now, RUNNING if it was asked to stop, or the state in
            which it had already ended.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
        """
        if (body := body_here.get()) is not None and body._is_async:
            # `_once` calls this method again as a step, in which `body_here` is None.
            return cast(
                "State",
                await body._once(f"cancel.{self.id.item}", partial(self.cancel, reason, now=now)),
            )
        if reason and self.codecs is not None and self.codecs.covers_output:
            encode = partial(self.codecs.encode, await self._read_name(), OUTPUT, reason)
            reason = str(await run_without_blocking(self.codecs, encode))
        return await self._cancel(reason, now=now)

    async def _cancel(self, reason: str, *, now: bool) -> State:
        return await (await self._get_store()).cancel(self.id, reason, now=now)

    async def _read_name(self) -> str:
        """Return the name of the job's function."""
        return (await self.status()).name

    async def signal(
        self, name: str, value: object = None, *, by: str = "", idempotency_key: str | None = None
    ) -> None:
        """Send a signal to a durable function, for its next `flow.wait` with this name.

        Args:
            name: the signal's name. A warning is issued if the function never waits for it.
            value: what `flow.wait` returns.
            by: the sender, for the history; by default, the user of the cluster or the process.
            idempotency_key: for seven days, another signal with the same name and key is ignored.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            Refused: the job has ended and is not dead, or 10,000 signals already wait for it.
            MaybeDone: the signal may have been sent; repeat it only with an idempotency key.
            Misuse: the name or value is invalid, or a durable function called this outside a step.
        """
        refuse_in_body("this signal")
        if self._find_signal_warning and (
            warning := await self._find_signal_warning(self.id, name)
        ):
            warnings.warn(warning, stacklevel=2)
        signal = name, value, by, idempotency_key
        if not (self._deferral and await self._deferral._defer_signal_async(self.id, *signal)):
            await self._send_signal(*signal)

    async def _send_signal(
        self, name: str, value: object, by: str, idempotency_key: str | None
    ) -> None:
        store = await self._get_store()
        plain = plain_signal(name, value, self.codecs)
        await store.signal(self.id, name, plain, by=by, idempotency_key=idempotency_key)

    async def get_state(self, name: str, kind: Any = Any, *, default: object = None) -> Any:
        """Return what a durable function has published with `flow.set_state`, or else `default`.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            Misuse: the value is not of the type `kind`, or a durable function called this outside a
                step.
            Undecodable, StorageUnavailable: the codecs cannot read it.
        """
        refuse_in_body("get_state")
        stored = await read_state(await self._get_store(), self.id, name, kind)
        return default if stored is None else await self._decode_published(name, stored, kind)

    async def wait_for_state(
        self, name: str, kind: Any = Any, *, until: object = ..., timeout: Duration | None = None
    ) -> Any:
        """Wait until a durable function publishes a value with `flow.set_state`, and return it.

        Args:
            name: the name of the state.
            kind: its type.
            until: the value to wait for, or a function that returns True for it. Values that were
                overwritten before this call are not seen.
            timeout: the longest wait; None for no limit.

        Raises:
            TimeoutError: the time is up.
            JobFailed: the job ended unsuccessfully without setting such a value.
            Refused: the job succeeded without setting such a value.
        """
        refuse_in_body("wait_for_state")
        refuse_uncommitted(self.id, is_wait=True)
        store = await self._get_store()
        values = driven(store, follow_state(store, self.id, name, kind))
        last_value_text = "not set"
        timeout_message = f"state {name!r} of job {self.id} has not reached the expected value"
        async with (
            time_limit(to_seconds("timeout", timeout), timeout_message),
            aclosing(values),
        ):
            async for stored in values:
                value = await self._decode_published(name, stored, kind)
                if until is ... or (until(value) if callable(until) else value == until):
                    return value
                last_value_text = f"{value!r:.100}"
        raise Refused(
            f"job {self.id} is done, and its state {name!r} is {last_value_text}, so the "
            "expected value will never be set"
        )

    async def stream(
        self, name: str = DEFAULT_STREAM, kind: Any = Any, *, offset: int = 0
    ) -> AsyncGenerator[StreamItem[Any]]:
        """Yield what the steps of a durable function emit, in order, until the job has ended.

        Args:
            name: the name of the stream.
            kind: the type of its values.
            offset: the offset of the first item. To resume, pass the last seen offset plus 1.

        Raises:
            JobFailed: after the last item, if the job has not succeeded.
            UnknownJob: the job does not exist, or its result has expired.
            Misuse: a value is not of the type `kind`, or a durable function called this outside a
                step.
            Undecodable, StorageUnavailable: the codecs cannot read a value.
        """
        refuse_in_body("stream")
        refuse_uncommitted(self.id, is_wait=True)
        store = await self._get_store()
        async with aclosing(driven(store, follow_stream(store, self.id, name, offset))) as batches:
            async for items in batches:
                for item in items:
                    value = await self._decode_published(name, item, kind)
                    yield StreamItem(value, item.offset, item.step, item.index)

    async def logs(self) -> list[AttemptLog]:
        """Return the log of each attempt, oldest first, including one that is still running.

        Each item has the stored output as `text`, and the attempt's number and error in `attempt`.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            Refused: the job is running, and the user may not follow its log.
        """
        refuse_in_body("logs")
        return await LogReader(await self._get_store(), await self.status(), self.codecs).read_all()

    async def follow_logs(self) -> AsyncGenerator[str]:
        """Yield the output of all attempts as it is written, until the job has finished.

        The texts are parts of the output, and need not be whole lines.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            Refused: the job is running, and the user may not follow its log.
        """
        refuse_in_body("follow_logs")
        store = await self._get_store()
        reader = LogReader(store, await self.status(), self.codecs)
        async with aclosing(driven(store, reader.follow_text())) as texts:
            async for text in texts:
                yield text

    async def progress(self) -> Progress | None:
        """Return `done`, `total` and `message` from the job's last `ctx.progress` call.

        Without such a report, these are the counts of `descendants`. Returns None if there is
        neither. The job's own report is only available while it is running or snoozed.
        """
        if report := await self._read_report():
            return report
        with suppress(UnknownJob), if_permitted():
            return as_report(await self.descendants())
        return None

    async def descendants(self) -> RunProgress | None:
        """Count the jobs that this job has spawned or has as children, at any depth.

        The counts are kept as long as the job's result. Returns None if there are no such jobs, or
        if they are counted at a job that has started this one.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            Refused: the user's role is restricted to some queues. Add the role `viewer`.
        """
        return await count_descendants((await self._get_store()).job_space, await self.status())

    async def continue_descendants(
        self, *, failed: bool = False, interrupted: bool = False
    ) -> None:
        """Start the spawned jobs that `cancel` has stopped. No job that has succeeded runs again.

        Args:
            failed: retry only the failed jobs instead. Stopped jobs then stay stopped.
            interrupted: likewise, repeat only the jobs that were cancelled while they ran. They
                may have had their effect already.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            Refused: it has no such jobs, or another job has started it. Nothing was done.
        """
        refuse_in_body("continue_descendants")
        store = await self._get_store()
        await store.continue_descendants(self.id, failed=failed, interrupted=interrupted)

    async def _read_report(self) -> Progress | None:
        """Return the job's last `ctx.progress` call."""
        store = await self._get_store()
        kv = only(await store.client.get(store.places.progress + str(self.id).encode()))
        if kv is None:
            status = await store.find(self.id)
            if status is not None and status.id != self.id:  # it was moved
                return await AsyncJobHandle[R](store, status.id, codecs=self.codecs)._read_report()
            job = status.job if status is not None and status.ending is None else None
            report = Progress(*job.progress) if job is not None and job.progress else None
        else:
            try:
                report = msgspec.json.decode(kv.value, type=Progress)
            except UNREADABLE:
                return None
        if report is None:
            return None
        message = (self.codecs or Codecs(())).decode_progress(report.message)
        return msgspec.structs.replace(report, message=message)

    async def _decode_published(
        self, name: str, stored: StoredItem | StoredState, kind: Any
    ) -> Any:
        return await decode_published(stored, kind, self.codecs, f"{name} of job {self.id}")

    async def _get_store(self) -> JobStore:
        """Return the job store, connecting first if necessary."""
        return await self._store() if callable(self._store) else self._store


def _get_single_outcome(batches: list[list[IndexedOutcome]]) -> JobOutcome:
    """Return the only outcome in `batches`, or raise the exception in its place."""
    (((_, outcome),),) = batches
    if isinstance(outcome, Exception):
        raise outcome
    return outcome


def plain_signal(name: str, value: object, codecs: Codecs | None) -> object:
    """Return a signal's value in plain form, with any type note; raise Misuse if it has none."""
    try:
        plain = to_checked_plain(value)
        writer = NoteWriter()
        note = encode_note(writer.describe(value, UNKNOWN), plain)
        if not is_replaying() and (refusal := writer.find_refusal()):
            raise ValueError(refusal)
        if not note:
            return plain
        note = pad_note(note) if codecs and codecs.encrypts else note
        return NotedValue(plain, OptionalNote(note) if is_replaying() else note)
    except (TypeError, ValueError, OverflowError, RecursionError) as error:
        raise Misuse(f"signal {name} cannot be stored: {error}") from None


class JobHandle[R]:
    """An enqueued job. Wait for its `result`, read its `status` or `progress`, or `cancel` it.

    Keep the string `id` to get the handle again with `app.handle`. The methods block. In a
    coroutine, use a handle from `enqueue_async` or `app.handle_async`.
    """

    def __init__(
        self, wait: Callable[[Coroutine[Any, Any, Any]], Any], handle: AsyncJobHandle[R]
    ) -> None:
        self._wait = wait
        self._handle = handle
        self.returns = handle.returns
        self.id = handle.id
        self.is_kept = handle.is_kept
        self.is_duplicate = handle.is_duplicate  #: see `AsyncJobHandle.is_duplicate`
        self.codecs = handle.codecs

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any:
            return missing_attribute(self, name, OF_HANDLE)

    def status(self) -> JobStatus:
        """Return the job's current `state`, `attempt` and other details, without waiting.

        The details include its arguments, errors and log, so do not send them to a browser. Use
        `app.progress` for a status page.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
        """
        status: JobStatus = self._wait(self._handle.status())
        return status

    def wait(self, timeout: Duration | None = None) -> JobOutcome:
        """Wait at most `timeout` for the job to end, and return its outcome.

        Always set a timeout when you call this inside a job, because the waiting job occupies a
        worker slot. A durable function that waits outside a step uses no slot and needs no timeout.

        Raises:
            TimeoutError: the job has not ended. It is not cancelled. The message says what the job
                is waiting for, and a note has the traceback of its last failed attempt. Reading
                these details can take an additional half second.
            UnknownJob: the job does not exist, or its result has expired.
            NotKept: this job does not store its outcome.
            Misuse: this call would block the event loop that is running in this thread.
        """
        timeout_s = to_seconds("timeout", timeout)
        self._refuse_to_block_loop("wait")
        return self._wait_for_outcome(timeout_s, raises_failure=False)

    def _wait_for_outcome(self, timeout_s: float | None, *, raises_failure: bool) -> JobOutcome:
        if (body := body_here.get()) is not None:
            batches = body._endings_recorded([self.id], timeout_s, raises_failure=raises_failure)
            return _get_single_outcome(list(batches))
        outcome: JobOutcome = self._wait(self._handle.wait(timeout_s))
        return outcome

    def result(self, timeout: Duration | None = None) -> R:
        """Wait for the job to end, and return the return value of its function.

        Args:
            timeout: the longest wait, such as 30 (seconds) or "5m"; None for no limit. Always set
                it inside a job, because the waiting job occupies a worker slot.

        Raises:
            JobFailed: the job did not succeed; the message says why.
            TimeoutError: the job has not ended in time. It is not cancelled.
            UnknownJob: the job does not exist, or its result has expired.
            NotKept: the result is not stored, as with `result_ttl=0`, or if it would have changed.
            Undecodable, StorageUnavailable: the codecs cannot read the result.
            Misuse: this call would block the event loop that is running in this thread.
        """
        timeout_s = to_seconds("timeout", timeout)
        self._refuse_to_block_loop("result")
        outcome = self._wait_for_outcome(timeout_s, raises_failure=True)
        result: R = result_of(self.id, outcome, self.returns, self.codecs)
        return result

    def cancel(self, reason: str = "", *, now: bool = False) -> State:
        """Cancel a waiting job immediately, or ask a running job to stop.

        This also stops the jobs that it has spawned, at any depth, even if it has succeeded.

        Args:
            reason: stored as the `cause` of the job's outcome.
            now: end a durable function without running its undos.

        Returns:
            CANCELLED if the job is cancelled now, RUNNING if it was asked to stop, or the state in
            which it had already ended.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
        """
        if (body := body_here.get()) is not None:
            if body._is_async:
                raise Misuse("each replay would cancel it again; await the async handle's cancel()")
            return cast(
                "State", body._once(f"cancel.{self.id.item}", partial(self.cancel, reason, now=now))
            )
        state: State = self._wait(self._handle.cancel(reason, now=now))
        return state

    def signal(
        self, name: str, value: object = None, *, by: str = "", idempotency_key: str | None = None
    ) -> None:
        """Send a signal to a durable function, for its next `flow.wait` with this name.

        Args:
            name: the signal's name. A warning is issued if the function never waits for it.
            value: what `flow.wait` returns.
            by: the sender, for the history; by default, the user of the cluster or the process.
            idempotency_key: for seven days, another signal with the same name and key is ignored.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            Refused: the job has ended and is not dead, or 10,000 signals already wait for it.
            MaybeDone: the signal may have been sent; repeat it only with an idempotency key.
            Misuse: the name or value is invalid, or a durable function called this outside a step.
        """
        refuse_in_body("this signal")
        check_name = self._handle._find_signal_warning
        if check_name and (warning := self._wait(check_name(self.id, name))):
            # Warn in this thread, so that the warning shows the caller's line.
            warnings.warn(warning, stacklevel=2)
        signal = name, value, by, idempotency_key
        deferral = self._handle._deferral
        if not (deferral and deferral._defer_signal(self._handle.id, *signal)):
            self._wait(self._handle._send_signal(*signal))

    def get_state(self, name: str, kind: Any = Any, *, default: object = None) -> Any:
        """Return what a durable function has published with `flow.set_state`, or else `default`.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            Misuse: the value is not of the type `kind`, or a durable function called this outside a
                step.
            Undecodable, StorageUnavailable: the codecs cannot read it.
        """
        refuse_in_body("get_state")
        return self._wait(self._handle.get_state(name, kind, default=default))

    def wait_for_state(
        self, name: str, kind: Any = Any, *, until: object = ..., timeout: Duration | None = None
    ) -> Any:
        """Wait until a durable function publishes a value with `flow.set_state`, and return it.

        Args:
            name: the name of the state.
            kind: its type.
            until: the value to wait for, or a function that returns True for it. Values that were
                overwritten before this call are not seen.
            timeout: the longest wait; None for no limit.

        Raises:
            TimeoutError: the time is up.
            JobFailed: the job ended unsuccessfully without setting such a value.
            Refused: the job succeeded without setting such a value.
            Misuse: this call would block the event loop that is running in this thread.
        """
        refuse_in_body("wait_for_state")
        self._refuse_to_block_loop("wait_for_state")
        return self._wait(self._handle.wait_for_state(name, kind, until=until, timeout=timeout))

    def stream(
        self, name: str = DEFAULT_STREAM, kind: Any = Any, *, offset: int = 0
    ) -> Generator[StreamItem[Any]]:
        """Yield what the steps of a durable function emit, in order, until the job has ended.

        Args:
            name: the name of the stream.
            kind: the type of its values.
            offset: the offset of the first item. To resume, pass the last seen offset plus 1.

        Raises:
            JobFailed: after the last item, if the job has not succeeded.
            UnknownJob: the job does not exist, or its result has expired.
            Misuse: a value is not of the type `kind`, or a durable function called this outside a
                step.
            Undecodable, StorageUnavailable: the codecs cannot read a value.
            Misuse: this call would block the event loop that is running in this thread.
        """
        refuse_in_body("stream")
        self._refuse_to_block_loop("stream")
        yield from self._iterate(self._handle.stream(name, kind, offset=offset))

    def logs(self) -> list[AttemptLog]:
        """Return the log of each attempt, oldest first, including one that is still running.

        Each item has the stored output as `text`, and the attempt's number and error in `attempt`.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            Refused: the job is running, and the user may not follow its log.
        """
        refuse_in_body("logs")
        logs: list[AttemptLog] = self._wait(self._handle.logs())
        return logs

    def follow_logs(self) -> Generator[str]:
        """Yield the output of all attempts as it is written, until the job has finished.

        The texts are parts of the output, and need not be whole lines.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            Refused: the job is running, and the user may not follow its log.
            Misuse: this call would block the event loop that is running in this thread.
        """
        refuse_in_body("follow_logs")
        self._refuse_to_block_loop("follow_logs")
        yield from self._iterate(self._handle.follow_logs())

    def _iterate[T](self, items: AsyncGenerator[T]) -> Generator[T]:
        """Yield from an async generator, blocking for each item; stop at a falsy one."""

        async def next_item() -> T | None:
            return await anext(items, None)

        async def close() -> None:
            await items.aclose()

        try:
            while item := self._wait(next_item()):
                yield item
        except GeneratorExit:  # any other way out has ended `items`
            if not sys.is_finalizing():
                self._wait(close())
            raise

    def progress(self) -> Progress | None:
        """Return `done`, `total` and `message` from the job's last `ctx.progress` call.

        Without such a report, these are the counts of `descendants`. Returns None if there is
        neither. The job's own report is only available while it is running or snoozed.
        """
        progress: Progress | None = self._wait(self._handle.progress())
        return progress

    def descendants(self) -> RunProgress | None:
        """Count the jobs that this job has spawned or has as children, at any depth.

        The counts are kept as long as the job's result. Returns None if there are no such jobs, or
        if they are counted at a job that has started this one.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            Refused: the user's role is restricted to some queues. Add the role `viewer`.
        """
        counts: RunProgress | None = self._wait(self._handle.descendants())
        return counts

    def continue_descendants(self, *, failed: bool = False, interrupted: bool = False) -> None:
        """Start the spawned jobs that `cancel` has stopped. No job that has succeeded runs again.

        Args:
            failed: retry only the failed jobs instead. Stopped jobs then stay stopped.
            interrupted: likewise, repeat only the jobs that were cancelled while they ran. They
                may have had their effect already.

        Raises:
            UnknownJob: the job does not exist, or its result has expired.
            Refused: it has no such jobs, or another job has started it. Nothing was done.
        """
        refuse_in_body("continue_descendants")
        self._wait(self._handle.continue_descendants(failed=failed, interrupted=interrupted))

    def _refuse_to_block_loop(self, method: str) -> None:
        async_alternative = (
            f"`await handle.{method}()` of a handle from `enqueue_async` or `app.handle_async`"
        )
        refuse_to_stop_loop(f"{method}() of a blocking job handle", async_alternative)


def result_of(
    job_id: JobId, ending: JobOutcome, returns: Any = Any, codecs: Codecs | None = None
) -> Any:
    """Return the result of a job that has ended.

    Args:
        job_id: the id of the job.
        ending: the outcome of the job.
        returns: the annotated return type of its function. A result of another type, such as from
            another version of the function, is returned in plain form.
        codecs: the codecs of the job's application.

    Raises:
        JobFailed: the job did not succeed.
        NotKept: its result is stored in pages with its pipeline, or would arrive changed.
    """
    return restore_result_type(
        job_id, ending.name, decode_noted_result(job_id, ending, codecs), returns
    )


def decode_noted_result(job_id: JobId, outcome: JobOutcome, codecs: Codecs | None) -> NotedValue:
    """Return a job's result in plain form with its type note, or raise JobFailed or NotKept."""
    if error := _build_result_error(job_id, outcome, codecs):
        raise error
    if outcome.result_msgpack:
        plain = msgspec.msgpack.decode(outcome.result_msgpack)
    else:
        plain = msgspec.json.decode(outcome.result)
    if codecs is not None:
        plain = codecs.decode(outcome.name, RESULT, plain)
    check_result_kept(codecs, outcome, plain)
    return NotedValue(plain, unseal_note(codecs, outcome.name, RESULT_NOTE, outcome._type_note))


def restore_result_type(job_id: JobId, name: str, noted: NotedValue, returns: Any) -> Any:
    """Convert a plain result to the type `returns`; leave it plain if it does not match."""
    plain, note = noted
    body = body_here.get()
    if note and body is not None:
        note = body._adapt_result_note(job_id, note)
    if note:
        value = read_with_note(note, plain, returns, f"job {name}: the result")
        if value is not UNREAD:
            return value
    # Without a usable note, the annotation decides. A body may infer the class from the fields.
    if body is not None:
        inferred = body._result_type(job_id, name, plain, allowed_by(returns).checked)
        returns = returns if inferred is Any else inferred
    if returns is Any:
        return plain
    try:
        return convert(plain, returns)
    except msgspec.ValidationError:
        return plain


def _build_result_error(
    job_id: JobId, outcome: JobOutcome, codecs: Codecs | None
) -> CoordError | None:
    """Return the error that explains why an outcome has no result; None if it has one."""
    if outcome.pages:
        return NotKept(
            f"job {job_id} returned a list of {sum(outcome.pages)} items, which is stored only in"
            " its pipeline: read it with app.pipelines.results(id, stage)"
        )
    if outcome.state is State.DONE:
        return None
    return JobFailed(job_id, codecs.with_decoded_output(outcome) if codecs else outcome)


def missing(handle: AsyncJobHandle[Any] | JobHandle[Any], error: UnknownJob) -> CoordError:
    """Return `error`, or NotKept if the handle's job does not store its outcome."""
    return error if handle.is_kept else NotKept.of(handle.id)


@frozen
class JobResult[R]:
    """The result of one job.

    Attributes:
        handle: the handle that you passed in.
        ending: the outcome of the job; None if that is unknown.
        error: why there is no result: a JobFailed if the job did not succeed, an UnknownJob or
            NotKept, or a TimeoutError if it has not ended in time. None if there is a result.
    """

    handle: JobHandle[R] | AsyncJobHandle[R]
    ending: JobOutcome | None
    error: CoordError | TimeoutError | None

    @property
    def id(self) -> JobId:
        """The job's id."""
        return self.handle.id

    def __iter__(self) -> Iterator[tuple[str, object]]:
        """Yield (name, value) pairs, so that `dict(result)` can be serialized as JSON."""
        yield "id", str(self.id)
        yield "ending", dict(self.ending) if self.ending else None
        yield "error", str(self.error) if self.error else None

    def result(self) -> R:
        """Return the return value of the job function.

        Raises:
            Exception: `error`, if it is not None.
        """
        if self.error is not None:
            raise self.error
        assert self.ending is not None
        result: R = result_of(self.id, self.ending, self.handle.returns, self.handle.codecs)
        return result


async def collected(
    store: JobStore,
    handles: Sequence[JobHandle[Any] | AsyncJobHandle[Any]],
    *,
    timeout_s: float | None,
    as_ended: bool,
    progress: bool,
) -> AsyncGenerator[list[JobResult[Any]]]:
    """Yield results in batches, as they become known; see `App.results_async`."""
    buffered: dict[int, JobResult[Any]] = {}
    next_index = 0
    with _show_progress_bar(len(handles), shown=progress) as advance_bar:
        outcome_batches = store.endings([handle.id for handle in handles], timeout_s)
        while True:
            with waiting_for_jobs():  # not around `yield`, where the caller itself may hang
                batch = await anext(outcome_batches, None)
            if batch is None:
                return
            indexed_results = [
                (index, _build_job_result(handles[index], outcome)) for index, outcome in batch
            ]
            advance_bar(indexed_results)
            if as_ended:
                yield [result for _, result in indexed_results]
                continue
            buffered.update(indexed_results)
            in_order = []
            while next_index in buffered:
                in_order.append(buffered.pop(next_index))
                next_index += 1
            if in_order:
                yield in_order


def build_job_results(
    handles: Sequence[JobHandle[Any] | AsyncJobHandle[Any]], outcomes: list[IndexedOutcome]
) -> list[JobResult[Any]]:
    """Build a `JobResult` for each pair of an index into `handles` and an outcome."""
    return [_build_job_result(handles[index], outcome) for index, outcome in outcomes]


def _build_job_result(
    handle: JobHandle[Any] | AsyncJobHandle[Any], outcome: JobOutcome | CoordError | TimeoutError
) -> JobResult[Any]:
    if isinstance(outcome, UnknownJob):
        outcome = missing(handle, outcome)
    if not isinstance(outcome, JobOutcome):
        return JobResult(handle, None, outcome)
    return JobResult(handle, outcome, _build_result_error(handle.id, outcome, handle.codecs))


@contextmanager
def _show_progress_bar(
    total: int, *, shown: bool
) -> Iterator[Callable[[Sequence[tuple[int, JobResult[Any]]]], None]]:
    """Yield a function that advances a progress bar, drawn only if stderr is a terminal."""
    if not (shown and sys.stderr.isatty()):
        yield lambda indexed_results: None
        return
    failed_count = 0
    columns = (
        rich.progress.BarColumn(),
        rich.progress.MofNCompleteColumn(),
        rich.progress.TimeRemainingColumn(),
        rich.progress.TextColumn("{task.fields[failed]} failed"),
    )
    with rich.progress.Progress(*columns, console=Console(stderr=True)) as display:
        bar = display.add_task("", total=total, failed=0)

        def advance(indexed_results: Sequence[tuple[int, JobResult[Any]]]) -> None:
            nonlocal failed_count
            failed_count += sum(result.error is not None for _, result in indexed_results)
            display.update(bar, advance=len(indexed_results), failed=failed_count)

        yield advance
