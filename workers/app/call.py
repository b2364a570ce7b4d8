"""A call of a job function: its options, and the job that is built from it."""

import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from datetime import datetime
from typing import Any, Generic, Literal, Protocol, TypedDict, TypeVar, get_args

import attrs
import msgspec
from attrs import frozen

from coord.errors import ErrorCode, Misuse, error_from
from coord.workers.codecs.chain import Codecs
from coord.workers.jobs.checks import (
    ATTEMPTS_MAX,
    DEFAULT_BACKOFF,
    JOB_LIMITS_MAX,
    TAGS_MAX,
    TIME_MS_MAX,
    UNIX_MS_MAX,
    check_backoff,
    check_names,
    check_whole,
)
from coord.workers.jobs.headers import check_headers
from coord.workers.jobs.job import DAY_MS, PRIORITY_DEFAULT, Backoff, Job, JobId, rank
from coord.workers.jobs.names import check_group, check_name
from coord.workers.jobs.new_job import NewJob, WhenTaken, check_debounce
from coord.workers.jobs.order import Order, check_order, skips_dead, split_order, with_order
from coord.workers.jobs.templates import filled, limit_names

ARGS = "args"
Scope = Literal["job", "queue", "space"]


def _policy(value: WhenTaken | str) -> WhenTaken:
    try:
        return WhenTaken(value)
    except ValueError:
        allowed = ", ".join(policy.value for policy in WhenTaken)
        raise Misuse(f"policy {value!r:.100}; {allowed}", ErrorCode.INVALID_OPTION) from None


@attrs.frozen(kw_only=True)
class Unique:
    """A unique key: only one job at a time can have the same key.

    Attributes:
        key: "args" for all arguments; a template of arguments, such as "{user}"; or a function that
            gets them by name, in plain form, and returns the key.
        window_ms: the key is taken for so long after enqueuing, even if the job has ended; 0 for
            until the job has ended.
        policy: what to do with the next job: "reject" it, "keep" the first, or "replace" the first
            while it waits. With "debounce", the first gets its arguments and its delay while it
            waits; once the first has started, the next runs after it.
        scope: whether the key is unique among jobs of the same name, of the same queue, or of the
            whole space.
        wait_max_ms: with "debounce", the job is due at the latest so long after the first of the
            calls it stands for; 0 for no maximum.
    """

    key: str | Callable[..., str] = ARGS
    window_ms: int = 0
    policy: WhenTaken = attrs.field(default=WhenTaken.REJECT, converter=_policy)
    scope: Scope = "job"
    wait_max_ms: int = 0

    def __attrs_post_init__(self) -> None:
        check_whole("window_ms", self.window_ms, 0, TIME_MS_MAX)
        check_debounce(self.policy, self.wait_max_ms, has_window=self.window_ms > 0)
        if self.scope not in get_args(Scope):
            allowed = ", ".join(get_args(Scope))
            raise Misuse(f"scope {self.scope!r:.100}; {allowed}", ErrorCode.INVALID_OPTION)
        if not isinstance(self.key, str) and not callable(self.key):
            raise Misuse(f"key {self.key!r:.100}; a str or a function", ErrorCode.INVALID_OPTION)


class OptionChanges(TypedDict, total=False):
    """The fields of JobOptions, all of them optional."""

    queue: str
    priority: int
    attempts_max: int
    backoff: Backoff
    soft_limit_ms: int
    hard_limit_ms: int
    total_limit_ms: int
    result_ttl_ms: int
    expires_after_ms: int
    unique: Unique | None
    order: Order | str | None
    limits: tuple[str, ...]
    tags: tuple[str, ...]
    delay_ms: int
    at: datetime | None
    group: str
    headers: dict[str, str]


def _names(value: tuple[str, ...] | list[str] | str) -> tuple[str, ...]:
    if isinstance(value, list):
        return tuple(value)
    return (value,) if isinstance(value, str) else value


def _order(value: Order | str | None) -> Order | None:
    return value if value is None or isinstance(value, Order) else Order(value)


@attrs.frozen(kw_only=True)
class JobOptions:
    """The options of a job.

    Attributes:
        queue: the name of the queue.
        priority: 0 to 9; a higher one runs sooner.
        attempts_max: number of attempts before the job is dead; at least 1.
        backoff: the waits between attempts.
        soft_limit_ms: after so long, an attempt is asked to end; 0 for never.
        hard_limit_ms: after so long, an attempt is killed; 0 for never.
        total_limit_ms: so long after its first start, the job is stopped and dead, whatever
            attempts it has left; 0 for never.
        result_ttl_ms: how long the ending is stored; 0 for not at all.
        expires_after_ms: the job expires if it has not started so long after enqueuing; 0 for
            never.
        unique: its unique key.
        order: its order key; a text stands for `Order(text)`.
        limits: names of limits, or templates of arguments such as "tenant.{tenant}".
        tags: labels for people.
        delay_ms: the job does not start earlier than so long after enqueuing.
        at: the job does not start before this time, which needs a time zone.
        group: the group the job belongs to.
        headers: texts for programs, by name; at most 16 KiB. Jobs that it spawns get them too.
    """

    queue: str = "default"
    priority: int = PRIORITY_DEFAULT
    attempts_max: int = 5
    backoff: Backoff = DEFAULT_BACKOFF
    soft_limit_ms: int = 0
    hard_limit_ms: int = 0
    total_limit_ms: int = 0
    result_ttl_ms: int = DAY_MS
    expires_after_ms: int = 0
    unique: Unique | None = None
    order: Order | None = attrs.field(default=None, converter=_order)
    limits: tuple[str, ...] = attrs.field(default=(), converter=_names)
    tags: tuple[str, ...] = attrs.field(default=(), converter=_names)
    delay_ms: int = 0
    at: datetime | None = None
    group: str = ""
    headers: dict[str, str] = attrs.field(factory=dict, hash=False)

    def __attrs_post_init__(self) -> None:
        check_name("queue", self.queue)
        check_group(self.group)
        rank(self.priority)
        for name in _TIMES:
            check_whole(name, getattr(self, name), 0, TIME_MS_MAX)
        check_whole("attempts_max", self.attempts_max, 1, ATTEMPTS_MAX)
        check_backoff(self.backoff)
        check_names("tags", self.tags, TAGS_MAX)
        check_names("limits", self.limits, JOB_LIMITS_MAX)
        check_headers(self.headers)
        if self.unique is not None and not isinstance(self.unique, Unique):
            raise Misuse(f"unique {self.unique!r:.100}; a Unique or None", ErrorCode.INVALID_OPTION)
        is_debounced = self.unique is not None and self.unique.policy is WhenTaken.DEBOUNCE
        check_order(with_order(self.limits, self.order), is_debounced=is_debounced)
        if self.at is not None and not isinstance(self.at, datetime):
            raise Misuse(f"at {self.at!r:.100}; a datetime", ErrorCode.INVALID_OPTION)
        if self.hard_limit_ms and self.soft_limit_ms > self.hard_limit_ms:
            raise Misuse("soft_limit_ms is greater than hard_limit_ms", ErrorCode.INVALID_OPTION)
        if self.at is not None and self.delay_ms:
            raise Misuse("delay_ms and at are mutually exclusive", ErrorCode.INVALID_OPTION)
        if self.at is not None and self.at.tzinfo is None:
            raise Misuse(f"at {self.at}: the time zone is missing", ErrorCode.INVALID_OPTION)
        if self.at is not None and self.at.timestamp() * 1000 > UNIX_MS_MAX:
            raise Misuse(f"at {self.at}: at most the year 9999, in UTC", ErrorCode.INVALID_OPTION)

    def changed(self, changes: OptionChanges) -> "JobOptions":
        """Return these options with some of them changed.

        Raises:
            Misuse: an option does not exist, or its value is invalid.
        """
        known = attrs.fields_dict(JobOptions)
        for name in changes:
            if name not in known:
                detail = f"no option {name!r}; there are {', '.join(known)}"
                raise error_from(ErrorCode.INVALID_OPTION, detail)
        return attrs.evolve(self, **changes)


def options_like(job: object, **given: Any) -> JobOptions:
    """Return the options that a stored job or a job of a pipeline has under the same names."""
    names = (name for name in attrs.fields_dict(JobOptions) if hasattr(job, name))
    found = {name: getattr(job, name) for name in names}
    if isinstance(job, Job):
        found["limits"], found["order"] = split_order(job.limits, skip=job.skip_if_dead)
    return JobOptions(**found | given)


_TIMES = (
    "soft_limit_ms", "hard_limit_ms", "result_ttl_ms", "expires_after_ms", "delay_ms",
    "total_limit_ms",
)  # fmt: skip


HASH_CHARS = 32
_encoder = msgspec.json.Encoder(order="deterministic")


def new_job(
    name: str,
    options: JobOptions,
    args: dict[str, object],
    now_unix_ms: int,
    *,
    checked: bool = False,
    codecs: Codecs | None = None,
) -> NewJob:
    """Return the job to enqueue.

    Args:
        name: the name of the job function.
        options: the options of the job.
        args: the checked arguments, in plain form.
        now_unix_ms: the current time, from which delays and periods are counted.
        checked: whether the arguments were checked against the function.
        codecs: encode the arguments, after templates and the unique key have used them.

    Raises:
        BadArguments: a template names an argument that was not given.
        Misuse: a limit is invalid (see `limit_of`), or the job would expire before it is due.
    """
    unique = options.unique
    job = Job(
        name,
        args if codecs is None else codecs.encode_args(name, args),
        options.tags,
        created_unix_ms=now_unix_ms,
        due_unix_ms=_due(options, now_unix_ms),
        expires_unix_ms=_after(now_unix_ms, options.expires_after_ms),
        attempts_max=options.attempts_max,
        backoff=options.backoff,
        soft_limit_ms=options.soft_limit_ms,
        hard_limit_ms=options.hard_limit_ms,
        total_limit_ms=options.total_limit_ms,
        result_ttl_ms=options.result_ttl_ms,
        unique=_unique_hash(name, options.queue, unique, args, codecs) if unique else "",
        unique_until_unix_ms=_after(now_unix_ms, unique.window_ms) if unique else 0,
        limits=limit_names(name, with_order(options.limits, options.order), args),
        skip_if_dead=skips_dead(options.order),
        group=options.group,
        checked=checked,
        headers=options.headers,
    )
    if 0 < job.expires_unix_ms <= job.due_unix_ms:
        early_ms = job.due_unix_ms - job.expires_unix_ms
        detail = f"job {name}: it expires {early_ms} ms before it is due, so it could never run"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    policy = unique.policy if unique else WhenTaken.REJECT
    return NewJob(options.queue, job, options.priority, policy, unique.wait_max_ms if unique else 0)


def _due(options: JobOptions, now_unix_ms: int) -> int:
    if options.at is not None:
        return max(0, round(options.at.timestamp() * 1000))
    return _after(now_unix_ms, options.delay_ms)


def _after(now_unix_ms: int, span_ms: int) -> int:
    return now_unix_ms + span_ms if span_ms else 0


def _unique_hash(
    name: str, queue: str, unique: Unique, args: dict[str, object], codecs: Codecs | None
) -> str:
    if callable(unique.key):
        key = str(unique.key(**args)).encode(errors="surrogatepass")
    elif unique.key == ARGS:
        key = _encoder.encode(args)
    else:
        key = filled(name, unique.key, args).encode(errors="surrogatepass")
    if codecs is not None:
        key = codecs.fingerprint(key)
    within = {"job": name, "queue": queue, "space": ""}[unique.scope]
    scoped = f"{unique.scope}:{within}".encode() + b"\0" + key
    return hashlib.sha256(scoped).hexdigest()[:HASH_CHARS]


R_co = TypeVar("R_co", covariant=True)


@frozen
class Call(Generic[R_co]):
    """A call, for `enqueue_many` and `Context.spawn`.

    Attributes:
        name: the name of the job function.
        args: the checked arguments, in plain form.
        options: the options of the job.
        returns: the annotated return type of the function.
        checked: whether the arguments were checked against the function.
        codecs: those of its application, if that has any.
    """

    name: str
    args: dict[str, object]
    options: JobOptions
    returns: Any = Any
    checked: bool = False
    codecs: Codecs | None = attrs.field(default=None, eq=False, repr=False)

    def with_headers(self, headers: Mapping[str, str]) -> "Call[R_co]":
        """Return the call with further headers, which replace those of the same names."""
        options = attrs.evolve(self.options, headers={**self.options.headers, **headers})
        return attrs.evolve(self, options=options)

    def new_job(self, now_unix_ms: int) -> NewJob:
        """Return the job to enqueue now.

        Raises:
            BadArguments, Misuse: see `new_job`.
            StorageUnavailable: a large argument cannot be stored now.
        """
        return new_job(
            self.name,
            self.options,
            self.args,
            now_unix_ms,
            checked=self.checked,
            codecs=self.codecs,
        )


class EnqueueHook(Protocol):
    """The part of `Hooks` that sees jobs come into being."""

    def around_enqueue(self, sending: "Sending") -> AbstractContextManager[object]:
        """Return a context manager to enqueue the calls in."""

    def before_enqueue(self, call: Call[object]) -> Call[object]:
        """Return the call to enqueue."""


@attrs.define
class Sending:
    """Calls that are enqueued together, spawned, or added to an outbox.

    Attributes:
        calls: the calls, as they were given.
        is_batch: whether they were given as many, even if there is only one.
        ids: the ids of their jobs, once they are enqueued; none for spawns and outboxes.
    """

    calls: Sequence[Call[Any]]
    is_batch: bool = False
    ids: Sequence[JobId] = ()

    @contextmanager
    def within(self, hooks: Sequence[EnqueueHook]) -> Iterator[Sequence[Call[Any]]]:
        """Enter `around_enqueue` of some hooks, and yield the calls after `before_enqueue`."""
        with ExitStack() as stack:
            for each in hooks:
                stack.enter_context(each.around_enqueue(self))
            yield [hooked(call, hooks) for call in self.calls] if hooks else self.calls


def hooked(call: Call[R_co], hooks: Iterable[EnqueueHook]) -> Call[R_co]:
    """Return a call after `before_enqueue` of some hooks."""
    seen: Call[Any] = call
    for each in hooks:
        seen = each.before_enqueue(seen)
    # A hook that builds a call of its own must not switch off the encryption.
    return seen if seen.codecs is call.codecs else attrs.evolve(seen, codecs=call.codecs)
