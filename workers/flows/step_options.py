"""The options of a step, as given to `flow.options`, and their validation."""

from collections.abc import Iterable
from typing import Any, TypedDict

import attrs

from coord.aliases import Aliases, Duration, alias_of
from coord.errors import Misuse
from coord.workers.jobs.calls.checks import (
    ATTEMPTS_MAX,
    check_backoff,
    check_duration,
    check_whole,
)
from coord.workers.jobs.calls.options import JobOptions
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.job import Backoff


class StepChanges(TypedDict, total=False):
    """The options of a step, all of them optional; see StepOptions."""

    key: str
    max_attempts: int
    backoff: Backoff
    no_retry_for: Iterable[type[BaseException]]
    hard_limit: Duration
    lazy: bool
    strict: bool


def _to_exception_classes(given: Any) -> tuple[type[BaseException], ...]:
    classes = tuple(given) if isinstance(given, Iterable) else (given,)
    if not all(isinstance(cls, type) and issubclass(cls, BaseException) for cls in classes):
        raise Misuse(f"no_retry_for {given!r:.100} must be exception types")
    return classes


@attrs.frozen(kw_only=True)
class StepOptions:
    """The options of a step.

    Attributes:
        key: the name by which it is recorded; "" for that of its function.
        attempts_max: number of attempts before it raises StepFailed; None for that of the job.
        backoff: the waits between attempts; None for those of the job.
        no_retry_for: exception types that are never retried, in addition to those of the job.
        hard_limit_ms: the time limit of one attempt: a coroutine is cancelled, any other function
            is killed with its process. 0 means no limit.
        lazy: whether a crash may repeat it even after it has returned. Consecutive lazy steps do
            not wait for their records to be stored.
        strict: what happens if the arguments differ from the recorded ones. None suspends the job,
            True fails it, and False returns the recorded result.
    """

    key: str = ""
    attempts_max: int | None = None
    backoff: Backoff | None = None
    no_retry_for: tuple[type[BaseException], ...] = attrs.field(
        default=(), converter=_to_exception_classes
    )
    hard_limit_ms: int = 0
    lazy: bool = False
    strict: bool | None = None

    def __attrs_post_init__(self) -> None:
        if self.key != "" and check_name("key", self.key).startswith("@"):
            raise Misuse(f"key {self.key!r}: it must not start with @")
        if self.attempts_max is not None:
            check_whole("max_attempts", self.attempts_max, 1, ATTEMPTS_MAX)
        if self.backoff is not None:
            check_backoff(self.backoff)
        check_duration("hard_limit", self.hard_limit_ms)


_ALIASES = Aliases(attrs.fields_dict(StepOptions))


def step_options(given: StepChanges) -> StepOptions:
    """Validate the keyword arguments of `flow.options`, and return them as `StepOptions`.

    Raises:
        Misuse: an option does not exist, or its value is invalid.
    """
    _ALIASES.refuse_field_names(given)
    for name in given.keys() - StepChanges.__optional_keys__:
        valid_options = ", ".join(
            alias_of(option) or option for option in attrs.fields_dict(StepOptions)
        )
        raise Misuse(f"a step has no option {name!r}; valid options: {valid_options}")
    return StepOptions(**_ALIASES.resolve(given))


def with_declared_options(
    own: StepOptions, declared: JobOptions, no_retry_for: Iterable[type[BaseException]]
) -> StepOptions:
    """Complete a step's options with those that its function declares as a job."""
    states_retries = not declared.backoff.patient
    return attrs.evolve(
        own,
        attempts_max=own.attempts_max or (declared.attempts_max if states_retries else None),
        backoff=own.backoff or (declared.backoff if states_retries else None),
        no_retry_for=(*own.no_retry_for, *no_retry_for),
        hard_limit_ms=own.hard_limit_ms or declared.hard_limit_ms,
    )


def options_only_for_jobs(declared: JobOptions) -> list[str]:
    """Return the names of a job function's protections that a step cannot apply."""
    protections = {
        "limits": declared.limits,
        "order": declared.order,
        "unique": declared.unique,
        "partition": declared.partition,
        "soft_limit": declared.soft_limit_ms,
        "total_limit": declared.total_limit_ms,
    }
    return [name for name, value in protections.items() if value]
