"""The table of job options: each field of `JobOptions` is one row.

Checks, commands, Django's `@task`, pipelines, schedules and the HTTP API take their lists from it,
and `make api` writes `option_types.py` and the table in the docs. An option that workers need is
also a field of the two stored forms, `Job` and `JobTemplate`, and is copied there by name.
"""

from collections.abc import Callable, Mapping
from datetime import datetime
from functools import cached_property, partial
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Literal, get_args

import attrs
import msgspec
from attrs import field

from coord.aliases import ALIAS, Aliases, Duration, alias_of, aliased, resolved_names, unit_of
from coord.errors import ErrorCode, Misuse, error_from
from coord.workers.jobs.calls.checks import (
    ATTEMPTS_DEFAULT,
    ATTEMPTS_MAX,
    DEFAULT_BACKOFF,
    FORMER_DEFAULT_BACKOFF,
    JOB_LIMITS_MAX,
    PLAIN_BACKOFF,
    TAGS_MAX,
    UNIX_MS_MAX,
    check_backoff,
    check_duration,
    check_latest_wins,
    check_names,
    check_whole,
)
from coord.workers.jobs.calls.new_job import WhenTaken, check_debounce
from coord.workers.jobs.calls.order import (
    Order,
    check_order,
    split_order,
    with_order,
)
from coord.workers.jobs.fields.headers import check_headers
from coord.workers.jobs.fields.names import check_group, check_name
from coord.workers.jobs.fields.partition_names import check_template
from coord.workers.jobs.job import DAY_MS, PRIORITY_DEFAULT, Backoff, Job, attempts_within, rank

ARGS = "args"
Scope = Literal["job", "queue", "space"]


def _parse_policy(value: WhenTaken | str) -> WhenTaken:
    try:
        return WhenTaken(value)
    except ValueError:
        allowed = ", ".join(policy.value for policy in WhenTaken)
        raise Misuse(f"policy {value!r:.100}; {allowed}") from None


if TYPE_CHECKING:

    @attrs.frozen(kw_only=True)
    class _UniqueAliases:
        window: Duration = ALIAS
        max_wait: Duration = ALIAS
else:
    _UniqueAliases = object


@aliased
@attrs.frozen(kw_only=True)
class Unique(_UniqueAliases):
    """A unique key: only one job at a time can have the same key.

    Attributes:
        key: "args" to use all arguments, a template such as "{user}", or a function that returns
            the key. The function gets the arguments by name, converted to built-in types.
        window: how long the key stays reserved after enqueuing, even if the job has ended. The
            outcome is kept at least as long. A job that ends without having started frees the key.
            With 0, it is reserved until the job ends.
        policy: what to do with a second job: "reject" it, "keep" the first job, or "replace" the
            first job if that is still waiting. With "debounce", a waiting first job takes the new
            arguments and delay. If the first job has started, the second runs after it.
        scope: whether the key is unique among jobs of the same name, of the same queue, or of the
            whole space.
        max_wait: with "debounce", the maximum time from the first call until the job is due; 0 for
            no maximum.
        per_run: use a separate key for each run of a schedule, so that the job can read `ctx.run`.
        per_queue: use a separate key for each queue. Isolated roles require this.
    """

    key: str | Callable[..., str] = ARGS
    window_ms: int = 0
    policy: WhenTaken = attrs.field(default=WhenTaken.REJECT, converter=_parse_policy)
    scope: Scope = "job"
    wait_max_ms: int = 0
    per_run: bool = False
    per_queue: bool = False

    def __attrs_post_init__(self) -> None:
        check_duration("window", self.window_ms)
        check_debounce(self.policy, self.wait_max_ms, has_window=self.window_ms > 0)
        if self.scope not in get_args(Scope):
            allowed = ", ".join(get_args(Scope))
            raise Misuse(f"scope {self.scope!r:.100}; {allowed}")
        if self.per_queue and self.scope == "space":
            detail = "per_queue cannot be combined with scope='space'; use scope='queue'"
            raise Misuse(detail)
        if not isinstance(self.key, str) and not callable(self.key):
            raise Misuse(f"key {self.key!r:.100} must be a str or a function")

    @property
    def applies_to_schedules(self) -> bool:
        """Whether a scheduled job needs the key. Each run has its own job, which no call joins."""
        return self.policy is not WhenTaken.DEBOUNCE and not self.per_run


BUILD_UNIQUE = Unique(policy="debounce")
"""The default of `@app.build`. It only saves work: builds run one at a time without it too."""


def _to_name_tuple(value: tuple[str, ...] | list[str] | str) -> tuple[str, ...]:
    if isinstance(value, list):
        return tuple(value)
    return (value,) if isinstance(value, str) else value


def _to_order(value: Order | str | None) -> Order | None:
    return value if value is None or isinstance(value, Order) else Order(value)


class Option(msgspec.Struct, frozen=True):
    """The documentation, validation and command-line flag of one job option.

    Attributes:
        help: what the option means, in one sentence.
        default: its default, in words.
        check: raises Misuse for an invalid value. The range of a duration is checked without it.
        flag: its name on the command line; empty if it has none.
        from_dict: makes the value from keywords, if it is an object.
    """

    help: str
    default: str
    check: Callable[[Any], object] | None = None
    flag: str = ""
    from_dict: Callable[..., object] | None = None


def _option_metadata(
    help: str, default: str, flag: str = "", **option_fields: Any
) -> dict[str, Option]:
    """Return the attrs metadata that attaches an `Option` to a field of `JobOptions`."""
    return {"row": Option(help, default, flag=flag, **option_fields)}


def _check_at(at: object) -> None:
    if not isinstance(at, datetime):
        raise Misuse(f"at {at!r:.100}: must be a datetime")
    if at.tzinfo is None:
        raise Misuse(f"at {at}: the time zone is missing")
    if at.timestamp() * 1000 > UNIX_MS_MAX:
        raise Misuse(f"at {at}: must not be after the year 9999, in UTC")


def _check_is_bool(value: object) -> None:
    if not isinstance(value, bool):
        raise Misuse(f"latest_wins {value!r:.100}: must be True or False")


def _check_unique(unique: object) -> None:
    if not isinstance(unique, Unique):
        raise Misuse(f"unique {unique!r:.100}: must be a Unique or None")


@attrs.frozen(kw_only=True)
class JobOptions:
    """The options of a job. A duration of 0 means none."""

    queue: str = field(
        default="default",
        metadata=_option_metadata(
            "The queue to add the job to.",
            "'default'",
            "--queue",
            check=partial(check_name, "queue"),
        ),
    )
    priority: int = field(
        default=PRIORITY_DEFAULT,
        metadata=_option_metadata("0 to 9; higher runs sooner.", "4", "--priority", check=rank),
    )
    delay_ms: int = field(
        default=0,
        metadata=_option_metadata("How long to wait before the job may start.", "none", "--delay"),
    )
    at: datetime | None = field(
        default=None,
        metadata=_option_metadata(
            "The earliest time at which the job may start.", "immediately", "--at", check=_check_at
        ),
    )
    expires_after_ms: int = field(
        default=0,
        metadata=_option_metadata(
            "The job expires if it has not started within this time.",
            "never",
            "--expires-after",
        ),
    )
    attempts_max: int = field(
        default=ATTEMPTS_DEFAULT,
        metadata=_option_metadata(
            "Maximum number of attempts, including the first.",
            "as many as fit into 6 hours; 5 for a bug, or with another backoff",
            "--max-attempts",
            check=partial(check_whole, "max_attempts", least=1, most=ATTEMPTS_MAX),
        ),
    )
    backoff: Backoff = field(
        default=DEFAULT_BACKOFF,
        metadata=_option_metadata(
            "How long to wait between attempts.",
            "1 s, doubled each time, at most 10 min, 20 % jitter",
            check=check_backoff,
            from_dict=Backoff,
        ),
    )
    retry_for_ms: int = field(
        default=0,
        metadata=_option_metadata(
            "Keep retrying a failing job for at least this long. Replaces max_attempts.",
            "none",
            "--retry-for",
        ),
    )
    soft_limit_ms: int = field(
        default=0,
        metadata=_option_metadata(
            "Run time after which an attempt is asked to stop.", "none", "--soft-limit"
        ),
    )
    hard_limit_ms: int = field(
        default=0,
        metadata=_option_metadata(
            "Run time after which an attempt is killed.", "none", "--hard-limit"
        ),
    )
    total_limit_ms: int = field(
        default=0,
        metadata=_option_metadata(
            "Time from the first start until the job fails permanently.", "none", "--total-limit"
        ),
    )
    result_ttl_ms: int = field(
        default=DAY_MS,
        metadata=_option_metadata(
            "How long to keep the result or error.", "one day", "--result-ttl"
        ),
    )
    quota_wait_ms: int = field(
        default=0,
        metadata=_option_metadata(
            "How long enqueuing waits if a quota is full.", "none", "--quota-wait"
        ),
    )
    unique: Unique | None = field(
        default=None,
        metadata=_option_metadata(
            "Unique key: only one job at a time can have it.",
            "none",
            check=_check_unique,
            from_dict=Unique,
        ),
    )
    order: Order | None = field(
        default=None,
        converter=_to_order,
        metadata=_option_metadata(
            "Order key: jobs with the same key run one at a time, in order.",
            "none",
            from_dict=Order,
        ),
    )
    limits: tuple[str, ...] = field(
        default=(),
        converter=_to_name_tuple,
        metadata=_option_metadata(
            "Names of limits, or templates such as tenant.{tenant}.",
            "none",
            "--limit",
            check=partial(check_names, "limits", most=JOB_LIMITS_MAX),
        ),
    )
    tags: tuple[str, ...] = field(
        default=(),
        converter=_to_name_tuple,
        metadata=_option_metadata(
            "Labels to find and cancel jobs by. Those of a function can be templates.",
            "none",
            "--tag",
            check=partial(check_names, "tags", most=TAGS_MAX),
        ),
    )
    group: str = field(
        default="",
        metadata=_option_metadata(
            "The group that the job belongs to.", "none", "--group", check=check_group
        ),
    )
    headers: dict[str, str] = field(
        factory=dict,
        hash=False,
        metadata=_option_metadata(
            "Named strings for your code to read, such as a trace context.",
            "none",
            "--header",
            check=check_headers,
        ),
    )
    partition: str = field(
        default="",
        metadata=_option_metadata(
            "Date or time that the job's data belongs to, as a template such as {day}/{shop}.",
            "none",
            "--partition",
            check=check_template,
        ),
    )
    latest_wins: bool = field(
        default=False,
        metadata=_option_metadata(
            "True if a job replaces the data of its partition, False if it adds to it.",
            "required with partition",
            "--latest-wins/--no-latest-wins",
            check=_check_is_bool,
        ),
    )

    def __attrs_post_init__(self) -> None:
        for name, default, check in _CHECKS:
            if (value := getattr(self, name)) is not default:
                check(value)
        is_debounced = self.unique is not None and self.unique.policy is WhenTaken.DEBOUNCE
        check_order(with_order(self.limits, self.order), is_debounced=is_debounced)
        if self.latest_wins:
            check_latest_wins(self.partition, has_own_order=is_debounced or self.order is not None)
        if self.hard_limit_ms and self.soft_limit_ms > self.hard_limit_ms:
            raise Misuse("soft_limit is greater than hard_limit")
        if self.at is not None and self.delay_ms:
            raise Misuse("delay and at are mutually exclusive")
        if self.backoff.patient and (self.retry_for_ms or self.attempts_max != ATTEMPTS_DEFAULT):
            if self.backoff not in (DEFAULT_BACKOFF, FORMER_DEFAULT_BACKOFF):
                detail = "a patient backoff cannot be combined with max_attempts or retry_for"
                raise Misuse(detail)
            object.__setattr__(self, "backoff", PLAIN_BACKOFF)
        if self.retry_for_ms:
            if (count := attempts_within(self.retry_for_ms, self.backoff)) > ATTEMPTS_MAX:
                detail = f"retry_for needs more than {ATTEMPTS_MAX} attempts; give the backoff"
                raise Misuse(f"{detail} longer waits, or less jitter")
            object.__setattr__(self, "attempts_max", count)

    def changed(self, changes: Mapping[str, object]) -> JobOptions:
        """Return a copy with some options changed. The names of fields are accepted too.

        Raises:
            Misuse: an option does not exist, or its value is invalid.
        """
        values = dict(zip(OPTIONS, _get_all_values(self), strict=True))
        overrides = resolve_options(changes)
        if self.retry_for_ms and overrides.keys() & {"attempts_max", "retry_for_ms"}:
            del values["attempts_max"], values["retry_for_ms"]  # either replaces both
        if "attempts_max" in overrides and self.backoff.patient:
            values["backoff"] = PLAIN_BACKOFF
        if overrides.get("partition") and not self.partition and "latest_wins" not in overrides:
            raise Misuse(
                f"partition {overrides['partition']!r:.100} needs latest_wins. Pass True if a job "
                "replaces the data of its partition, or False if it adds to it"
            )
        new_options = JobOptions(**values | overrides)
        if new_options.attempts_max != overrides.get("attempts_max", new_options.attempts_max):
            raise Misuse("retry_for and max_attempts are mutually exclusive")
        return new_options

    @cached_property
    def job_template(self) -> Job:
        """A job that has only its options; shared by all calls with these options."""
        return msgspec.structs.replace(stored_job(self), retry_for_ms=self.retry_for_ms)


_FIELDS = attrs.fields_dict(JobOptions)
OPTIONS: dict[str, Option] = {
    name: attribute.metadata["row"] for name, attribute in _FIELDS.items()
}
"""The rows, by the names of the fields."""
# Schedules and pipelines set `group` and `unique` themselves. Their jobs get `retry_for_ms` from
# the function's declaration, on the worker; see `with_declared_options`. The partition is computed
# from the arguments.
_OF_ONE_JOB = ("group", "unique", "retry_for_ms", "partition", "latest_wins")
STORED = tuple(
    name for name in OPTIONS if name in Job.__struct_fields__ and name not in _OF_ONE_JOB
)
"""The options that schedules and pipelines pass on to their jobs, as fields of the same name."""

_ALIASES = Aliases(OPTIONS)
_ALIASES.add_properties(JobOptions)
_CHECKS = [
    (name, attribute.default, check)
    for name, attribute in _FIELDS.items()
    for check in (
        unit_of(name) and partial(check_duration, str(alias_of(name))),
        OPTIONS[name].check,
    )
    if callable(check)
]
_BLANK_JOB = Job("")
_get_all_values = attrgetter(*OPTIONS)


refuse_field_names = _ALIASES.refuse_field_names
"""Checks the options that a program passes as keywords; only data may say `delay_ms`."""


def resolve_options(given: Mapping[str, object]) -> dict[str, Any]:
    """Return options in the names and units of the fields; their ranges are not yet checked.

    Raises:
        Misuse: an option does not exist, or is given twice.
    """
    resolved = _ALIASES.resolve(given)
    for name in resolved:
        if name not in OPTIONS:
            valid_names = ", ".join(alias_of(option) or option for option in OPTIONS)
            raise error_from(
                ErrorCode.INVALID_OPTION, f"no option {name!r}; valid options: {valid_names}"
            )
    return resolved


def options_from_data(data: Mapping[str, object]) -> dict[str, Any]:
    """Like `resolve_options`, for JSON or YAML, where objects are dicts and times are texts."""
    resolve_options(dict.fromkeys(data))  # refuses unknown names in the same words
    options = resolved_names(data, tuple(OPTIONS))
    for name, value in options.items():
        try:
            if isinstance(value, dict) and (from_dict := OPTIONS[name].from_dict):
                options[name] = from_dict(**resolved_names(value, tuple(from_dict.__annotations__)))
            elif name == "at":
                options[name] = msgspec.convert(value, datetime | None)
        except (Misuse, TypeError, msgspec.ValidationError) as error:
            raise error_from(ErrorCode.INVALID_OPTION, f"{name}: {error}") from None
    return options


def stored_job(source: object) -> Job:
    """Return a job that has nothing but the STORED options of `source`."""
    return msgspec.structs.replace(_BLANK_JOB, **{name: getattr(source, name) for name in STORED})


def options_like(job: object, **overrides: Any) -> JobOptions:
    """Build `JobOptions` from the same-named fields of a `Job` or a pipeline's `JobTemplate`."""
    names = (name for name in OPTIONS if hasattr(job, name))
    stored_options = {name: getattr(job, name) for name in names}
    if isinstance(job, Job):
        stored_options["limits"], stored_options["order"] = split_order(
            job.limits, skip=job.skip_if_dead
        )
    return JobOptions(**stored_options | overrides)
