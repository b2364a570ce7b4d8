"""A job function ready to run: with converted arguments, its context, and hooks around it."""

import copy
import hashlib
import inspect
import re
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from typing import Any

import msgspec
from attrs import frozen

from coord.recipes.parts.timer import Timer
from coord.workers.app.arguments import Signature
from coord.workers.app.call import Call, options_like
from coord.workers.app.context import (
    Context,
    Declaration,
    DurableContext,
    NoRetry,
    Running,
    part_of,
)
from coord.workers.app.hooks import Hooks, seeing_calls
from coord.workers.app.pydantic_types import validator_of
from coord.workers.jobs.functions import Parameters
from coord.workers.jobs.job import Job, JobId, own_args

_HASH_CHARS = 8
_ADDRESS = re.compile(r" at 0x[0-9a-fA-F]+")
_Kind = inspect.Parameter


@frozen
class Runnable:
    """A job function, ready to run.

    Attributes:
        run_in: where it runs: "child", "thread" or "loop".
        is_async: whether a call returns a coroutine.
        no_retry_for: exception types after which the job is not retried.
        limits: the limits it is declared with, as names or templates.
        version: the version of a durable function; 0 for any other.
    """

    run_in: str
    is_async: bool
    _function: Callable[..., object]
    _signature: Signature
    _hooks: Sequence[Hooks]
    _timer: Timer
    no_retry_for: tuple[type[BaseException], ...] = ()
    limits: tuple[str, ...] = ()
    version: int = 0

    @property
    def parameters(self) -> Parameters:
        """Its parameters, as workers publish them."""
        found = told(self._signature.parameters)
        return msgspec.structs.replace(found, limits=self.limits, version=self.version)

    def call(self, running: Running, args: Mapping[str, object]) -> object:
        """Call the function within the hooks; for an async function, return the coroutine.

        Raises:
            BadArguments: the arguments do not match; the function was not called.
            NoRetry: a hook has refused the job; the function was not called.
        """
        flow = self._signature.flow
        positional, named = self._signature.unpack(own_args(dict(args)) if flow else args)
        context = (flow or Context)(running, self._timer, self._hooks)
        if self._hooks and (job := running.unhooked) is not None:
            _before_enqueue(self._hooks, context, job)
        if self._signature.takes_context:
            positional.insert(0, context)
        if self.is_async:
            return self._call_async(context, positional, named)
        if not self._hooks:
            with part_of(context):
                result = self._function(*positional, **named)
            if isinstance(result, Coroutine):
                return self._finish(context, ExitStack(), result)
            return result
        try:
            with part_of(context), _all_around(self._hooks, context) as around:
                result = self._function(*positional, **named)
                if isinstance(result, Coroutine):  # an async function behind a decorator
                    return self._finish(context, around.pop_all(), result)
        except BaseException as error:
            _after_end(self._hooks, context, error)
            raise
        _after_end(self._hooks, context, None)
        return result

    async def _call_async(
        self, context: Context, positional: list[object], named: dict[str, object]
    ) -> object:
        function: Callable[..., Coroutine[Any, Any, object]] = self._function  # type: ignore[assignment]
        try:
            around = _all_around(self._hooks, context)
        except BaseException as error:
            _after_end(self._hooks, context, error)
            raise
        return await self._finish(context, around, function(*positional, **named))

    async def _finish(
        self, context: Context, around: ExitStack, work: Coroutine[Any, Any, object]
    ) -> object:
        try:
            with part_of(context), around:
                result = await work
        except BaseException as error:
            _after_end(self._hooks, context, error)
            raise
        _after_end(self._hooks, context, None)
        return result


def conducted(function: Callable[..., object], declared: Declaration) -> Callable[..., object]:
    """Return a function that has its flow run a durable function."""

    def conduct(flow: DurableContext, /, *args: object, **kwargs: object) -> object:
        return flow.conduct(declared, partial(function, flow, *args, **kwargs))

    return conduct


def _before_enqueue(hooks: Iterable[Hooks], context: Context, job: Job) -> None:
    """Show hooks a job made outside the application, which they can still refuse or tag."""
    hooks = seeing_calls(hooks)
    if not hooks:
        return
    options = options_like(
        job,
        queue=context.queue,
        priority=JobId.parse(context.id).priority,
        unique=None,
        group="" if job.is_staged else job.group,
    )
    # A copy, because the function's arguments may have passed the hooks in a template.
    call: Call[object] = Call(job.name, copy.deepcopy(own_args(job.args)), options, checked=True)
    try:
        for each in hooks:
            call = each.before_enqueue(call)
    except Exception as error:
        raise NoRetry(f"refused by before_enqueue: {error!r}") from error
    context.tags = tuple(dict.fromkeys(call.options.tags))


def _all_around(hooks: Iterable[Hooks], context: Context) -> ExitStack:
    with ExitStack() as stack:
        for each in hooks:
            stack.enter_context(each.around_run(context))
        return stack.pop_all()


def _after_end(hooks: Sequence[Hooks], context: Context, error: BaseException | None) -> None:
    for each in reversed(hooks):
        try:
            each.after_end(context, error)
        except Exception:  # logged with the attempt
            context.log.exception("hook %s failed after the end", type(each).__name__)


def told(parameters: Sequence[inspect.Parameter]) -> Parameters:
    """Return parameters as workers publish them; their annotations must be the checked ones."""
    named = [each for each in parameters if each.kind is not _Kind.VAR_KEYWORD]
    said = "\n".join(f"{each.name}: {_shape(each.annotation)}" for each in parameters)
    return Parameters(
        tuple(each.name for each in named if each.default is _Kind.empty),
        tuple(each.name for each in named if each.default is not _Kind.empty),
        len(named) < len(parameters),
        hashlib.sha256(_ADDRESS.sub("", said).encode()).hexdigest()[:_HASH_CHARS],
    )


def _shape(hint: object) -> str:
    """Return a description of a type hint, with the fields of classes; equal on all machines."""
    try:
        validator = validator_of(hint)
        return repr(validator.schema() if validator else msgspec.inspect.type_info(hint))
    except Exception:  # noqa: BLE001 - neither library can describe it, so use its name
        return repr(hint)
