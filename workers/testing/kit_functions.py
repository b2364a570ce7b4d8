"""The job functions of an application for the test kit: with its clock, and failing on request."""

import itertools
import math
from collections import deque
from collections.abc import Mapping

import attrs

from coord.recipes.parts.timer import Timer
from coord.workers.app.app import App
from coord.workers.child.job_context import CancelFlag, JobContext
from coord.workers.codecs.chain import Codecs
from coord.workers.errors import WorkerStopping
from coord.workers.events.subscription import Subscription
from coord.workers.flows.base import Inspector, inspector_here
from coord.workers.functions.batch_function import BatchFunction
from coord.workers.functions.context import Declaration
from coord.workers.functions.hooks import Hooks
from coord.workers.functions.runnable import Runnable
from coord.workers.jobs.fleet.functions import Parameters
from coord.workers.testing.kit_steps import StepFailures


class KitFunctions:
    """An application's job functions with injected failures; see `child.attempt.Functions`."""

    def __init__(
        self,
        app: App,
        timer: Timer,
        inspector: Inspector | None = None,
        patience_s: float = math.inf,
    ) -> None:
        self._patience_s = patience_s
        self._inspector = inspector
        self._app = app
        self._timer = timer
        self._failures: dict[str, deque[BaseException]] = {}
        self.failed_on_purpose: set[str] = set()
        """The jobs whose last attempt has raised an error of `fail_next`."""
        self._stops: dict[str, deque[int]] = {}
        self.step_failures = StepFailures()

    @property
    def names(self) -> tuple[str, ...]:
        """Every name, sorted."""
        return self._app.names

    @property
    def hooks(self) -> tuple[Hooks, ...]:
        """The hooks of the application."""
        return self._app.hooks

    @property
    def subscriptions(self) -> tuple[Subscription, ...]:
        """The subscriptions of its event handlers."""
        return self._app.subscriptions

    def _find(self, name: str) -> KitFunction | None:
        """Return the function with a name; None if there is none."""
        original = self._app._find(name)
        if original is None:
            return None
        failures = self._failures.get(name, deque())
        stops = self._stops.get(name, deque())
        runnable = attrs.evolve(original, timer=self._timer)
        if self.step_failures.is_active:
            # It comes last, so that the application's hooks see the error as that of the step.
            runnable = attrs.evolve(runnable, hooks=(*runnable.hooks, self.step_failures))
        # Only a coroutine can be stopped here. A timeout above the patience would delay
        # `StillRunning`, because the worker's checks for outages count as activity.
        if runnable.run_in != "loop" or runnable.progress_timeout_ms > self._patience_s * 1000:
            runnable = attrs.evolve(runnable, progress_timeout_ms=0)
        return KitFunction(runnable, failures, stops, self._inspector, self.failed_on_purpose)

    def fail_next(self, name: str, error: BaseException, times: int) -> None:
        """Let the next attempts of a job function raise `error` instead of running.

        Raises:
            UnknownFunction: there is no function of this name.
        """
        self._app.job_type(name)
        self._failures.setdefault(name, deque()).extend([error] * times)

    def stop_next(self, name: str, after_checkpoints: int) -> None:
        """Interrupt the next run of a job function; see `Kit.stop_next`."""
        self._app.job_type(name)
        self._stops.setdefault(name, deque()).append(after_checkpoints)


@attrs.frozen
class KitFunction:
    """One job function with its injected failures; see `child.attempt.JobFunction`."""

    _runnable: Runnable
    _failures: deque[BaseException]
    _stops: deque[int] = attrs.Factory(deque)
    _inspector: Inspector | None = None
    _on_purpose: set[str] = attrs.Factory(set)

    @property
    def run_in(self) -> str:
        """Where the function runs: "child", "thread" or "loop"."""
        return self._runnable.run_in

    @property
    def no_retry_for(self) -> tuple[type[BaseException], ...]:
        """Exception types after which the job is not retried."""
        return self._runnable.no_retry_for

    @property
    def declaration(self) -> Declaration | None:
        """How the function is declared."""
        return self._runnable.declaration

    @property
    def restartable(self) -> bool:
        """Whether an interrupted job may start again; see `App.job`."""
        return self._runnable.restartable

    @property
    def exclusive(self) -> bool:
        """Whether two attempts of a job must never overlap; see `App.job`."""
        return self._runnable.exclusive

    @property
    def progress_timeout_ms(self) -> int:
        """How long an attempt may run without progress; 0 for no limit."""
        return self._runnable.progress_timeout_ms

    @property
    def codecs(self) -> Codecs | None:
        """The codecs of the function's application."""
        return self._runnable.codecs

    @property
    def batch(self) -> BatchFunction | None:
        """The batch settings and function; None for an ordinary job function."""
        return self._runnable.batch

    @property
    def parameters(self) -> Parameters:
        """The function's parameters."""
        return self._runnable.parameters

    def call(self, context: JobContext, args: Mapping[str, object]) -> object:
        """Call the function, or raise the next error that `fail_next` has injected."""
        if self._failures:
            self._on_purpose.add(context.id)
            raise self._failures.popleft()
        self._on_purpose.discard(context.id)
        if self._stops:
            _stop_after(context, self._stops.popleft())
        inspector_here.set(self._inspector)
        return self._runnable.call(context, args)


def _stop_after(context: JobContext, checkpoints: int) -> None:
    """Patch a context so that its checkpoint number `checkpoints` raises WorkerStopping."""
    save_checkpoint = context.checkpoint
    calls = itertools.count(1)
    context.stopping = CancelFlag()  # a separate flag, so that other jobs continue

    def checkpoint(position: object) -> None:
        save_checkpoint(position)
        if next(calls) == checkpoints:
            context.stopping.set()
            context.cancelled.set()
            raise WorkerStopping

    context.checkpoint = checkpoint  # type: ignore[method-assign]
