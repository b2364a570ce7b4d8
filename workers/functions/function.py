"""A job function with its name and options, and which functions can be jobs."""

import functools
import inspect
import os
import sys
import warnings
from collections.abc import Callable, Coroutine
from types import CodeType
from typing import (
    TYPE_CHECKING,
    Any,
    Literal,
    Protocol,
    SupportsIndex,
    Unpack,
    get_args,
)

from attrs import frozen

from coord.errors import Misuse
from coord.workers.codecs.chain import Codecs
from coord.workers.functions.arguments import Signature
from coord.workers.functions.context import Context, refuse_in_body
from coord.workers.functions.hints import signature_of
from coord.workers.functions.migration_hints import (
    OF_FUNCTION,
    missing_attribute,
    refuse_foreign_options,
)
from coord.workers.jobs.calls.checks import check_whole
from coord.workers.jobs.calls.options import ARGS, JobOptions, refuse_field_names
from coord.workers.jobs.fields.bad_arguments import BadArguments
from coord.workers.jobs.fields.names import check_name
lazy from coord.workers.functions.call import (
    NO_DEFAULTS,
    Call,
    former_key_arguments,
    key_filling,
    unique_hash,
    without_defaults,
)
lazy from coord.workers.functions.handle import AsyncJobHandle, JobHandle
lazy from coord.workers.jobs.calls.option_types import OptionChanges
lazy from coord.workers.jobs.queries.business_keys import find_by_key, has_other_values
lazy from coord.workers.jobs.queries.queue_patterns import best_match
lazy from coord.workers.jobs.store import JobStore


class Enqueuer(Protocol):
    """The parts of an application that a job function uses."""

    codecs: Codecs | None
    _explicit_name: str

    def enqueue[R](self, call: Call[R]) -> JobHandle[R]:
        """Enqueue a call, blocking."""
        ...

    async def enqueue_async[R](self, call: Call[R]) -> AsyncJobHandle[R]:
        """Enqueue a call."""
        ...

    async def store(self) -> JobStore:
        """Return the job store for the running event loop."""
        ...

    def wait[R](self, work: Coroutine[Any, Any, R]) -> R:
        """Run a coroutine, blocking."""
        ...


class JobType[**P, R]:
    """A declared job function. A direct call runs it here; `enqueue` runs it on a worker."""

    def __init__(
        self,
        app: Enqueuer,
        name: str,
        function: Callable[..., Any],
        signature: Signature,
        options: JobOptions,
        *,
        queues: tuple[str, ...] = (),
        module: str = "",
    ) -> None:
        # The attributes of the function remain available, except those that JobType has itself.
        for attribute, value in getattr(function, "__dict__", {}).items():
            if not hasattr(JobType, attribute):
                setattr(self, attribute, value)
        functools.update_wrapper(self, function, updated=())
        self._app = app
        self.signature = signature
        self.name = name
        self.function = function
        self.default_options = options
        self._queues = queues
        self._module = module
        self._declared = options
        self._no_retry_for: tuple[type[BaseException], ...] = ()

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Call the function directly, in this process; pass its context if it takes one."""
        try:
            return self.function(*args, **kwargs)
        except TypeError as error:
            has_context = any(isinstance(value, Context) for value in (*args, *kwargs.values()))
            if self.signature.takes_context and not has_context:
                error.add_note(
                    f"{self.name} takes a context as its first argument, which a direct call does"
                    f" not supply. Use {self.name}.enqueue(...), in tests with a Kit, or run"
                    f" `coord job run {self.name}`."
                )
            raise

    @property
    def app(self) -> Enqueuer:
        """The application that declared this function."""
        return self._app

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any:
            return missing_attribute(self, name, OF_FUNCTION)

    def __repr__(self) -> str:
        return f"<job {self.name}>"

    def __reduce_ex__(self, protocol: SupportsIndex) -> str | tuple[Any, ...]:
        """Pickle by name, like a function, so that a process pool can call this."""
        module = sys.modules.get(self.__module__)
        for name, member in getattr(module, "__dict__", {}).copy().items():
            if member is self:
                return str(name)
            if issubclass(type(member), JobType) and member.signature is self.signature:
                is_declared = member.default_options is member._declared
                if is_declared and self.default_options is not self._declared:
                    return JobType._with_options, (member, self.default_options)
        return super().__reduce_ex__(protocol)

    def options(self, **changes: Unpack[OptionChanges]) -> JobType[P, R]:
        """Return the same job function with some options changed, for one call or for many.

            send.options(delay="10m", priority=9).enqueue("ann@example.org")

        Common options, where a duration is a string such as "6h", a `timedelta` or seconds:

        - `queue`: the job's queue; by default "default".
        - `priority`: 0 to 9, where higher runs sooner; by default 4.
        - `max_attempts`: the number of attempts. By default, a job is retried for six hours, or
          gets five attempts if its error indicates a bug.
        - `retry_for`: keep retrying for this duration, instead of counting attempts.
        - `delay`, `at`: start after this duration, or at this `datetime` with a time zone.
        - `expires_after`: do not run the job if it has not started within this duration.
        - `soft_limit`, `hard_limit`: interrupt or kill an attempt after this duration.
        - `unique`: allow one unfinished job per key, as in `Unique(key="{user}", policy="keep")`.
        - `order`: run jobs with the same key one at a time, as in "account.{account}".
        - `limits`: the names of rate or concurrency limits from `app.declare_limit`.
        - `result_ttl`: how long to keep the result; by default one day.

        Raises:
            Misuse: an option does not exist, or its value is invalid, or the application binds
                the function to other queues.
        """
        refuse_foreign_options(changes)
        refuse_field_names(changes)
        options = self.default_options.changed(changes)
        self._check_queue(options.queue)
        if "limits" in changes and (warn := getattr(self._app, "_warn_of_limits", None)):
            warn(self.name, options.limits)
        if "tags" in changes:
            self._warn_of_dropped_tags(options.tags)
        return self._with_options(options)

    def _warn_of_dropped_tags(self, tags: tuple[str, ...]) -> None:
        """Warn in the line that calls `options`. An empty list removes the tags on purpose."""
        for declared in self._declared.tags if tags else ():
            start, is_template, _ = declared.partition("{")
            is_filled_in = is_template and start and any(tag.startswith(start) for tag in tags)
            if declared in self.default_options.tags and not (declared in tags or is_filled_in):
                warnings.warn(
                    f"job {self.name}: these tags replace the declared tag {declared!r}, so a "
                    f"cancellation by that tag misses the job; add {declared!r} to them, or call "
                    "options(tags=[]) first",
                    stacklevel=3,
                )

    def _with_options(self, options: JobOptions) -> JobType[P, R]:
        changed: JobType[P, R] = JobType(
            self._app,
            self.name,
            self.function,
            self.signature,
            options,
            queues=self._queues,
            module=self._module,
        )
        changed._declared = self._declared
        return changed

    def _check_queue(self, queue: str) -> None:
        """Raise Misuse if `bind_queues` does not allow this function in a queue."""
        if problem := explain_forbidden_queue(self.name, self._queues, queue):
            raise Misuse(problem)

    def call(self, *args: P.args, **kwargs: P.kwargs) -> Call[R]:
        """Validate the arguments and return a `Call`, for `enqueue_many` or `ctx.spawn`.

        Raises:
            BadArguments: an argument does not match the function; the message names it.
        """
        plain = self.signature.bind(args, kwargs)
        returns = self.signature.declared_result
        codecs = self._app.codecs
        return Call(
            self.name, plain, self.default_options, returns, True, codecs, 0, self._module,
            self._declared, self.signature.defaults if self.default_options.unique else NO_DEFAULTS,
            self.signature.restore_some, self._declared.tags, self._app._explicit_name,
        )  # fmt: skip

    def enqueue(self, *args: P.args, **kwargs: P.kwargs) -> JobHandle[R]:
        """Enqueue a job with these arguments, and return its handle.

        The job is on disk when this call returns, and runs when a worker is free. Inside Django's
        `atomic`, it is enqueued with the commit instead. Other transactions need an `Outbox`.

        Raises:
            BadArguments: the arguments do not match the function, or their unique key collides with
                a key that was made from different values. Nothing was enqueued.
            DuplicateJob: its unique key is taken; nothing was enqueued.
            QuotaExceeded: a quota is still full after `quota_wait`; nothing was enqueued.
            NotDone: nothing was enqueued.
            MaybeDone: the job may have been enqueued. Repeating is safe with a unique key and the
                policy "keep".
        """
        return self._app.enqueue(self.call(*args, **kwargs))

    async def enqueue_async(self, *args: P.args, **kwargs: P.kwargs) -> AsyncJobHandle[R]:
        """Enqueue a job with these arguments, and return its handle.

        The job is on disk when this call returns, and runs when a worker is free. Inside Django's
        `atomic`, it is enqueued with the commit instead. Other transactions need an `Outbox`.

        Raises:
            BadArguments: the arguments do not match the function, or their unique key collides with
                a key that was made from different values. Nothing was enqueued.
            DuplicateJob: its unique key is taken; nothing was enqueued.
            QuotaExceeded: a quota is still full after `quota_wait`; nothing was enqueued.
            NotDone: nothing was enqueued.
            MaybeDone: the job may have been enqueued. Repeating is safe with a unique key and the
                policy "keep".
        """
        return await self._app.enqueue_async(self.call(*args, **kwargs))

    def find(self, /, **arguments: object) -> JobHandle[R] | None:
        """Find the job that holds a unique key.

        If no job holds the key, return the newest durable job that held it, or else None.

        Args:
            arguments: the arguments that the key uses, such as `order=17` for "{order}".

        Raises:
            BadArguments: the key needs other arguments.
            Misuse: the function has no unique key, or a durable function called this outside a
                step.
        """
        refuse_in_body("find")
        handle = self._app.wait(self.find_async(**arguments))
        return None if handle is None else JobHandle(self._app.wait, handle)

    async def find_async(self, /, **arguments: object) -> AsyncJobHandle[R] | None:
        """Find the job that holds a unique key.

        If no job holds the key, return the newest durable job that held it, or else None.

        Args:
            arguments: the arguments that the key uses, such as `order=17` for "{order}".

        Raises:
            BadArguments: the key needs other arguments.
            Misuse: the function has no unique key, or a durable function called this outside a
                step.
        """
        refuse_in_body("find")
        options = self.default_options
        codecs = self._app.codecs
        if options.unique is None:
            detail = f"job {self.name} has no unique key; declare one: Unique(key='{{order}}')"
            raise Misuse(detail)
        try:
            uses_all_arguments = options.unique.key == ARGS
            args = (
                self.signature.bind((), arguments)
                if uses_all_arguments
                else self.signature.bind_some(arguments)
            )
            key_args = without_defaults(options.unique, args, self.signature.defaults)
            unique = unique_hash(self.name, options.queue, options.unique, key_args, codecs)
        except TypeError as error:
            raise BadArguments(f"{self.name}: cannot compute its unique key: {error}") from error
        store = await self._app.store()
        status = await find_by_key(store.job_space, unique)
        if status is None and (old_args := former_key_arguments(args, args, key_args)):
            args = old_args
            unique = unique_hash(self.name, options.queue, options.unique, args, codecs)
            status = await find_by_key(store.job_space, unique)
        if status is None:
            return None
        if has_other_values(status, key_filling(options.unique, args, codecs), args):
            return None
        handle = AsyncJobHandle[R](store, status.id, self.signature.declared_result, codecs=codecs)
        if add_signal_check := getattr(self._app, "_add_signal_check", None):
            add_signal_check(handle)
        return handle


if TYPE_CHECKING:

    class Declared[**P, R, **Q, S](JobType[P, R]):
        """A JobType whose direct call takes Q and returns S: with context and coroutine, if any."""

        def __call__(self, *args: Q.args, **kwargs: Q.kwargs) -> S:
            """Call the function directly, in this process."""


_NAMELESS = "<lambda>"
_METHOD_PARAMETERS = ("self", "cls")


RunIn = Literal["child", "thread", "loop"]


def explain_forbidden_queue(name: str, allowed: tuple[str, ...], queue: str) -> str:
    """Explain why a function may not run from a queue; "" if `allowed` permits it."""
    if not allowed or best_match(allowed, queue) is not None:
        return ""
    return (
        f"{name} is not allowed to run from the queue {queue}: bind_queues allows only"
        f" {', '.join(allowed)}; declare that queue on the function, or use"
        f" App(bind_queues={{{name!r}: [{queue!r}]}})"
    )


def name_of(function: object, given: str | None) -> str:
    """Return the name of a job function.

    Raises:
        Misuse: the function has no name and none was given, or the name is invalid.
    """
    name = given or getattr(function, "__name__", _NAMELESS)
    if name == _NAMELESS:
        detail = f"{function!r:.200} has no name; give it one: app.job(name=...)"
        raise Misuse(detail)
    return check_name("job", name)


def check_function(name: str, function: Callable[..., Any]) -> None:
    """Refuse a function that cannot run as a job.

    Raises:
        Misuse: the message says why, and what to do.
    """
    detail = _explain_invalid_function(function)
    if detail:
        raise Misuse(f"job {name}: {detail}")


def version_of(
    name: str, function: Callable[..., Any], signature: Signature, given: int | None
) -> int:
    """Validate and return a durable function's version; 0 for an ordinary function.

    Raises:
        Misuse: the version is invalid, or the kind of flow does not match the function.
    """
    detail = ""
    if signature.flow is None and given is not None:
        detail = "only durable functions have a version; their first parameter is a Flow"
    elif signature.flow and signature.flow._is_async is not inspect.iscoroutinefunction(function):
        detail = (
            "use AsyncFlow with an `async def`, and Flow with a `def`; decorators must keep "
            "the function async or sync"
        )
    if detail:
        raise Misuse(f"job {name}: {detail}")
    if given is not None:
        check_whole("version", given, 1, 1_000_000)
    return 0 if signature.flow is None else given or 1


def place_of(name: str, function: Callable[..., Any], run_in: RunIn | None) -> RunIn:
    """Validate `run_in`, or choose its default: "child", "thread" or "loop".

    Raises:
        Misuse: `run_in` is unknown, or does not suit this kind of function.
    """
    is_async = inspect.iscoroutinefunction(function)
    if run_in is None:
        if is_async:
            return "loop"
        # An async function behind a decorator that is not async: the decorator may do anything, so
        # it is called in a thread. The returned coroutine then runs in the event loop of that
        # child.
        return "thread" if inspect.iscoroutinefunction(inspect.unwrap(function)) else "child"
    if run_in not in get_args(RunIn):
        raise Misuse(f"run_in {run_in!r}: must be child, thread or loop")
    if is_async is not (run_in == "loop"):
        reason = (
            "an async function must run in the event loop"
            if is_async
            else "a synchronous function would block the loop"
        )
        raise Misuse(f"job {name}: run_in {run_in!r}; {reason}")
    return run_in


@frozen(eq=False)
class Origin:
    """The place of a function in its source, to recognise it in a notebook or a reloaded module.

    Recorded when the function is declared, because a reload changes the attributes of its module.
    """

    _name: tuple[str, str]
    _code: CodeType | None
    _spec: object

    @classmethod
    def of(cls, function: Callable[..., Any]) -> Origin:
        """Return the origin of a function."""
        unwrapped = inspect.unwrap(function)
        name = (getattr(unwrapped, "__module__", ""), getattr(unwrapped, "__qualname__", ""))
        module_globals = getattr(unwrapped, "__globals__", {})
        return cls(name, getattr(unwrapped, "__code__", None), module_globals.get("__spec__"))

    def __str__(self) -> str:
        return ".".join(self._name)

    @property
    def line(self) -> str:
        """The function's file and first line, or its name if it has no code."""
        code = self._code
        return f"{os.path.basename(code.co_filename)}:{code.co_firstlineno}" if code else str(self)

    def replaces(self, former: Origin) -> bool:
        """Return whether this is `former` declared again, rather than a name conflict."""
        new_code = self._code
        former_code = former._code
        if (
            new_code is None
            or former_code is None
            or new_code is former_code
            or self._name != former._name
        ):
            return False
        return (
            self._spec is not former._spec  # reloading creates a new one
            or new_code.co_filename != former_code.co_filename
            or new_code.co_firstlineno == former_code.co_firstlineno
        )


def _explain_invalid_function(function: object) -> str:
    """Return why something cannot run as a job, and what to do; "" if it can."""
    if isinstance(function, type):
        return "a class cannot be a job; declare a function that creates an instance"
    if not callable(function):
        return f"{type(function).__name__} cannot be called; declare a function"
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        return "a generator cannot be a job; return a list instead"
    try:
        parameters = list(signature_of(function).parameters)
    except TypeError, ValueError:
        return "its signature cannot be read; declare a function that calls it"
    enclosing_scope, _, _ = getattr(function, "__qualname__", "").rpartition(".")
    in_class = enclosing_scope and not enclosing_scope.endswith("<locals>")
    if in_class and parameters[:1] and parameters[0] in _METHOD_PARAMETERS:
        return (
            "a method cannot be a job, because workers do not have its "
            f"{parameters[0]!r}; declare a function outside the class, or a static method"
        )
    return ""
