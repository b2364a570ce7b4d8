"""Counts and lists dead and retrying jobs by their kind of error; see `error_kinds`.

Counting takes a few requests, however many jobs and kinds there are.

The console and `coord errors` show the message of the job that failed last, without recognisable
secrets and encrypted text. In JSON, this is `message`, and `text` has `#` for the parts that
may differ. A user who may not read that job sees `text` instead. Alerts contain neither.

Users without write permission for `group/` do not update the index. The console and `coord errors`
detect an outdated index, and repair it if their user has write permission.
"""

from collections import Counter
from collections.abc import AsyncIterator, Iterable, Sequence
from functools import partial
from itertools import pairwise

import msgspec
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import SortOrder, TxnOp
from coord.recipes.mirror import read_all
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.key_counts import count_by_folder
from coord.recipes.parts.paging import read_each, read_keys
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.fields.secret_patterns import hide_secrets, hide_url_secrets
from coord.workers.jobs.fields.tracebacks import short_headline
from coord.workers.jobs.job import JobId, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.error_kinds import (
    STOPPED_TEXT,
    TEXT_CHARS_MAX,
    ErrorKind,
    build_index_error_op,
    is_retrying,
    kind_of,
    last_failure,
)
from coord.workers.jobs.queries.listing import every_job
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State

KINDS_MAX = 200  # only the largest groups are returned
KINDS_OF_QUEUE = 5  # but at least this many for each queue
DEAD_KINDS_MAX = 2_000  # of one queue, whose functions are looked up
_STATES = (State.DEAD, State.LATER)
_STEPS_MAX = 256  # in one transaction


class ErrorGroup(msgspec.Struct, frozen=True):
    """The jobs of one queue that have one kind of error.

    Attributes:
        id: the queue, a colon, and a hash of the kind.
        queue, name: the queue and the job function.
        text: the line of the error, with "#" in place of what varies.
        dead, retrying: the number of dead jobs, and of those that wait for their next attempt.
        first_unix_ms, last_unix_ms: the earliest and the latest of their last failures.
        sample: the id of the job that failed last.
        origin: the file, function and statement that raised the error; "" if unknown.
        suspended: the number of durable jobs that wait for a fix; such a group has no others.
        message: the error line of the sample job, or `text` if that job cannot be read. Values that
            look secret are hidden. It may contain other user data, so it is "" until
            `with_messages` fills it in.
    """

    id: str
    queue: str
    name: str
    text: str
    dead: int
    retrying: int
    first_unix_ms: int
    last_unix_ms: int
    sample: str
    origin: str = ""
    suspended: int = 0
    message: str = ""

    @property
    def is_stopped(self) -> bool:
        """Whether these are the dead jobs that a cancellation by tag has excluded from retries."""
        return self.text == STOPPED_TEXT


def group_json(group: ErrorGroup) -> dict[str, object]:
    """Return a group for JSON output, without URL secrets in its source line."""
    return msgspec.structs.asdict(group) | {"origin": hide_url_secrets(group.origin)}


async def error_groups(job_space: JobSpace, queue: str = "") -> list[ErrorGroup]:
    """Return the largest groups of one queue or of all, the largest first; all are counted.

    The groups of cancelled tags come last, because nobody needs to act on them.
    """
    counts = await _count_groups(job_space, queue)
    groups_per_queue = Counter[str]()
    chosen_ids = list[str]()
    for group_id in sorted(
        counts, key=lambda group_id: (-counts[group_id][0], -counts[group_id][1], group_id)
    ):
        group_queue = group_id.partition(":")[0]
        groups_per_queue[group_queue] += 1
        if len(chosen_ids) < KINDS_MAX or groups_per_queue[group_queue] <= KINDS_OF_QUEUE:
            chosen_ids.append(group_id)
    reads = [
        (
            group_id,
            ops.get(
                _state_prefix(job_space, group_id, state), prefix=True, limit=1, sort_order=order
            ),
        )
        for group_id in chosen_ids
        for state, count in zip(_STATES, counts[group_id], strict=True)
        for order in (SortOrder.NONE, SortOrder.DESCEND)[:count]
    ]
    # These reads fetch the oldest and the newest index entry of each group and state.
    edge_entries: dict[str, list[KeyValue]] = {group_id: [] for group_id in chosen_ids}
    replies = await read_each(job_space.client, [read for _, read in reads])
    for (group_id, _), reply in zip(reads, replies, strict=True):
        edge_entries[group_id] += reply.kvs
    groups = (
        _build_group(group_id, counts[group_id], edge_entries[group_id])
        for group_id in chosen_ids
        if edge_entries[group_id]
    )
    return sorted(groups, key=_largest_first)


async def count_retrying(job_space: JobSpace) -> Counter[str] | None:
    """Count the jobs that wait for their next attempt, by queue; None if the user may not."""
    with if_permitted():
        counts = Counter[str]()
        for group_id, (_, retrying) in (await _count_groups(job_space, "")).items():
            counts[group_id.partition(":")[0]] += retrying
        return counts
    return None


async def _count_groups(job_space: JobSpace, queue: str) -> dict[str, list[int]]:
    """Return the numbers of dead and of retrying jobs, by the id of their group."""
    index_prefix = job_space.places.errors
    states = [state.value for state in _STATES]
    prefix = index_prefix + (f"{check_name('queue', queue)}/".encode() if queue else b"")
    counts: dict[str, list[int]] = {}
    for folder, count in (
        await count_by_folder(job_space.client, prefix, 2 if queue else 3)
    ).items():
        group_queue, kind, state, _ = folder.removeprefix(index_prefix).decode().split("/")
        counts.setdefault(f"{group_queue}:{kind}", [0, 0])[states.index(state)] = count
    return counts


def _build_group(
    group_id: str, counts: Sequence[int], edge_entries: Sequence[KeyValue]
) -> ErrorGroup:
    """Build a group from its dead and retrying counts, and its oldest and newest entries."""
    queue = group_id.partition(":")[0]
    first = min(edge_entries, key=_parse_failure_unix_ms)
    last = max(edge_entries[::-1], key=_parse_failure_unix_ms)
    kind = _decode_kind(first)
    return ErrorGroup(
        id=group_id,
        queue=queue,
        name=kind.name,
        text=kind.text,
        dead=counts[0],
        retrying=counts[1],
        first_unix_ms=_parse_failure_unix_ms(first),
        last_unix_ms=_parse_failure_unix_ms(last),
        sample=str(_parse_job_id(queue, last.key)),
        origin=kind.origin,
    )


async def counts_between(
    job_space: JobSpace, group_id: str, times_unix_ms: Sequence[int]
) -> list[int]:
    """Count a group's jobs that last failed in each interval between consecutive times."""
    reads = [
        ops.get(place + b"%016x" % start, range_end=place + b"%016x" % end, count_only=True)
        for start, end in pairwise(times_unix_ms)
        for place in (_state_prefix(job_space, group_id, state) for state in _STATES)
    ]
    counts = [answer.count for answer in range_replies(await job_space.client.txn(success=reads))]
    return [dead + later for dead, later in zip(counts[::2], counts[1::2], strict=True)]


async def jobs_of(
    job_space: JobSpace,
    group_id: str,
    limit: int,
    after: str = "",
    until_unix_ms: int = 0,
    *,
    state: State = State.DEAD,
    revision: int = 0,
) -> tuple[list[JobId], str]:
    """Return a page of a group's DEAD or LATER job ids, oldest first, and the next cursor.

    Pass the cursor as `after`; it is "" on the last page. With `until_unix_ms`, jobs that failed
    later are skipped, such as those just retried. With `revision`, the group is read as it was
    at that revision.
    """
    place = _state_prefix(job_space, group_id, state)
    end = place + b"%016x" % (until_unix_ms + 1) if until_unix_ms else ops.prefix_end(place)
    start = place + after.encode() + b"\0"
    reply = await job_space.client.get(start, range_end=end, limit=limit, revision=revision)
    ids = [_parse_job_id(group_id.partition(":")[0], kv.key) for kv in reply.kvs]
    return ids, reply.kvs[-1].key.removeprefix(place).decode() if reply.more else ""


async def find_longest_retrying(job_space: JobSpace, groups: Sequence[ErrorGroup]) -> list[JobId]:
    """Return, for each group with retrying jobs, the job that has waited longest."""
    reads = [
        ops.get(_state_prefix(job_space, group.id, State.LATER), prefix=True, limit=1)
        for group in groups
    ]
    replies = zip(groups, await read_each(job_space.client, reads), strict=True)
    return [_parse_job_id(group.queue, kv.key) for group, reply in replies for kv in reply.kvs]


async def find_last_dead(
    job_space: JobSpace, groups: Sequence[ErrorGroup]
) -> tuple[int, JobId] | None:
    """Return the failure time in Unix ms and the ID of the groups' latest dead job, if any.

    A group's own `last_unix_ms` and `sample` may belong to a job that is still retrying.
    """
    prefixes = [_state_prefix(job_space, group.id, State.DEAD) for group in groups]
    reads = [
        ops.get(prefix, prefix=True, limit=1, sort_order=SortOrder.DESCEND) for prefix in prefixes
    ]
    failures = [
        (_parse_failure_unix_ms(kv), _parse_job_id(group.queue, kv.key))
        for group, reply in zip(groups, await read_each(job_space.client, reads), strict=True)
        for kv in reply.kvs
    ]
    return max(failures, default=None)


async def read_dead_groups(job_space: JobSpace, queue: str) -> list[ErrorGroup]:
    """Return a queue's largest groups of dead jobs, each described by its latest dead job alone."""
    counts = await _count_groups(job_space, queue)
    dead_counts = Counter({group_id: dead for group_id, (dead, _) in counts.items() if dead})
    largest = dead_counts.most_common(DEAD_KINDS_MAX)
    prefixes = [_state_prefix(job_space, group_id, State.DEAD) for group_id, _ in largest]
    reads = [
        ops.get(prefix, prefix=True, limit=1, sort_order=SortOrder.DESCEND) for prefix in prefixes
    ]
    replies = await read_each(job_space.client, reads)
    return [
        _build_group(group_id, (count, 0), reply.kvs)
        for (group_id, count), reply in zip(largest, replies, strict=True)
        if reply.kvs
    ]


async def checked_groups(job_space: JobSpace, queues: Iterable[str]) -> list[ErrorGroup]:
    """Return the groups of some queues, after repairing an index that does not fit their jobs.

    Older versions write no entries, or tell kinds apart in another way. A repair reads all dead and
    delayed jobs of the queue; it is left out if the user may not write. A group of one job
    has that job's own line as its text.
    """
    all_groups: list[ErrorGroup] = []
    places = [
        (queue, place)
        for queue in map(partial(check_name, "queue"), queues)
        for place in (
            job_space.places.queue(queue).dead,
            job_space.places.errors + f"{queue}/".encode(),
        )
    ]
    reads = [ops.get(place, prefix=True, count_only=True) for _, place in places]
    count_replies = zip(places, await read_each(job_space.client, reads), strict=True)
    for queue in dict.fromkeys(queue for (queue, _), reply in count_replies if reply.count):
        groups = await error_groups(job_space, queue)
        if not await _is_index_consistent(job_space, queue, groups):
            with if_permitted():
                await _repair_index(job_space, queue)
            groups = await error_groups(job_space, queue)
        all_groups += groups
    return await with_whole_lines(job_space, sorted(all_groups, key=_largest_first))


async def with_whole_lines(job_space: JobSpace, groups: Sequence[ErrorGroup]) -> list[ErrorGroup]:
    """Replace the masked text of each single-job group with that job's real error line."""
    single_job_groups = [group for group in groups if group.dead + group.retrying == 1]
    lines = await _read_lines(job_space, single_job_groups)
    return [replace(group, text=lines.get(group.id, group.text)) for group in groups]


async def with_messages(job_space: JobSpace, groups: Sequence[ErrorGroup]) -> list[ErrorGroup]:
    """Return the groups with their `message`. At most `KINDS_MAX` sample jobs are read."""
    lines = await _read_lines(job_space, groups)
    return [
        replace(group, message=hide_secrets(lines.get(group.id, group.text))) for group in groups
    ]


async def _read_lines(job_space: JobSpace, groups: Sequence[ErrorGroup]) -> dict[str, str]:
    """Return the real error lines of the groups whose text is masked, by group ID."""
    masked_groups = [group for group in groups if "#" in group.text][:KINDS_MAX]
    lines = await with_each(masked_groups, partial(_read_line, job_space))
    return {group.id: line for group, line in zip(masked_groups, lines, strict=True)}


async def _read_line(job_space: JobSpace, group: ErrorGroup) -> str:
    """Return the error line of a group's sample job, without URL secrets and encrypted values."""
    queue_keys = job_space.places.queue(group.queue)
    item = JobId.parse(group.sample).item.encode()
    with if_permitted():
        for kv in await read_keys(
            job_space.client, [queue_keys.dead + item, queue_keys.later + item]
        ):
            # The job may have failed with another error since the index was read.
            if kv and (job := decode_job(kv.value)) and kind_of(job).text == group.text:
                return short_headline(last_failure(job).cause, TEXT_CHARS_MAX)
    return group.text


async def _is_index_consistent(
    job_space: JobSpace, queue: str, groups: Sequence[ErrorGroup]
) -> bool:
    """Tell whether a queue's error index appears to match its jobs.

    This checks each group's hash and its oldest retrying job, and the number of dead jobs.
    """
    if any(
        group.id != f"{queue}:{ErrorKind(group.name, group.text, group.origin).hash}"
        for group in groups
    ):
        return False  # written by 0.3.0, whose hashes cover no origin
    queue_keys = job_space.places.queue(queue)
    if len(groups) == KINDS_MAX:  # too many for one transaction
        indexed_count = sum(dead for dead, _ in (await _count_groups(job_space, queue)).values())
        return (
            indexed_count
            == (await job_space.client.get(queue_keys.dead, prefix=True, count_only=True)).count
        )
    places = [
        queue_keys.dead,
        *(_state_prefix(job_space, group.id, State.DEAD) for group in groups),
    ]
    reads = [ops.get(place, prefix=True, count_only=True) for place in places]
    reads += [
        ops.get(_state_prefix(job_space, group.id, State.LATER), prefix=True, limit=1)
        for group in groups
    ]
    reply = await job_space.client.txn(success=reads)
    dead, *answers = range_replies(reply)
    if dead.count != sum(answer.count for answer in answers[: len(groups)]):
        return False
    oldest_job_keys = [
        queue_keys.later + _parse_job_id(queue, kv.key).item.encode()
        for answer in answers
        for kv in answer.kvs
    ]
    reads = [ops.get(key, count_only=True, revision=reply.revision) for key in oldest_job_keys]
    return not reads or all(
        job_reply.count for job_reply in range_replies(await job_space.client.txn(success=reads))
    )


async def _repair_index(job_space: JobSpace, queue: str) -> None:
    """Make a queue's error index match its dead and retrying jobs."""
    fixes: list[TxnOp] = []
    async for fix in _iter_index_fixes(job_space, queue):
        fixes.append(fix)
        if len(fixes) == _STEPS_MAX:
            await job_space.client.txn(success=fixes)
            fixes = []
    if fixes:
        await job_space.client.txn(success=fixes)


async def _iter_index_fixes(job_space: JobSpace, queue: str) -> AsyncIterator[TxnOp]:
    """Yield operations that add missing index entries and delete stale ones.

    Each has a condition, so that it does nothing if a worker has changed the job or written the
    entry since the read.
    """
    index_prefix = job_space.places.errors + f"{queue}/".encode()
    stale_entries, revision = await read_all(job_space.client, index_prefix, prefix=True)
    for state in _STATES:
        async for status in every_job(job_space, queue, state):
            if status.job is not None and (state is State.DEAD or is_retrying(status.job)):
                put = build_index_error_op(job_space.places, status.id, status.job, state)
                if stale_entries.pop(put.key, None) is None:
                    yield ops.txn(
                        [ops.modified(status.kv.key, "==", status.kv.mod_revision)], [put]
                    )
    for key in stale_entries:
        yield ops.txn([ops.modified(key, "<", revision + 1)], [ops.delete(key)])


def _largest_first(group: ErrorGroup) -> tuple[bool, int, int, str]:
    return group.is_stopped, -group.dead, -group.retrying, group.id


def _group_prefix(job_space: JobSpace, group_id: str) -> bytes:
    queue, _, kind = group_id.partition(":")
    return job_space.places.errors_of(check_name("queue", queue), check_name("kind of error", kind))


def _state_prefix(job_space: JobSpace, group_id: str, state: State) -> bytes:
    return _group_prefix(job_space, group_id) + state.value.encode() + b"/"


def _parse_failure_unix_ms(kv: KeyValue) -> int:
    return int(kv.key.split(b"/")[-2], 16)


def _parse_job_id(queue: str, key: bytes) -> JobId:
    return JobId(queue, key.rpartition(b"/")[2].decode())


def _decode_kind(kv: KeyValue) -> ErrorKind:
    try:
        return msgspec.json.decode(kv.value, type=ErrorKind)
    except UNREADABLE:
        return ErrorKind("", "(unreadable)")
