"""A job function ready to run: with converted arguments, its context, and hooks around it."""

import copy
import hashlib
import inspect
import re
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import (
    AbstractContextManager,
    AsyncExitStack,
    ExitStack,
    contextmanager,
)
from functools import partial
from typing import Any, TypeGuard, cast
lazy import asyncio
lazy import logging

import msgspec
from attrs import frozen

from coord.errors import Misuse
from coord.recipes.parts.timer import Timer
from coord.workers.codecs.chain import RESULT, Codecs, run_without_blocking
from coord.workers.errors import BadArguments
from coord.workers.functions.arguments import Signature
from coord.workers.functions.context import (
    LOGGER,
    CallRejected,
    Context,
    Declaration,
    DurableContext,
    NoRetry,
    NotYetSealed,
    PreviousItem,
    PreviousItemWithoutResult,
    Running,
    Skip,
    Snooze,
    job_here,
    part_of,
    unwrap_group,
)
from coord.workers.functions.function import explain_forbidden_queue
from coord.workers.functions.hooks import Hooks, as_blocking, select_enqueue_hooks
from coord.workers.jobs.calls.options import JobOptions, options_like
from coord.workers.jobs.errors import RefusedValue
from coord.workers.jobs.fields.headers import MODULE
from coord.workers.jobs.job import Job, JobId, own_args, type_notes_of
lazy from coord.workers.codecs.codec import StorageMisconfigured, StorageUnavailable, Undecodable
lazy from coord.workers.codecs.failures import decode_failure_args
lazy from coord.workers.codecs.type_notes import (
    RESULT_NOTE,
    UNREADABLE_NOTE,
    seal_note,
    unseal_note,
)
lazy from coord.workers.functions.batch_function import BatchFunction, Steps
lazy from coord.workers.functions.call import Call
lazy from coord.workers.functions.handle import decode_noted_result, restore_result_type
lazy from coord.workers.functions.name_conflicts import explain_name_conflict
lazy from coord.workers.functions.published import with_declaration
lazy from coord.workers.jobs.calls.result_references import named_results
lazy from coord.workers.jobs.fields.encoded import SEAL
lazy from coord.workers.jobs.fields.stage_note import StageNote
lazy from coord.workers.jobs.fields.type_notes import (
    encode_refusal,
    has_sent_objects,
    iter_class_names,
    notes_of,
    read_refusal,
    with_argument_notes,
    without_notes,
)
lazy from coord.workers.jobs.fleet.functions import Parameters
lazy from coord.workers.jobs.lifecycle.durable import NEWEST_JOURNAL_FORMAT
lazy from coord.workers.jobs.lifecycle.item_records import ItemRecord, decode_record, outcome_of
lazy from coord.workers.values.note_writer import UNKNOWN, NoteWriter
lazy from coord.workers.values.plain import to_checked_plain
lazy from coord.workers.values.pydantic_types import validator_of

STORAGE_AGAIN_MS = 5_000
STORAGE_STEP_MS = 250
_HASH_CHARS = 8
_ADDRESS = re.compile(r" at 0x[0-9a-fA-F]+")
_Kind = inspect.Parameter
_USUAL_RESULTS = frozenset({type(None), bool, int, float, str, list, dict})


def is_coroutine(found: object) -> TypeGuard[Coroutine[Any, Any, Any]]:
    """Tell whether a call returned a coroutine, which must be awaited for the result."""
    return type(found) not in _USUAL_RESULTS and isinstance(found, Coroutine)  # slow, so last


def _run_in_new_loop(work: Coroutine[Any, Any, Any]) -> Any:
    return asyncio.run(work)  # as a default value, `asyncio.run` itself would import asyncio


@frozen
class Runnable:
    """A job function, ready to run.

    Attributes:
        run_in: where it runs: "child", "thread" or "loop".
        is_async: whether a call returns a coroutine.
        no_retry_for: exception types after which the job is not retried.
        limits: the limits it is declared with, as names or templates.
        version: the version of a durable function; 0 for any other.
        codecs: the application's codecs; with `plain_result`, only for its arguments.
        batch: the declaration of a batch function. If set, `call` runs one job of a batch.
        options: the options it is declared with.
        queues: the queues or patterns from which it runs; () for all.
        own_queue: the only restricted queue from which it runs; "" if `bind_queues` decides.
        handles_events: whether its jobs come from the steward, which cannot encrypt them.
        restartable, exclusive, progress_timeout_ms: see `App.job`.
        unprotected: the protections that are off in its application.
        applications: see `Parameters`.
        module: the module of the function; "" if it was given its name.
    """

    run_in: str
    is_async: bool
    _function: Callable[..., object]
    _signature: Signature
    hooks: Sequence[Hooks]
    _timer: Timer
    no_retry_for: tuple[type[BaseException], ...] = ()
    limits: tuple[str, ...] = ()
    version: int = 0
    codecs: Codecs | None = None
    plain_result: bool = False
    _wait: Callable[[Coroutine[Any, Any, Any]], Any] = _run_in_new_loop
    batch: "BatchFunction | None" = None  # noqa: UP037  # stays lazy
    options: JobOptions | None = None
    queues: tuple[str, ...] = ()
    own_queue: str = ""
    handles_events: bool = False
    restartable: bool = False
    unprotected: tuple[str, ...] = ()
    applications: tuple[str, ...] = ()
    exclusive: bool = False
    module: str = ""
    _read_stage_results: Callable[[Job], Awaitable[dict[str, object]]] | None = None
    progress_timeout_ms: int = 0
    declaration: Declaration | None = None

    @property
    def parameters(self) -> Parameters:
        """The function's parameters and declaration, as workers publish them."""
        published = published_parameters(self._signature.parameters)
        codecs = self.codecs.names if self.codecs else ()
        published = msgspec.structs.replace(
            published,
            limits=self.limits,
            version=self.version,
            journal_format=NEWEST_JOURNAL_FORMAT,
            codecs=codecs,
            requires_seal=self.expects_seal,
            unprotected=self.unprotected,
            applications=self.applications,
            queues=self.queues,
        )
        return (
            with_declaration(published, self.options, self._signature)
            if self.options
            else published
        )

    @property
    def expects_seal(self) -> bool:
        """Whether new calls of this function must be sealed."""
        return self.codecs is not None and self.codecs.expects_seal and not self.handles_events

    @property
    def _requires_seal(self) -> bool:
        return self.codecs is not None and self.codecs.requires_seal and not self.handles_events

    def call(self, running: Running, args: Mapping[str, object]) -> object:
        """Call the function within the hooks; for an async function, return the coroutine.

        For a batch function that is not async, it returns the Steps of the job.

        Raises:
            BadArguments: the arguments do not match; the function was not called.
            NoRetry: the job is in the wrong queue, a hook has refused it, or an argument cannot be
                decoded. The function was not called.
        """
        job = running.job
        if notes := type_notes_of(job):
            args = with_argument_notes(dict(args), notes)
        if job.group and job.is_staged and named_results(job):
            if self.is_async:
                return self._call_with_stage_results(running, args)
            args = self._wait(self._add_stage_results(running, args))
        if self.codecs is None and self.batch is None and self._signature.has_plain_result():
            return self._call_within_hooks(running, args)
        return self._call_with_codecs(running, args)

    async def _add_stage_results(
        self, running: Running, args: Mapping[str, object]
    ) -> Mapping[str, object]:
        """Return `args` plus the earlier stages' results that were too large for the job."""
        assert self._read_stage_results is not None
        results = await self._read_stage_results(running.job)
        return with_argument_notes({**args, **results}, {**notes_of(args), **notes_of(results)})

    async def _call_with_stage_results(
        self, running: Running, args: Mapping[str, object]
    ) -> object:
        return await self._call_with_codecs(running, await self._add_stage_results(running, args))

    def _call_with_codecs(self, running: Running, args: Mapping[str, object]) -> Any:
        """Like `call`, once stage results are read: decode arguments and encode the result."""
        if self.batch is not None and not self.is_async:
            return self._run_batch_member(running, args)
        if self.codecs is None:
            result = self._call_within_hooks(running, args)
            if is_coroutine(result):
                return self._await_and_note(running, result)
            result, running.result_note = self._note_result(running, result)
            return result
        attempt_codec = self._make_codec(self.codecs, running)
        if self.is_async:
            return attempt_codec.around(partial(self._call_within_hooks, running), args)
        result = self._call_within_hooks(running, attempt_codec.decoded(args))
        return (
            attempt_codec.after(result) if is_coroutine(result) else attempt_codec.encoded(result)
        )

    async def _await_and_note(self, running: Running, work: Awaitable[object]) -> object:
        result, running.result_note = self._note_result(running, await work)
        return result

    def _note_result(self, running: Running, result: object) -> tuple[object, str]:
        """Return the result to store, and its type note.

        A refused result is replaced by the message. A reader that knows no refusals, such as an
        earlier release, then gets that text, and cannot build a changed object from it.
        """
        if result is None or self._signature.has_plain_result():
            return result, ""
        try:
            return result, self._signature.result_note(result, is_passed_on=running.job.is_staged)
        except RefusedValue as error:
            job = f"job {running.name} ({running.id})"
            message = f"{job} has succeeded, but its result is not kept: {error}"
        logging.getLogger(LOGGER).warning("%s", message)
        return message, encode_refusal(message, message)

    def _make_codec(self, codecs: Codecs, running: Running) -> _AttemptCodec:
        note_result = partial(self._note_result, running)
        return _AttemptCodec(codecs, running, self.plain_result, self._requires_seal, note_result)

    def _run_batch_member(self, running: Running, args: Mapping[str, object]) -> Steps:
        """Run one job of a sync batch function: yield its item, and receive its outcome."""
        attempt_codec = self.codecs and self._make_codec(self.codecs, running)
        context, positional_args, named_args = self._prepare(
            running, attempt_codec.decoded(args) if attempt_codec else args
        )
        result = None  # if a hook suppresses an exception
        try:
            with part_of(context), ExitStack() as hook_stack:
                self._enter_hooks(context, hook_stack)
                result = yield self._function(*positional_args, **named_args)
        except BaseException as error:
            self._call_end_hooks_blocking(context, error)
            raise
        self._call_end_hooks_blocking(context, None)
        if attempt_codec:
            return attempt_codec.encoded(result)
        result, running.result_note = self._note_result(running, result)
        return result

    def _prepare(
        self, running: Running, args: Mapping[str, object]
    ) -> tuple[Context, list[object], dict[str, object]]:
        """Return the context of an attempt, and the positional and named arguments."""
        if self.queues or running.is_queue_restricted:
            self._check_queue(running)
        called_module = running.job.headers.get(MODULE, self.module) if self.module else ""
        if called_module != self.module and (
            problem := explain_name_conflict(running.name, called_module, self.module)
        ):
            raise CallRejected(problem)
        flow = self._signature.flow
        notes = {} if type(args) is dict else notes_of(args)
        if notes and running.job.is_staged:
            _reject_refused_results(args)
        # The journal of a durable function decides whether notes apply. But a sent object may not
        # survive validation, and only a release that reads notes can have sent one.
        reads_notes = notes and (not flow or any(map(has_sent_objects, notes.values())))
        try:
            positional_args, named_args = self._signature.unpack(
                own_args(dict(args)) if flow else args,
                self._signature.read_notes(args) if reads_notes else {},
            )
        except BadArguments:
            if not (flow and running.job.is_durable) or self.parameters.fault(args):
                raise
            # The job's journal has the arguments that were validated at its start.
            positional_args = []
            named_args = self._signature.unpack_valid(own_args(dict(args)))
        context = (flow or Context)(running, self._timer, self.hooks)
        context._codecs = self.codecs
        if (note := running.job._stage_note) is not None:
            if note.doubt and not self._accepts_changed_classes(running, note, args):
                raise NoRetry(
                    f"{note.doubt}. Check what has happened to it. To run it, use `coord job retry "
                    f"{running.id}`. To skip it, use `coord pipeline give-up {running.id}`"
                )
            if note.previous:
                context.previous = self._restore_previous(running, note.previous)
        if notes and isinstance(context, DurableContext):
            signature = self._signature
            context._read_notes = lambda: signature.by_position(signature.read_notes(args))
        if self.hooks and (job := running.unhooked) is not None:
            _run_late_enqueue_hooks(self.hooks, context, job, dict(args))
        if self._signature.takes_context:
            positional_args.insert(0, context)
        return context, positional_args, named_args

    def _accepts_changed_classes(
        self, running: Running, note: StageNote, args: Mapping[str, object]
    ) -> bool:
        """Tell whether an item's old and new arguments both arrive with their own classes."""
        if not note.changed_classes:
            return False
        old_args = self._decode_recorded_args(running, decode_record(note.previous))
        values = [*self._signature.read_notes(stored).values() for stored in (old_args, args)]
        root = NoteWriter().describe(values, UNKNOWN)
        return set(note.changed_classes).issubset(iter_class_names(root))

    def _decode_recorded_args(self, running: Running, record: ItemRecord) -> Mapping[str, object]:
        stored = with_argument_notes(record.plain_args, record.arg_notes)
        return self._make_codec(self.codecs, running).decoded(stored) if self.codecs else stored

    def _restore_previous(self, running: Running, encoded: bytes) -> PreviousItem:
        """Decode the last success of a job's item, with the types that the function declares."""
        record = decode_record(encoded)
        stored = self._decode_recorded_args(running, record)
        noted = self._signature.read_notes(stored)
        args = {
            name: noted[name] if name in noted else self._signature.typed(name, value)
            for name, value in stored.items()
        }
        if not record.result:
            return PreviousItem(args, None)
        job_id = JobId.parse(running.id)
        try:
            result = decode_noted_result(job_id, outcome_of(record, 0), self.codecs)
        except RefusedValue as error:
            return PreviousItemWithoutResult(args, str(error))
        returns = self._signature.declared_result
        return PreviousItem(args, restore_result_type(job_id, record.name, result, returns))

    def _check_queue(self, running: Running) -> None:
        """Raise CallRejected if the function may not run from the queue of its job."""
        if problem := explain_forbidden_queue(running.name, self.queues, running.queue):
            raise CallRejected(problem)
        if running.is_queue_restricted and self.own_queue not in ("", running.queue):
            raise CallRejected(
                f"{running.name} is not allowed to run from the queue {running.queue}, because a "
                "role is restricted to that queue; declare that queue on the function, or use "
                f"App(bind_queues={{{running.name!r}: [{running.queue!r}]}})"
            )

    def _enter_hooks(self, context: Context, hook_stack: ExitStack) -> None:
        for hook in self.hooks:
            hook_stack.enter_context(as_blocking(hook.around_run(context), self._wait))

    def _call_within_hooks(self, running: Running, args: Mapping[str, object]) -> Any:
        """Call the function with decoded arguments; return its result or a coroutine for it."""
        context, positional_args, named_args = self._prepare(running, args)
        if self.is_async:
            context._is_coroutine = True
            return self._await_within_hooks(
                context, partial(self._start_function, running, positional_args, named_args)
            )
        if not self.hooks:
            # This inlines `part_of`, whose overhead matters for short jobs.
            reset_token = job_here.set(context)
            try:
                if running.job.metered:
                    self._report_start(running)
                result = self._function(*positional_args, **named_args)
            finally:
                job_here.reset(reset_token)
            return (
                self._await_within_hooks(context, lambda: result)
                if is_coroutine(result)
                else result
            )
        result = None  # if a hook suppresses an exception
        try:
            with part_of(context), ExitStack() as hook_stack:
                self._enter_hooks(context, hook_stack)
                self._report_start(running)
                result = self._function(*positional_args, **named_args)
                if is_coroutine(result):  # an async function behind a decorator
                    return self._await_within_hooks(context, lambda: result, hook_stack.pop_all())
        except BaseException as error:
            self._call_end_hooks_blocking(context, error)
            raise
        self._call_end_hooks_blocking(context, None)
        return result

    def _start_function(
        self, running: Running, positional_args: list[object], named_args: dict[str, object]
    ) -> Any:
        self._report_start(running)
        return self._function(*positional_args, **named_args)

    def _report_start(self, running: Running) -> None:
        """Report the start to rate limits, after hooks and codecs, which may have been slow."""
        # Batch and durable functions wait further, and report their start themselves.
        if self.batch is None and not self.version:
            running.report_start()

    async def _await_within_hooks(
        self, context: Context, begin: Callable[[], Any], entered: ExitStack | None = None
    ) -> object:
        """Await the coroutine that `begin` returns, within the hooks unless they are `entered`."""
        if not self.hooks:
            with part_of(context):
                return await begin()
        result = None
        try:
            with part_of(context):
                async with AsyncExitStack() as hook_stack:
                    hook_managers = (hook.around_run(context) for hook in self.hooks)
                    for manager in [entered] if entered else hook_managers:
                        if isinstance(manager, AbstractContextManager):
                            hook_stack.enter_context(manager)
                        else:
                            await hook_stack.enter_async_context(manager)
                    result = await begin()
        except BaseException as error:
            await _await_end_hooks(context, self._call_end_hooks(context, error))
            raise
        await _await_end_hooks(context, self._call_end_hooks(context, None))
        return result

    def _call_end_hooks(
        self, context: Context, error: BaseException | None
    ) -> list[Awaitable[None]]:
        """Call each hook's `after_end`, logging errors; return the async hooks' awaitables."""
        awaitables: list[Awaitable[None]] = []
        for hook in reversed(self.hooks):
            try:
                hook_result: object = hook.after_end(context, error)
                if hook_result is not None and isinstance(hook_result, Awaitable):
                    awaitables.append(hook_result)
            except Exception:  # logged with the attempt
                context.log.exception("hook %s failed after the job ended", type(hook).__name__)
        return awaitables

    def _call_end_hooks_blocking(self, context: Context, error: BaseException | None) -> None:
        if unfinished := self._call_end_hooks(context, error):
            self._wait(_await_end_hooks(context, unfinished))


@frozen
class _AttemptCodec:
    """Decodes the arguments of one attempt, and encodes its result."""

    _codecs: Codecs
    _running: Running
    _plain_result: bool
    _requires_seal: bool
    _note_result: Callable[[object], tuple[object, str]]

    @property
    def _job_name(self) -> str:
        return self._running.name

    def decoded(self, args: Mapping[str, object]) -> Mapping[str, object]:
        """Check the seal and decode the arguments.

        Raises:
            NoRetry: a required seal is invalid, or an argument cannot be decoded.
            Snooze: the storage for large arguments is unavailable.
        """
        with _snooze_if_storage_unavailable():
            if self._requires_seal and (problem := self._codecs.seal_fault(self._job_name, args)):
                can_wait = self._codecs.follows_space and SEAL not in args
                rejection = NotYetSealed if can_wait else CallRejected
                raise rejection(f"{self._job_name} requires encryption, and {problem}")
            try:
                failures = decode_failure_args(self._codecs, args)
                decoded = self._codecs.decode_args(self._job_name, args) | failures
            except Undecodable as error:
                raise CallRejected(str(error)) from None
            notes = {
                name: self._unseal_note(name, args.get(name), note)
                for name, note in notes_of(args).items()
            }
            return with_argument_notes(decoded, notes)

    def _unseal_note(self, name: str, argument: object, note: str) -> str:
        """Decode an argument's type note, which must be sealed if the argument has to be."""
        codecs = self._codecs
        if self._requires_seal and codecs.is_sealed(argument) and not codecs.is_sealed(note):
            return UNREADABLE_NOTE
        return unseal_note(codecs, self._job_name, name, note)

    def encoded(self, result: object) -> object:
        """Encode a result, retrying while storage is unavailable, until the job is cancelled."""
        failures = 0
        while isinstance(stored := self._try_encoding(result), StorageUnavailable):
            failures += 1
            if self._running.cancelled.wait(_report_storage_failure(stored, failures)):
                raise stored
        return stored

    def _try_encoding(self, result: object) -> object:
        """Return the encoded result, or a StorageUnavailable error if a retry may succeed."""
        result, note = self._note_result(result)
        if self._plain_result or result is None:
            self._running.result_note = note
            return result
        try:
            stored = self._codecs.encode(self._job_name, RESULT, to_checked_plain(result))
            self._running.result_note = seal_note(self._codecs, self._job_name, RESULT_NOTE, note)
            return stored
        except StorageMisconfigured:
            raise
        except StorageUnavailable as error:
            return error
        except (Misuse, TypeError, ValueError, OverflowError, RecursionError) as error:
            raise NoRetry(f"the result cannot be kept: {error}") from None

    async def around(
        self, call: Callable[[Mapping[str, object]], Awaitable[object]], args: Mapping[str, object]
    ) -> object:
        """Decode the arguments, await `call` with them, and return its encoded result."""
        return await self.after(
            call(await run_without_blocking(self._codecs, partial(self.decoded, args)))
        )

    async def after(self, work: Awaitable[object]) -> object:
        """Await `work` and encode its result, retrying while storage is unavailable."""
        encode = partial(self._try_encoding, await work)
        failures = 0
        while isinstance(
            stored := await run_without_blocking(self._codecs, encode), StorageUnavailable
        ):
            failures += 1
            await asyncio.sleep(_report_storage_failure(stored, failures))
        return stored


def _reject_refused_results(args: Mapping[str, object]) -> None:
    """Raise NoRetry if an argument has a result of an earlier stage that was not kept."""
    for name, note in notes_of(args).items():
        if refusal := read_refusal(note, args.get(name)):
            raise NoRetry(f"argument {name!r} has no value: {refusal}")


def _report_storage_failure(error: StorageUnavailable, failures: int) -> float:
    """Log the 1st, 2nd, 4th, ... failure to store a result; return the seconds to wait."""
    if failures.bit_count() == 1:
        logging.getLogger(LOGGER).warning("%s; the result waits until it can be stored", error)
    return min(failures * STORAGE_STEP_MS, STORAGE_AGAIN_MS) / 1000


@contextmanager
def _snooze_if_storage_unavailable() -> Iterator[None]:
    """Let the job run again later, without counting this attempt, if the storage is down."""
    try:
        yield
    except StorageMisconfigured:
        raise
    except StorageUnavailable as error:
        logging.getLogger(LOGGER).warning("%s; the job runs again later", error)
        raise Snooze(after=STORAGE_AGAIN_MS / 1000) from None


def _skip_or_raise(error: Exception) -> Skip:
    """Return the `Skip` that a body's error stands for; else raise it, or its `unwrap_group`."""
    if isinstance(request := unwrap_group(error), Skip):
        return request
    raise request


def wrap_durable_function(
    function: Callable[..., object], declared: Declaration
) -> Callable[..., object]:
    """Wrap a durable function so that each call runs through `flow._conduct`."""

    def conduct(flow: DurableContext, /, *args: object, **kwargs: object) -> object:
        skips: list[Skip] = []  # to the journal, a skip is a return: nothing is undone

        def body(*args: object, **kwargs: object) -> object:
            try:
                return function(*args, **kwargs)
            except (Skip, ExceptionGroup) as error:
                skips.append(_skip_or_raise(error))
                return None

        async def async_body(*args: object, **kwargs: object) -> object:
            try:
                return await cast("Awaitable[object]", function(*args, **kwargs))
            except (Skip, ExceptionGroup) as error:
                skips.append(_skip_or_raise(error))
                return None

        def raise_if_skipped(result: object) -> object:
            if skips:
                raise skips[0]
            return result

        async def await_result(work: object) -> object:
            return raise_if_skipped(await cast("Awaitable[object]", work))

        bound_body = partial(async_body if flow._is_async else body, flow, *args, **kwargs)
        finish = await_result if flow._is_async else raise_if_skipped
        return finish(flow._conduct(declared, bound_body))

    return conduct


def _run_late_enqueue_hooks(
    hooks: Iterable[Hooks], context: Context, job: Job, args: dict[str, object]
) -> None:
    """Call `before_enqueue` on the worker, for a job created outside the application.

    The hooks can change the context's tags. An exception in a hook becomes NoRetry.
    """
    hooks = select_enqueue_hooks(hooks)
    if not hooks:
        return
    options = options_like(
        job,
        queue=context.queue,
        priority=JobId.parse(context._stored_id).priority,
        unique=None,
        group="" if job.is_staged else job.group,
        headers=without_notes(job.headers),
    )
    # A copy, because the function's arguments may have passed the hooks in a template.
    call: Call[object] = Call(job.name, copy.deepcopy(own_args(args)), options, checked=True)
    try:
        for hook in hooks:
            call = hook.before_enqueue(call)
    except Exception as error:
        raise NoRetry(f"refused by before_enqueue: {error!r}") from error
    context.tags = tuple(dict.fromkeys(call.options.tags))


async def _await_end_hooks(context: Context, awaitables: Iterable[Awaitable[None]]) -> None:
    for awaitable in awaitables:
        try:
            await awaitable
        except Exception:  # logged with the attempt
            context.log.exception("a hook failed after the job ended")


def published_parameters(parameters: Sequence[inspect.Parameter]) -> Parameters:
    """Return parameters as workers publish them; their annotations must be the checked ones."""
    named_parameters = [
        parameter for parameter in parameters if parameter.kind is not _Kind.VAR_KEYWORD
    ]
    description = "\n".join(
        f"{parameter.name}: {_describe_hint(parameter.annotation)}" for parameter in parameters
    )
    return Parameters(
        tuple(parameter.name for parameter in named_parameters if parameter.default is _Kind.empty),
        tuple(
            parameter.name for parameter in named_parameters if parameter.default is not _Kind.empty
        ),
        len(named_parameters) < len(parameters),
        hashlib.sha256(_ADDRESS.sub("", description).encode()).hexdigest()[:_HASH_CHARS],
    )


def _describe_hint(hint: object) -> str:
    """Return a description of a type hint, with the fields of classes; equal on all machines."""
    try:
        validator = validator_of(hint)
        return repr(validator.schema() if validator else msgspec.inspect.type_info(hint))
    except Exception:  # noqa: BLE001 - neither library can describe it, so use its name
        return repr(hint)
