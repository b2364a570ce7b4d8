"""The interface of an application's job functions, and their description for the worker."""

from collections.abc import Mapping
from typing import Protocol

import msgspec

from coord.workers.app.app import App
from coord.workers.child.job_context import JobContext
from coord.workers.child_protocol import (
    Loaded,
    sendable,
)
from coord.workers.functions.batch_function import BatchFunction
from coord.workers.functions.hooks import handles_losses, handles_outcomes, has_process_hook
from coord.workers.jobs.fleet.functions import Parameters


class JobFunction(Protocol):
    """One job function."""

    @property
    def run_in(self) -> str:
        """Where the function runs: "child", "thread" or "loop"."""
        ...

    @property
    def no_retry_for(self) -> tuple[type[BaseException], ...]:
        """Errors after which a job is not retried."""
        ...

    @property
    def parameters(self) -> Parameters:
        """The parameters of the function."""
        ...

    def call(self, context: JobContext, args: Mapping[str, object]) -> object:
        """Check the arguments and call the function; an async function returns a coroutine.

        Raises:
            BadArguments: they do not match; the function was not called.
        """
        ...


class Functions(Protocol):
    """Job functions by name."""

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all job functions, sorted."""
        ...

    def _find(self, name: str) -> JobFunction | None:
        """Return the function with a name; None if there is none."""
        ...


def batch_of(function: JobFunction) -> BatchFunction | None:
    """Return the batch interface of a job function; None if it takes single jobs."""
    return getattr(function, "batch", None)


def loaded(functions: Functions) -> Loaded:
    """Build the child's first message, which describes the imported application."""
    functions_by_name = {
        name: function for name in functions.names if (function := functions._find(name))
    }
    message = Loaded(
        {name: function.run_in for name, function in functions_by_name.items()},
        {name: function.parameters for name, function in functions_by_name.items()},
        hears_losses=handles_losses(getattr(functions, "hooks", ())),
        handles_outcomes=handles_outcomes(getattr(functions, "hooks", ())),
        has_process_hook=has_process_hook(getattr(functions, "hooks", ())),
        not_restartable=frozenset(
            name
            for name, function in functions_by_name.items()
            if not getattr(function, "restartable", True)
        ),
        exclusive=frozenset(
            name
            for name, function in functions_by_name.items()
            if getattr(function, "exclusive", False)
        ),
        progress_timeouts_ms={
            name: timeout_ms
            for name, function in functions_by_name.items()
            if (timeout_ms := getattr(function, "progress_timeout_ms", 0))
        },
        subscriptions=getattr(functions, "subscriptions", ()),
        batches={
            name: batch.batching
            for name, function in functions_by_name.items()
            if (batch := batch_of(function))
        },
    )
    if isinstance(functions, App):
        source, digest = functions._release
        return msgspec.structs.replace(
            message,
            queues=functions.queues,
            scheduled_queues=functions._scheduled_queues,
            space=functions.places.space,
            connection=functions._connection,
            source=source,
            digest=digest,
            undeclared_limits=tuple(
                (name, sendable(reason)) for name, reason in functions._undeclared_limits()
            ),
            unmatched_names=tuple(map(sendable, functions._find_unmatched_names())),
            outboxes=tuple(sendable(outbox._report_name) for outbox in functions._outboxes),
            declared_in=sendable(functions._declared_in),
            covers_output=functions.codecs is not None and functions.codecs.covers_output,
        )
    return message
