"""Decides which rows an outbox accepts. `Outbox.add` and every relay use the same checks."""

from collections.abc import Iterator
from itertools import chain, islice, product

from msgspec.structs import replace

from coord.errors import CoordError, Misuse
from coord.workers.app.app import App
from coord.workers.functions.call import unique_hash, without_defaults
from coord.workers.jobs.calls.checks import check_job
from coord.workers.jobs.calls.isolation import shared_name
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.calls.options import Unique
from coord.workers.jobs.calls.order import order_limit_in, with_order
from coord.workers.jobs.fields.bad_arguments import BadArguments
from coord.workers.jobs.fields.limit_names import name_of_text
from coord.workers.jobs.fields.names import BUILT_IN_LIMITS, ORDER_LIMITS
from coord.workers.jobs.fields.templates import limit_names
from coord.workers.jobs.job import Job, own_args
from coord.workers.jobs.operations.ids import is_row_id
from coord.workers.jobs.queries.queue_patterns import best_match
from coord.workers.outbox.rows import decode_row, encode_row, keys_of
from coord.workers.values.plain import to_plain
lazy from coord.workers.app.operations import (
    CancelJob,
    LocalScheduleChange,
    Operation,
    SignalJob,
    SignalOrStart,
)

FORMS_MAX = 256


def check_and_encode_row(
    app: App, row: str, new: NewJob, transaction: str = "", *, is_keyed: bool = False
) -> str:
    """Encode a job as the text of a row, after making the checks that a relay will make.

    Raises:
        Misuse: no relay would enqueue it.
    """
    check_job(new.job)
    if not is_row_id(row):
        raise Misuse(f"row_id {row!r:.100}: must be 32 hexadecimal digits")
    text = encode_row(new, app.places.space, transaction, is_keyed=is_keyed)
    as_relayed = (decode_row(text) if keys_of(new) else None) or new
    if reason := refusal(app, row, replace(as_relayed, legacy_unique=None)):
        raise Misuse(f"job {new.job.name}: {reason}")
    return text


def refusal(app: App, row: str, new: NewJob) -> str:
    """Return why the application's `outbox_queues` forbid a row, or "" if it is allowed.

    Anyone who can write to the table can add a row. So a row must not use a name that is shared
    with other queues, such as a unique key; see `shared_name`. If `outbox_queues` was not set
    explicitly, the names that the job's function declares are allowed.
    """
    if (queues := app.outbox_queues) is None:
        return ""
    if new.legacy_unique:  # the job may get either key
        jobs = (new.job, replace(new.job, unique=new.legacy_unique[0]))
        reasons = (refusal(app, row, replace(new, job=job, legacy_unique=None)) for job in jobs)
        return next(filter(None, reasons), "")
    if not is_row_id(row):  # it becomes part of a key
        return "its id is not 32 hexadecimal digits"
    if best_match(queues, new.queue) is None:
        return f"the queue {new.queue!r:.200} is not in outbox_queues"
    if not (violation := shared_name(new.queue, new.job)):
        return ""
    if app._outbox_queues is not None:
        return f"outbox_queues is set, and {violation}"
    try:
        violation = shared_name(new.queue, _strip_declared_keys(app, new))
    except CoordError as error:
        return f"its keys cannot be checked: {error}"
    except Exception as error:  # noqa: BLE001 - the function for a key may raise anything
        return f"its keys cannot be checked: {type(error).__name__}"
    return (
        violation and f"the application is strict, and {violation}, or declare it on the function"
    )


def operation_refusal(app: App, row: str, operation: Operation) -> str:
    """Return why the application's `outbox_queues` forbid an operation, or "" if it is allowed.

    Pipelines, gates and schedules belong to no queue, so a restricted outbox cannot change them.
    """
    if not is_row_id(row):  # it becomes part of a key
        return "its id is not 32 hexadecimal digits"
    if isinstance(operation, LocalScheduleChange):
        return f"{operation.title} needs the application"
    if (queues := app.outbox_queues) is None:
        return ""
    if isinstance(operation, SignalOrStart):
        return refusal(app, row, operation.new_job)
    if isinstance(operation, SignalJob | CancelJob) and not is_row_id(operation.job):
        queue = operation.job.rpartition(":")[0]
        is_allowed = best_match(queues, queue) is not None
        return "" if is_allowed else f"the queue {queue!r:.200} is not in outbox_queues"
    return (
        f"{operation.title} is not limited to a queue, and `strict` or `outbox_queues` restricts "
        "this outbox; make the call on the application, or use the outbox of an unrestricted one"
    )


def with_allowed_keys(app: App, new: NewJob) -> NewJob:
    """Return a job without shared keys that its function does not declare.

    A previous release may have declared them, so the job must run. But it must not claim the keys
    of another queue. It gets the order key that its function declares now, if there is one. Each
    other key moves into the job's own queue, where it still applies among the rows of that release.

    With explicit `outbox_queues`, no release could add such a row, so the job is unchanged.
    """
    new = replace(new, legacy_unique=None)
    if app._outbox_queues is not None:
        return new
    job = new.job
    own = f"{new.queue}:"
    try:
        undeclared = _strip_declared_keys(app, new)
    except CoordError as error:
        if not isinstance(error, BadArguments):  # a codec or its storage may recover
            return new
        undeclared = job
    except Exception:  # noqa: BLE001 - the function for a key does not take the old arguments
        undeclared = job

    def allowed_limit(limit: str) -> str:
        kind = next(filter(limit.startswith, BUILT_IN_LIMITS), "")
        if not kind or limit.startswith(kind + own) or limit not in undeclared.limits:
            return limit
        declared = _declared_order_limit(app, job) if kind == ORDER_LIMITS else ""
        return declared or name_of_text(kind + own + limit.removeprefix(kind))

    def allowed_name(name: str, is_undeclared: bool) -> str:
        return own + name if is_undeclared and not name.startswith(own) else name

    job = replace(
        job,
        unique=allowed_name(job.unique, bool(undeclared.unique)),
        group=allowed_name(job.group, bool(undeclared.group)),
        limits=tuple(map(allowed_limit, job.limits)),
    )
    return replace(new, job=job)


def _declared_order_limit(app: App, job: Job) -> str:
    """Return the limit of the order key that a job would get today; "" if it would get none."""
    if (options := app._declared_options(job.name)) is None:
        return ""
    try:
        limits = limit_names(job.name, with_order((), options.order), _read_arguments(app, job))
    except BadArguments:  # the key uses a new argument
        return ""
    return order_limit_in(limits)


def _read_arguments(app: App, job: Job) -> dict[str, object]:
    """Return the arguments of a job as its keys use them."""
    codecs = app.codecs
    args = own_args(job.args) if codecs is None else codecs.decode_args(job.name, job.args)
    return app._arguments_for_keys(job.name, args)


def _strip_declared_keys(app: App, new: NewJob) -> Job:
    """Return a job without the keys and the group that its function declares for its arguments."""
    job = new.job
    if (declared_options := app._declared_options(job.name)) is None:
        return job
    args = _read_arguments(app, job)
    job = replace(job, group="" if job.group == declared_options.group else job.group)
    errors: list[Exception] = []
    forms_tried = 0
    for form in _iter_argument_forms(app, job.name, args):
        forms_tried += 1
        try:
            keys = _compute_unique_keys(app, new, declared_options.unique, form)
            order_limits = limit_names(job.name, with_order((), declared_options.order), form)
        except Exception as error:  # noqa: BLE001 - raised below, unless another form suits the key
            errors.append(error)
            continue
        limits = tuple(limit for limit in job.limits if limit not in order_limits)
        job = replace(job, unique="" if job.unique in keys else job.unique, limits=limits)
        if not shared_name(new.queue, job):
            break
    if len(errors) == forms_tried:
        raise errors[0]
    return job


def _compute_unique_keys(
    app: App, new: NewJob, unique: Unique | None, args: dict[str, object]
) -> set[str]:
    """Return a call's unique key, and the one that 0.11.0 made if a default was passed."""
    if unique is None:
        return set()
    name = new.job.name
    function = app._jobs.get(name)
    key_args = without_defaults(unique, args, function.signature.defaults if function else {})
    return {unique_hash(name, new.queue, unique, form, app.codecs) for form in (key_args, args)}


def _iter_argument_forms(
    app: App, name: str, args: dict[str, object]
) -> Iterator[dict[str, object]]:
    """Yield the plain forms that stored arguments may have had when their keys were made.

    A tuple is stored as a list, but gives another key. Annotations tell where one is likely.
    """
    yield args
    function = app._jobs.get(name)
    # Candidates for each argument: as annotated; with tuples at all levels, at only the first, or
    # at only the second; and as stored.
    forms = [
        (
            to_plain(function.signature.typed(parameter, value)) if function else value,
            *(_convert_lists_to_tuples(value, depths) for depths in (-1, 0b01, 0b10)),
            value,
        )
        for parameter, value in args.items()
    ]
    distinct = ({repr(form): form for form in candidates}.values() for candidates in forms)
    # Try the same conversion for all arguments first, and then every combination.
    for values in islice(chain(zip(*forms, strict=True), product(*distinct)), FORMS_MAX):
        yield dict(zip(args, values, strict=True))


def _convert_lists_to_tuples(value: object, depths: int) -> object:
    """Turn lists into tuples; `depths` has a bit for each level of lists, the outermost lowest."""
    if isinstance(value, dict):
        return {key: _convert_lists_to_tuples(element, depths) for key, element in value.items()}
    if not isinstance(value, list):
        return value
    items = [_convert_lists_to_tuples(element, depths >> 1) for element in value]
    return tuple(items) if depths & 1 else items
