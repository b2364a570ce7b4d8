"""Makes steps of durable functions fail in the test kit."""

from collections import defaultdict
from contextlib import AbstractContextManager, nullcontext

from attrs import define

from coord.errors import Misuse
from coord.workers.functions.context import Context
from coord.workers.functions.hooks import Hooks, RunningStep


@define
class _PlannedFailure:
    error: Exception
    remaining: int | None
    """How many more attempts fail; None for all."""


class StepFailures(Hooks):
    """A hook that raises the errors of `Kit.fail_step` in place of their steps."""

    def __init__(self) -> None:
        self._planned: dict[str, _PlannedFailure] = {}
        self._unused_names: set[str] = set()
        self._raised: defaultdict[str, set[str]] = defaultdict(set)
        """By job ID, the injected errors as a traceback shows them."""

    @property
    def is_active(self) -> bool:
        """Whether the test has asked for any failure."""
        return bool(self._planned)

    def plan(self, name: str, error: Exception, times: int | None) -> None:
        """Replace the planned failure of a step; see `Kit.fail_step`."""
        # Most tests are not type-checked.
        given_name: object = name
        given_error: object = error
        if not isinstance(given_name, str):
            detail = f"fail_step({name!r}): pass the name of the step's function, or its key"
            raise Misuse(detail)
        if not isinstance(given_error, Exception):
            detail = f"error={error!r}: pass an instance of Exception, such as OSError('down')"
            raise Misuse(detail)
        if times is not None and (type(times) is not int or times < 0):
            detail = f"times={times!r}: pass a number of attempts, or None for all attempts"
            raise Misuse(detail)
        self._planned[name] = _PlannedFailure(error, times)
        if times != 0:
            self._unused_names.add(name)

    def around_step(self, context: Context, step: RunningStep) -> AbstractContextManager[object]:
        """Raise the step's planned error, if any is left."""
        failure = self._planned.get(step.label)
        if failure is None or failure.remaining == 0:
            return nullcontext()
        if failure.remaining is not None:
            failure.remaining -= 1
        self._unused_names.discard(step.label)
        error_text = f"{type(failure.error).__name__}: {failure.error}"
        self._raised[context.id].add(error_text.removesuffix(": "))
        # Otherwise the traceback would include those of the earlier attempts.
        raise failure.error.with_traceback(None)

    def has_caused(self, job_id: str, cause: str) -> bool:
        """Return whether the cause of a job's failure is an error that was injected into it."""
        return any(error_text in cause for error_text in self._raised.get(job_id, ()))

    def take_unused_names(self) -> list[str]:
        """Return the steps that were to fail but have not started, each only once."""
        names = sorted(self._unused_names)
        self._unused_names.clear()
        return names
