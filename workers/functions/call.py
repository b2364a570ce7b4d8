"""A call of a job function, and the job that is built from it."""

import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from itertools import groupby
from operator import attrgetter
from typing import Any, Generic, Protocol, TypeVar

import attrs
import msgspec
from attrs import frozen
from msgspec.structs import replace

from coord.errors import ErrorCode, Misuse, error_from
from coord.protocol.limits import VALUE_BYTES_MAX
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.type_notes import seal_note
from coord.workers.functions.task_arguments import AllArguments
from coord.workers.jobs.calls.new_job import NewJob, WhenTaken
from coord.workers.jobs.calls.options import ARGS, JobOptions, Unique
from coord.workers.jobs.calls.order import skips_dead, with_order, with_partition_order
from coord.workers.jobs.fields.fillings import filling_of
from coord.workers.jobs.fields.headers import APPLICATION, MODULE
from coord.workers.jobs.fields.partition_names import partition_name
from coord.workers.jobs.fields.tag_templates import fill_tags
from coord.workers.jobs.fields.templates import filled, limit_names
from coord.workers.jobs.fields.type_notes import (
    NotedArguments,
    drop_note,
    notes_of,
    with_argument_notes,
)
from coord.workers.jobs.job import Job, JobId, encode_job
from coord.workers.jobs.run_info import PER_RUN
lazy from coord.workers.jobs.admission.limit_units import with_cost_headers
lazy from coord.workers.jobs.calls.spool import Spool

HASH_CHARS = 32
_NOTED_JOB_BYTES_MAX = VALUE_BYTES_MAX - 1024  # the rest is for the fields that are added later
_encoder = msgspec.json.Encoder(order="deterministic")

Defaults = Mapping[str, object]
"""The default values of a function's parameters, converted to built-in types."""
NO_DEFAULTS: Defaults = frozendict()


class SetArguments(NotedArguments):
    """Arguments with a set of numbers or UUIDs that does not iterate in sorted order.

    The items equal `unsorted` in a durable function, because journals record that order.
    Elsewhere, they equal `for_keys`.
    """

    for_keys: dict[str, object]
    """The arguments with all sets sorted."""
    unsorted: dict[str, object]
    """The arguments from which 0.7.0 made its keys."""


class PackedArguments(dict[str, object]):
    """Arguments that are stored in another framework's form, such as `args` and `kwargs`."""

    def __init__(
        self,
        stored: Mapping[str, object],
        name_all: Callable[[dict[str, object]], dict[str, object]],
    ) -> None:
        super().__init__(stored)
        self.name_all = name_all
        """Converts the stored form to the names that templates and unique keys use."""
        self.by_name: dict[str, object] | None = None
        """The same arguments under their names, if the function can also be stored in that form."""


def by_name(args: dict[str, object]) -> dict[str, object]:
    """Return the arguments of a call as stages and schedules store them."""
    return args.by_name if type(args) is PackedArguments and args.by_name is not None else args


def for_keys(args: dict[str, object]) -> dict[str, object]:
    """Return the arguments of a call as its templates and its unique key use them."""
    if type(args) is PackedArguments:
        return args.name_all(args)
    return args.for_keys if type(args) is SetArguments else args


def new_job(
    name: str,
    options: JobOptions,
    args: dict[str, object],
    now_unix_ms: int,
    *,
    checked: bool = False,
    codecs: Codecs | None = None,
    tag_templates: tuple[str, ...] = (),
) -> NewJob:
    """Return the job to enqueue.

    Args:
        name: the name of the job function.
        options: the options of the job.
        args: the validated arguments, converted to built-in types.
        now_unix_ms: the current time, from which delays and periods are counted.
        checked: whether the arguments were checked against the function.
        codecs: encode the arguments, after templates and the unique key have used them.
        tag_templates: the tags that the function declares.

    Raises:
        BadArguments: a template names an argument that was not given.
        Misuse: a limit is invalid (see `limit_of`), or the job would expire before it is due.
    """
    return _make_job_builder(name, options, now_unix_ms, checked, codecs, tag_templates)(args)


def _make_job_builder(
    name: str,
    options: JobOptions,
    now_unix_ms: int,
    checked: bool,
    codecs: Codecs | None,
    tag_templates: tuple[str, ...],
    module: str = "",
    defaults: Defaults = NO_DEFAULTS,
    application: str = "",
) -> Callable[[dict[str, object]], NewJob]:
    """Do the part of `new_job` that needs no arguments; return the function that does the rest."""
    unique = options.unique
    limits = with_order(options.limits, options.order)
    has_templates = "{" in "".join(limits)
    has_tag_templates = "{" in "".join(tag_templates)
    reveal_costs = codecs.reveal_costs if codecs else None
    has_keys = has_templates or has_tag_templates or unique or options.partition or reveal_costs
    job = replace(
        options.job_template,
        name=name,
        created_unix_ms=now_unix_ms,
        due_unix_ms=_compute_due_unix_ms(options, now_unix_ms),
        expires_unix_ms=_add_optional_span(now_unix_ms, options.expires_after_ms),
        unique_until_unix_ms=_add_optional_span(now_unix_ms, unique.window_ms) if unique else 0,
        limits=() if has_templates else limit_names(name, limits, {}),
        skip_if_dead=skips_dead(options.order),
        group=options.group,
        checked=checked,
        latest_wins=options.latest_wins,
    )
    if module or application:
        origin = {MODULE: module, APPLICATION: application}
        stated = {header: value for header, value in origin.items() if value}
        job = replace(job, headers={**job.headers, **stated})
    if 0 < job.expires_unix_ms <= job.due_unix_ms:
        early_ms = job.due_unix_ms - job.expires_unix_ms
        detail = (
            f"job {name}: it expires {early_ms} ms before it is due, so it could never run; use a "
            "later expiry or an earlier start"
        )
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    template = NewJob(
        options.queue,
        job,
        options.priority,
        unique.policy if unique else WhenTaken.REJECT,
        unique.wait_max_ms if unique else 0,
        quota_wait_ms=options.quota_wait_ms,
    )

    def build(call_args: dict[str, object]) -> NewJob:
        stored_args = call_args if type(call_args) is dict else dict(call_args)
        args = for_keys(call_args) if has_keys else stored_args
        call_job = replace(
            job, args=stored_args if codecs is None else codecs.encode_args(name, stored_args)
        )
        if stored_args is not call_args and (notes := notes_of(call_args)):
            call_job = _add_type_notes(call_job, notes, codecs)
        if unique:
            key_args = without_defaults(unique, args, defaults)
            key = unique_hash(name, options.queue, unique, key_args, codecs)
            call_job = replace(call_job, unique=key, key_filling=key_filling(unique, args, codecs))
        if has_templates:
            call_job = replace(call_job, limits=limit_names(name, limits, args))
        if reveal_costs and (costs := reveal_costs(name, options.queue, call_job.limits, args)):
            call_job = replace(call_job, headers=with_cost_headers(call_job.headers, costs))
        if has_tag_templates:
            call_job = replace(call_job, tags=fill_tags(name, job.tags, tag_templates, args))
        if options.partition:
            call_job = replace(call_job, partition=partition_name(name, options.partition, args))
            call_job = with_partition_order(call_job, options.queue)
        if unique and (old_args := former_key_arguments(call_args, args, key_args)):
            old_key = unique_hash(name, options.queue, unique, old_args, codecs)
            if old_key != call_job.unique:
                old_filling = key_filling(unique, old_args, codecs)
                return replace(template, job=call_job, legacy_unique=(old_key, old_filling))
        return replace(template, job=call_job)

    return build


def _compute_due_unix_ms(options: JobOptions, now_unix_ms: int) -> int:
    """Return the scheduled time from the options `at` or `delay`; 0 means immediately."""
    if options.at is not None:
        return max(0, round(options.at.timestamp() * 1000))
    return _add_optional_span(now_unix_ms, options.delay_ms)


def _add_optional_span(now_unix_ms: int, span_ms: int) -> int:
    """Return the time `span_ms` from now, or 0 if `span_ms` is 0 (not set)."""
    return now_unix_ms + span_ms if span_ms else 0


def without_defaults(
    unique: Unique, args: dict[str, object], defaults: Defaults
) -> dict[str, object]:
    """Return the arguments from which a key is made, so that a default is like an omitted argument.

    Defaults are removed and not filled in, because keys must survive a new optional parameter.
    """
    if defaults and isinstance(unique.key, AllArguments) and unique.scope == "job":
        named = unique.key.name_all(args) or {}
        kept = _remove_defaults(named, defaults)
        return {"args": [], "kwargs": kept} if len(kept) < len(named) else args
    return _remove_defaults(args, defaults) if unique.key == ARGS and defaults else args


def _remove_defaults(args: dict[str, object], defaults: Defaults) -> dict[str, object]:
    return {
        name: value
        for name, value in args.items()
        if name not in defaults or _encoder.encode(value) != _encoder.encode(defaults[name])
    }


def former_key_arguments(
    call_args: dict[str, object], args: dict[str, object], key_args: dict[str, object]
) -> dict[str, object] | None:
    """Return the arguments from which an earlier release made the key, if they differ.

    Args:
        call_args: the arguments of the call.
        args: the result of `for_keys`.
        key_args: the result of `without_defaults`.
    """
    if key_args is not args and key_args != args:
        return args  # up to 0.11.0, a default that was passed was part of the key
    return call_args.unsorted if type(call_args) is SetArguments else None


def unique_hash(
    name: str, queue: str, unique: Unique, args: dict[str, object], codecs: Codecs | None
) -> str:
    """Return the hash under which the unique key of a call is stored."""
    if callable(unique.key):
        key = str(unique.key(**args)).encode(errors="surrogatepass")
    elif unique.key == ARGS:
        key = _encoder.encode(args)
    else:
        key = filled(name, unique.key, args).encode(errors="surrogatepass")
    if codecs is not None:
        key = codecs.fingerprint(key)
    scope_name = {"job": name, "queue": queue, "space": ""}[unique.scope]
    prefix = (f"{queue}:" if unique.per_queue else "") + (PER_RUN if unique.per_run else "")
    scoped_key = f"{unique.scope}:{scope_name}".encode() + b"\0" + key
    return prefix + hashlib.sha256(scoped_key).hexdigest()[:HASH_CHARS]


def key_filling(unique: Unique, args: dict[str, object], codecs: Codecs | None) -> str:
    """Return a marker of the values in a unique key's template, to detect collisions.

    Call this only after `unique_hash` has succeeded. See the module `fillings`.
    """
    if callable(unique.key):
        return ""
    return filling_of(unique.key, args, None if codecs is None else codecs.fingerprint)


R_co = TypeVar("R_co", covariant=True)


@frozen
class Call(Generic[R_co]):  # noqa: UP046  # checkers would not infer its variance
    """A job function with its arguments and options, for `enqueue_many` and `Context.spawn`.

    Attributes:
        name: the name of the job function.
        args: the validated arguments, converted to built-in types.
        options: the options of the job.
        returns: the annotated return type of the function.
        checked: whether the arguments were checked against the function.
        codecs: the application's codecs, if it has any.
        created_unix_ms: the enqueue time to record; 0 to use the actual time.
        module: the module name to store in a job header, if any; see `name_conflicts`.
        declared: the options that its function declares, if they are known.
        defaults: the defaults of its function, if its unique key needs them.
    """

    name: str
    args: dict[str, object]
    options: JobOptions
    returns: Any = Any
    checked: bool = False
    codecs: Codecs | None = attrs.field(default=None, eq=False, repr=False)
    created_unix_ms: int = attrs.field(default=0, repr=False)
    module: str = attrs.field(default="", eq=False, repr=False)
    declared: JobOptions | None = attrs.field(default=None, eq=False, repr=False)
    defaults: Defaults = attrs.field(default=NO_DEFAULTS, eq=False, repr=False)
    _restore: Callable[[Mapping[str, object]], Mapping[str, object]] | None = attrs.field(
        default=None, eq=False, repr=False
    )
    _tag_templates: tuple[str, ...] = attrs.field(default=(), eq=False, repr=False)
    _application: str = attrs.field(default="", eq=False, repr=False)  # if explicitly named

    def with_headers(self, headers: Mapping[str, str]) -> Call[R_co]:
        """Return a copy with additional headers, replacing headers that have the same names."""
        options = attrs.evolve(self.options, headers={**self.options.headers, **headers})
        return attrs.evolve(self, options=options)

    def new_job(self, now_unix_ms: int) -> NewJob:
        """Return the job to enqueue now.

        Raises:
            BadArguments, Misuse: the arguments or options are invalid.
            StorageUnavailable: a large argument cannot be stored now.
        """
        return self._make_builder(now_unix_ms)(self.args)

    def _make_builder(self, now_unix_ms: int) -> Callable[[dict[str, object]], NewJob]:
        since_unix_ms = self.created_unix_ms or now_unix_ms
        return _make_job_builder(
            self.name, self.options, since_unix_ms, self.checked, self.codecs, self._tag_templates,
            self.module, self.defaults, self._application,
        )  # fmt: skip


def checked_call(call: object) -> Call[Any]:
    """Return a value that is a `Call`; raise Misuse for any other."""
    if not isinstance(call, Call):
        detail = (
            f"expected a call, such as job.call(...), but got {call!r:.100}. For a Django "
            "task, write call_of(task, ...), because task.call(...) runs it"
        )
        raise Misuse(detail)
    return call


def spool_calls(calls: Iterable[object]) -> Sequence[Call[Any]]:
    """Read all calls. Return a list, unless they come from an iterator and need much memory.

    Raises:
        Misuse: a value is not a `Call`.
    """
    if isinstance(calls, Sequence):
        return list(map(checked_call, calls))
    name, args, *others = (field.name for field in attrs.fields(Call))
    spool = Spool[Call[Any], tuple[Any, ...]](
        attrgetter(args),
        attrgetter(name, *others),
        lambda fields, arguments: Call(fields[0], arguments, *fields[1:]),
    )
    spool.extend(map(checked_call, calls))
    return spool if spool.is_over_budget else list(spool)


def refuse_non_calls(calls: Iterable[object]) -> None:
    """Raise Misuse unless each value is a `Call`."""
    for call in calls:
        checked_call(call)


def new_jobs(calls: Iterable[Call[Any]], now_unix_ms: int) -> list[NewJob]:
    """Build a job for each call, preparing the options of consecutive similar calls once."""
    jobs: list[NewJob] = []
    for _, group in groupby(calls, _make_grouping_key):
        similar_calls = list(group)
        build = similar_calls[0]._make_builder(now_unix_ms)
        jobs += [build(call.args) for call in similar_calls]
    return jobs


def _make_grouping_key(call: Call[Any]) -> tuple[object, ...]:
    return call.name, id(call.options), call.checked, id(call.codecs), call.created_unix_ms


class EnqueueHook(Protocol):
    """The methods of `Hooks` that are called when jobs are enqueued."""

    def around_enqueue(self, sending: Sending) -> AbstractContextManager[object]:
        """Return a context manager to enqueue the calls in."""

    def before_enqueue(self, call: Call[object]) -> Call[object]:
        """Return the call to enqueue."""


@attrs.define
class Sending:
    """Calls that are enqueued together, spawned, or added to an outbox.

    Attributes:
        calls: the calls, as they were given.
        is_batch: whether the calls were passed as a collection, even if it has only one call.
        ids: the ids of their jobs, once they are enqueued; none for spawns and outboxes.
    """

    calls: Sequence[Call[Any]]
    is_batch: bool = False
    ids: Sequence[JobId] = ()

    @contextmanager
    def within(self, hooks: Sequence[EnqueueHook]) -> Iterator[Sequence[Call[Any]]]:
        """Enter each hook's `around_enqueue`, and yield the calls returned by `before_enqueue`."""
        refuse_non_calls(self.calls)
        with self._around(hooks):
            yield [apply_enqueue_hooks(call, hooks) for call in self.calls] if hooks else self.calls

    @contextmanager
    def _around(self, hooks: Sequence[EnqueueHook]) -> Iterator[None]:
        """Enter each hook's `around_enqueue`."""
        with ExitStack() as stack:
            for hook in hooks:
                stack.enter_context(hook.around_enqueue(self))
            yield


def _add_type_notes(job: Job, notes: Mapping[str, str], codecs: Codecs | None) -> Job:
    """Return a job with its type notes; without them if they do not fit, as in `drop_note`."""
    sealed = {name: seal_note(codecs, job.name, name, str(notes[name])) for name in notes}
    notes_bytes = len(msgspec.json.encode(sealed))
    if len(encode_job(job)) + notes_bytes <= _NOTED_JOB_BYTES_MAX:
        return replace(job, _type_notes=sealed)
    for name, note in notes.items():
        drop_note(f"job {job.name}: argument {name!r}", note, "a job")
    return job


def keep_notes(old_args: Mapping[str, object], new_args: dict[str, object]) -> dict[str, object]:
    """Return new arguments with the form of the old ones, and the type notes that still apply."""
    if type(old_args) is PackedArguments:
        return PackedArguments(new_args, old_args.name_all)
    notes = {name: note for name, note in notes_of(old_args).items() if name in new_args}
    return with_argument_notes(new_args, notes)


def apply_enqueue_hooks[R](call: Call[R], hooks: Iterable[EnqueueHook]) -> Call[R]:
    """Pass a call through each hook's `before_enqueue`, and return the resulting call."""
    hooked_call: Call[Any] = call
    for hook in hooks:
        hooked_call = hook.before_enqueue(hooked_call)
    if hooked_call.args is not call.args and not notes_of(hooked_call.args):
        hooked_call = attrs.evolve(hooked_call, args=keep_notes(call.args, hooked_call.args))
    if hooked_call.name == call.name and call._application and not hooked_call._application:
        hooked_call = attrs.evolve(hooked_call, application=call._application)
    # A hook that builds a call of its own must not switch off the encryption, or the templates.
    if hooked_call.codecs is call.codecs and hooked_call._tag_templates == call._tag_templates:
        return hooked_call
    return attrs.evolve(hooked_call, codecs=call.codecs, tag_templates=call._tag_templates)
