"""Predefined roles for jobs: the permissions of each kind of user in one space.

Each function takes the prefix of the space, and the queues if the role can be restricted to some.
`coord role add NAME --like ROLE` uses them, and `coord role renew` applies them again. So a new
prefix is added here, and to `older_permissions`; the code that uses it needs no fallback.

A job's id begins with its queue. So a role for some queues gets a prefix where keys begin with the
id, and a pattern in the indexes, where they end with it.
"""

from collections.abc import Iterable, Iterator, Sequence

from coord.auth.records import Permission
from coord.client.auth import permission
from coord.client.ops import prefix_end
from coord.errors import ErrorCode, error_from
from coord.workers.jobs.calls.order import FAN_OUT_KEYS
from coord.workers.jobs.fields.names import PIPELINE_GROUPS, check_name
from coord.workers.jobs.fleet.functions import last_functions_key
from coord.workers.jobs.keys import Places, unique_of
from coord.workers.jobs.lifecycle.durable import UNDO
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys
from coord.workers.jobs.lifecycle.standbys import standbys_prefix
from coord.workers.jobs.lifecycle.transitions import queue_limit
from coord.workers.jobs.operations.signals import ISOLATED_START
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.reconcile.kind import record_key
from coord.workers.schedules.keys import SchedulePlaces


def viewer(space: bytes, queues: Sequence[str] = ()) -> tuple[Permission, ...]:
    """May read everything and change nothing.

    With `queues`, the role can read only the jobs of those queues. It can also read the keys that
    contain no job data: workers, functions, limits, subscriptions, and the IDs in the indexes.
    """
    if not queues:
        return _grant_prefixes("read", [space])
    layout = Places(space)
    prefixes = [
        layout.workers,
        layout.features,
        layout.functions,
        last_functions_key(layout),
        layout.subscriptions,
    ]
    prefixes += [layout.quotas]
    prefixes += [
        layout.limits,
        layout.steward,
        layout.uniques,
        layout.former_holders,
        layout.forwards,
        layout.outbox,
    ]
    job_id_prefixes = (
        *_request_prefixes(layout),
        layout.log_pieces,
        layout.progress,
        layout.flows,
        layout.signals,
        layout.streams,
        layout.awaited,
        layout.histories,
        layout.starts,
    )
    for name in dict.fromkeys(queues):
        prefixes += [prefix + _job_id_prefix(name) for prefix in job_id_prefixes]
        prefixes += [layout.queue(name).prefix, _errors_prefix(layout, name)]
    return _grant_prefixes("read", prefixes)


def enqueuer(
    space: bytes, queues: Sequence[str] = (), *, isolated: bool = False
) -> tuple[Permission, ...]:
    """May enqueue and cancel jobs, start pipelines, and wait for results.

    With queues, only for jobs of those queues, and without pipelines. Without queues, the role also
    has the permissions to pause a queue, and to report which version of a build it serves.

    An isolated role can only use the unique keys, order keys and groups that belong to its queues.
    """
    if isolated and not queues:
        raise error_from(ErrorCode.INVALID_OPTION, "an isolated role needs queues")
    layout = Places(space)
    read_permissions = viewer(space, queues)
    if not queues:
        write_prefixes = [
            layout.due,
            layout.uniques,
            layout.groups,
            layout.cancels,
            layout.logs,
            layout.outbox,
        ]
        write_prefixes += [record_key(layout, "limit")]
        write_prefixes += [layout.queues, layout.limits, layout.pipelines]
        return (
            *read_permissions,
            *_grant_prefixes("write", write_prefixes),
            _grant_pattern(layout.builds, b"*/servers/*"),
        )
    # This pattern allows only sequenced puts, so the role can append but not change entries.
    write_permissions = [_grant_pattern(layout.activity, b"")]
    for name in queues:
        write_permissions += [
            *_enqueue_permissions(layout, name),
            *_key_and_group_permissions(layout, name, isolated=isolated),
        ]
    return (*read_permissions, *dict.fromkeys(write_permissions))


def signaller(space: bytes, queues: Sequence[str] = ()) -> tuple[Permission, ...]:
    """May send signals to durable functions, but may not read jobs.

    With `queues`, the role can signal only the jobs of those queues. It can read the receipts of
    idempotency keys. It can also read the workers and their functions, to find out whether a signal
    must be encrypted.
    """
    layout = Places(space)
    id_prefixes = [*map(_job_id_prefix, queues)] or [b""]
    read_prefixes = (
        layout.workers,
        layout.feature("signals"),
        layout.functions,
        last_functions_key(layout),
    )
    return (
        *(permission("write", layout.signals + prefix, prefix=True) for prefix in id_prefixes),
        *(permission("readwrite", layout.receipts + prefix, prefix=True) for prefix in id_prefixes),
        *_grant_prefixes("read", read_prefixes),
    )


def reviewer(space: bytes, queues: Sequence[str] = ()) -> tuple[Permission, ...]:
    """May read everything, and approve or reject the results of pipelines.

    An approval is stored as a signal to one pipeline, and a rejection in that pipeline's progress.
    """
    _reject_queues(queues)
    layout = Places(space)
    return (
        *viewer(space),
        _grant_pattern(layout.live_pipelines, b"*/signal/*"),
        _grant_pattern(layout.live_pipelines, b"*"),
        permission("write", PipelinePlaces(layout).receipts, prefix=True),
        _grant_pattern(layout.activity, b""),
    )


def operator(
    space: bytes, queues: Sequence[str] = (), schedules: Sequence[str] = ()
) -> tuple[Permission, ...]:
    """May edit schedules, gates, queues and limits, replay jobs, and give orders to workers.

    An order is stored under the lease of its worker, which requires the permission to write all
    keys of that lease.

    With schedules, it reads everything, and only creates, edits, pauses, runs, removes and
    backfills those, and stops their runs. A name that ends with "*" stands for all that begin like
    it.
    """
    _reject_queues(queues)
    if not schedules:
        return (permission("readwrite", space, prefix=True),)
    layout = Places(space)
    edit_permissions = (
        *_schedule_edit_permissions(layout, name) for name in dict.fromkeys(schedules)
    )
    return (*viewer(space), _grant_pattern(layout.activity, b""), *edit_permissions)


def worker(space: bytes, queues: Sequence[str] = ()) -> tuple[Permission, ...]:
    """May run jobs and be the steward, but not edit schedules."""
    _reject_queues(queues)
    schedules = SchedulePlaces(Places(space))
    excluded_prefixes = (
        schedules.specs,
        schedules.histories,
        record_key(Places(space), "schedule"),
    )
    ranges = _ranges_without(space, excluded_prefixes)
    return (*viewer(space), *(permission("write", low, range_end=high) for low, high in ranges))


def _reject_queues(queues: Sequence[str]) -> None:
    """Raise `Misuse` if queues are given for a role that cannot be restricted to them."""
    if queues:
        detail = "only the roles viewer, enqueuer and signaller can be restricted to queues"
        raise error_from(ErrorCode.INVALID_OPTION, detail)


def _enqueue_permissions(layout: Places, name: str) -> Iterator[Permission]:
    """Yield the permissions to write the jobs of one queue, and their entries in the indexes."""
    queue = layout.queue(name)
    id_prefix = _job_id_prefix(name)
    limit = queue_limit(name)
    prefixes = [queue.ready, queue.later, queue.parked, queue.done, queue.wanted, queue.left_jobs]
    prefixes += [PartitionKeys.of(layout, name).prefix]
    job_id_prefixes = (
        *_request_prefixes(layout),
        layout.log_pieces,
        layout.events,
        layout.waiting(limit),
        layout.admitted(limit),
    )
    yield from _grant_prefixes(
        "write",
        [
            *prefixes,
            _errors_prefix(layout, name),
            *(prefix + id_prefix for prefix in job_id_prefixes),
        ],
    )
    yield _grant_pattern(layout.outbox, b"*/" + id_prefix + b"*")
    yield _grant_pattern(layout.due, b"*/*/" + id_prefix + b"*")
    # Cancelling a job has a condition on this key.
    yield _grant_pattern(layout.groups, b"*/open/" + id_prefix + b"*", "read")


def _key_and_group_permissions(
    layout: Places, name: str, *, isolated: bool
) -> Iterator[Permission]:
    """Yield the permissions to give the jobs of one queue unique keys, order keys and groups."""
    id_prefix = _job_id_prefix(name)
    id_pattern = id_prefix + b"*"
    scope = id_prefix if isolated else b""
    # Each index, its entries, and the names that schedules, pipelines and durable functions use.
    indexes: tuple[tuple[bytes, bytes, list[str]], ...] = (
        (layout.uniques, b"*/" + id_pattern, [unique_of("")]),
        (layout.debounce_limits, b"*/*/" + id_pattern, []),
        (layout.order_limits, b"*/*/" + id_pattern, [FAN_OUT_KEYS]),
        (layout.order_limits, b"*/line/", [FAN_OUT_KEYS]),  # only sequenced puts
        (layout.groups, b"*/*/" + id_pattern, ["@", PIPELINE_GROUPS]),
    )
    for index, entry, reserved in indexes:
        excluded_prefixes = (
            [] if isolated else [index + reserved_name.encode() for reserved_name in reserved]
        )
        for low, high in _ranges_without(index + scope, excluded_prefixes):
            yield permission("write", low, range_end=high, pattern=index + entry)
    if isolated:  # otherwise the unique keys above include these
        yield _grant_pattern(standbys_prefix(layout) + scope, b"*/" + id_pattern)
    # No pattern here, because these keys are deleted as ranges.
    yield permission("write", layout.outbox_ahead + scope, prefix=True)
    kind = ISOLATED_START.encode() if isolated else b""
    yield _grant_pattern(layout.starts + id_prefix, b"*/" + id_prefix + kind + b"*")


def _schedule_edit_permissions(layout: Places, pattern: str) -> Iterator[Permission]:
    """Yield the permissions to edit one schedule, or for "NAME*" all that begin with NAME."""
    keys = SchedulePlaces(layout)
    name = pattern.removesuffix("*")
    is_prefix = pattern.endswith("*")
    if pattern != "*":
        check_name("schedule", name)
    declared = record_key(layout, "schedule", name)
    for key in (keys.spec(name), keys.state(name), keys.backfill(name), declared):
        yield permission("write", key, prefix=is_prefix)
    for folder in (keys.receipts, keys.all_misses, layout.acknowledgements + b"schedule/"):
        yield permission(
            "write", folder + name.encode() + (b"" if is_prefix else b"/"), prefix=True
        )
    scope = f"@{name}{'' if is_prefix else ':'}".encode()
    for folder in (keys.actions, keys.action_marks, keys.live_actions, keys.names_of_actions):
        yield permission("write", folder + scope, prefix=True)
    history = keys.histories + name.encode() if is_prefix else keys.history(name)
    yield _grant_pattern(history, b"*/" if is_prefix else b"")  # it appends edits, and changes none


def _request_prefixes(layout: Places) -> tuple[bytes, ...]:
    """Return the prefixes of requests to the worker of a job, each followed by its id."""
    return layout.cancels, layout.cancels + UNDO.encode(), layout.log_wishes


def _job_id_prefix(queue: str) -> bytes:
    return f"{check_name('queue', queue)}:".encode()


def _errors_prefix(layout: Places, queue: str) -> bytes:
    return layout.errors + f"{queue}/".encode()


def _grant_prefixes(access: str, prefixes: Iterable[bytes]) -> tuple[Permission, ...]:
    """Return a permission with `access` for each prefix."""
    return tuple(permission(access, prefix, prefix=True) for prefix in prefixes)


def _grant_pattern(prefix: bytes, rest: bytes, access: str = "write") -> Permission:
    """Return a permission for the keys under `prefix` that match the pattern `rest`."""
    return permission(access, prefix, prefix=True, pattern=prefix + rest)


def _ranges_without(
    prefix: bytes, excluded_prefixes: Iterable[bytes]
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the key ranges that cover `prefix` except for the excluded prefixes."""
    low = prefix
    for excluded in sorted(excluded_prefixes):
        yield low, excluded
        low = prefix_end(excluded)
    yield low, prefix_end(prefix)
