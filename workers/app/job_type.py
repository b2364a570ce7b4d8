"""A job function with its name and options, as the decorator returns it."""

import functools
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, Protocol, TypeVar, Unpack

from coord.workers.app.call import Call
from coord.workers.app.handle import AsyncJobHandle, JobHandle
from coord.workers.app.options import JobOptions, OptionChanges
from coord.workers.app.signature import Signature

P = ParamSpec("P")
R = TypeVar("R")
Q = ParamSpec("Q")
S = TypeVar("S")


class Enqueuing(Protocol):
    """The methods of an application that a job function uses."""

    def enqueue(self, call: Call[R]) -> JobHandle[R]:
        """Enqueue a call, blocking."""
        ...

    async def enqueue_async(self, call: Call[R]) -> AsyncJobHandle[R]:
        """Enqueue a call."""
        ...


class JobType(Generic[P, R]):
    """A declared job function. A direct call runs it here; `enqueue` runs it on a worker."""

    def __init__(
        self,
        app: Enqueuing,
        name: str,
        function: Callable[..., Any],
        signature: Signature,
        options: JobOptions,
    ) -> None:
        # The attributes of the function remain available, except those that JobType has itself.
        for each, value in getattr(function, "__dict__", {}).items():
            if not hasattr(JobType, each):
                setattr(self, each, value)
        functools.update_wrapper(self, function, updated=())
        self._app = app
        self.signature = signature
        self.name = name
        self.function = function
        self.default_options = options

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Call the function directly, in this process; pass its context if it takes one."""
        return self.function(*args, **kwargs)

    def __repr__(self) -> str:
        return f"<job {self.name}>"

    def options(self, **changes: Unpack[OptionChanges]) -> "JobType[P, R]":
        """Return the same job function with some options changed, for one call or for many.

        Raises:
            Misuse: an option does not exist, or its value is invalid.
        """
        options = self.default_options.changed(changes)
        return JobType(self._app, self.name, self.function, self.signature, options)

    def call(self, *args: P.args, **kwargs: P.kwargs) -> Call[R]:
        """Return a checked call, to be enqueued with others or spawned.

        Raises:
            BadArguments: an argument does not match the function; the message names it.
        """
        plain = self.signature.bind(args, kwargs)
        return Call(self.name, plain, self.default_options, self.signature.returns, checked=True)

    def enqueue(self, *args: P.args, **kwargs: P.kwargs) -> JobHandle[R]:
        """Enqueue a job, blocking; see `enqueue_async`."""
        return self._app.enqueue(self.call(*args, **kwargs))

    async def enqueue_async(self, *args: P.args, **kwargs: P.kwargs) -> AsyncJobHandle[R]:
        """Enqueue a job and return its handle.

        Raises:
            BadArguments: the arguments do not match the function; nothing was enqueued.
            DuplicateJob: its unique key is taken; nothing was enqueued.
            NotDone: nothing was enqueued.
            MaybeDone: the job may have been enqueued. Repeating is safe with a unique key and the
                policy "keep".
        """
        return await self._app.enqueue_async(self.call(*args, **kwargs))


if TYPE_CHECKING:

    class Declared(JobType[P, R], Generic[P, R, Q, S]):
        """A JobType whose direct call takes Q and returns S: with context and coroutine, if any."""

        def __call__(self, *args: Q.args, **kwargs: Q.kwargs) -> S:
            """See JobType."""
