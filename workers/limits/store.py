"""LimitStore: sets limits, and reads them at one revision. The steward enforces them."""

import asyncio
import logging
from collections.abc import Iterable, Mapping, Sequence
from itertools import batched

from attrs import evolve, field, frozen

from coord.client import ops
from coord.client.reserve import using_reserve
from coord.errors import MaybeDone, Misuse, Unavailable
from coord.protocol.model import KeyValue
from coord.protocol.requests import Range, RangeReply, TxnOp, TxnReply
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.key_counts import count_by_folder
from coord.recipes.parts.paging import Pages, read_each, read_keys
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.activity import ActivityLog, recorded
from coord.workers.jobs.admission.direct_admission import SEE_TOKEN_LOG
from coord.workers.jobs.fields.limit_names import QUEUE, rule_names
from coord.workers.jobs.fields.names import BUILT_IN_LIMITS
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import JobId, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import read_admission
from coord.workers.jobs.operations.ids import resolved
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.limits.bucket import Bucket, decode_bucket, deduct_tokens
from coord.workers.limits.default_costs import DefaultCosts
from coord.workers.limits.fair_windows import FairWindows
from coord.workers.limits.kind import LimitKind
from coord.workers.limits.rate_buckets import bucket_of
from coord.workers.limits.rule import (
    NUMBER_MAX,
    Limit,
    StoredRule,
    check_rule_name,
    queue_of,
    rule_for,
    stored_rule,
    with_window,
)
from coord.workers.limits.token_log import bucket_in, units_after
from coord.workers.limits.usage import capacity, room_of
from coord.workers.reconcile.reconciler import collect

LIMITS_MAX = 160  # per read
ENTRIES_MAX = 10_000  # per read
QUEUES_MAX = 100  # queues whose first jobs are merged
_COUNTED = (b"admitted/", b"waiting/", b"pause/")
_IN_TOKEN_LOG = Bucket(0, 0)  # in a view, until its token log was read

log = logging.getLogger("coord.workers")


@frozen
class LimitView:
    """A limit with its current usage.

    Attributes:
        name: its name.
        rule: its rule; None if it has none and thus admits every job.
        rule_revision: the revision of the rule; 0 if it has none.
        bucket: what is left of its rate at the time of reading; None if it has no rate.
        admitted: number of jobs that it counts.
        waiting_count: number of jobs that wait for it.
        waiting: the entries of the first of these, in order.
        set_user: the user who set its rule; "" if unknown.
        pattern: the pattern that supplies its rule, such as "tenant.*"; "" if there is none.
        is_paused: whether a job has paused it.
        units: how much the admitted jobs cost together; None unless its rule has a cost.
    """

    name: str
    rule: Limit | None
    rule_revision: int
    bucket: Bucket | None
    admitted: int
    waiting_count: int
    waiting: tuple[tuple[JobId, KeyValue], ...] = ()
    set_user: str = ""
    pattern: str = ""
    is_paused: bool = False
    units: int | None = None
    _window: int = field(default=NUMBER_MAX, repr=False)  # see `_add_windows`

    @property
    def room(self) -> int | None:
        """How many more jobs, or cost units, the limit allows now; None if it is unlimited."""
        used = self.admitted if self.units is None else self.units
        rule = with_window(self.rule, self._window) if self.rule and self.rule.fair else self.rule
        return 0 if self.is_paused else room_of(rule, used, self.bucket)

    @property
    def admitted_text(self) -> str:
        """The number of admitted jobs and their cost, as text for display."""
        cost = f" ({self.units} {self.rule.cost})" if self.rule and self.rule.cost else ""
        return f"{self.admitted} admitted{cost}"

    @property
    def rule_text(self) -> str:
        """The rule, and the pattern that supplies it, as text for display."""
        text = f"{self.rule or 'no rule'}" + (f", from {self.pattern}" if self.pattern else "")
        return f"{text}, paused by a job" if self.is_paused else text


async def read_rules(
    client: JobClient, places: Places, limits: Sequence[str]
) -> dict[str, Limit | None]:
    """Return the rule that applies to each limit; it costs far less than `read_limits`."""
    names = list(dict.fromkeys(*rule_names(limit) for limit in limits))
    rule_kvs = zip(names, await read_keys(client, list(map(places.rule, names))), strict=True)
    rules = {name: stored_rule(name, kv) for name, kv in rule_kvs if kv}
    return {limit: rule_for(limit, rules).rule for limit in limits}


async def read_limits(
    client: JobClient, places: Places, windows: Mapping[str, int], now_unix_ms: int
) -> dict[str, LimitView]:
    """Return the current state of limits.

    Jobs of many queues can wait for one limit, and their keys are sorted by queue. The first jobs
    of each queue are therefore read, and merged by priority and time of arrival.

    Args:
        client: connection to the store.
        places: the keys of the space.
        windows: for each limit, how many waiting jobs to read per queue.
        now_unix_ms: the current time, for the buckets.
    """
    views: dict[str, LimitView] = {}
    names = list(windows)
    for start in range(0, len(names), LIMITS_MAX):
        batch = names[start : start + LIMITS_MAX]
        reads: list[TxnOp] = []
        for name in batch:
            reads += [
                ops.txn(
                    success=[ops.get(places.rule(rule_name)) for rule_name in rule_names(name)]
                ),
                ops.get(places.bucket(name)),
                ops.get(places.admitted(name), prefix=True, count_only=True),
                ops.get(
                    places.waiting(name),
                    prefix=True,
                    limit=windows[name],
                    count_only=not windows[name],
                ),
                ops.get(places.pauses(name), prefix=True, count_only=True),
            ]
        reply = await client.txn(success=reads)
        answers = dict(zip(batch, batched(reply.replies, 5, strict=True), strict=True))
        first_heads = {name: _as_range_reply(answers[name][3]) for name in batch}
        heads = await _add_later_queue_heads(client, places, first_heads, windows)
        for name, (rules, *ranges) in answers.items():
            rule = _decode_applicable_rule(name, rules)
            bucket, admitted, waiting, pauses = map(_as_range_reply, ranges)
            kvs = heads[name]
            entries = filter(None, (_parse_entry(places.waiting(name), kv) for kv in kvs))
            counts = admitted.count, waiting.count, pauses.count
            views[name] = _build_view(
                name=name,
                stored=rule,
                bucket=only(bucket),
                counts=counts,
                now_unix_ms=now_unix_ms,
                entries=entries,
            )
    return await _add_admitted_units(
        client, places, await _add_token_log_buckets(client, places, views, now_unix_ms)
    )


async def _add_token_log_buckets(
    client: JobClient, places: Places, views: dict[str, LimitView], now_unix_ms: int
) -> dict[str, LimitView]:
    """Fill in the buckets that producers have taken tokens from, by reading their token logs."""
    token_log_views = [view for view in views.values() if view.bucket is _IN_TOKEN_LOG]
    replies = await read_each(
        client, [ops.get(places.spent(view.name), prefix=True) for view in token_log_views]
    )
    for view, reply in zip(token_log_views, replies, strict=True):
        entries = list(reply.kvs)
        stored_bucket = None
        revision = 0
        if entries and entries[0].key == places.spent(view.name):
            balance = entries.pop(0)
            stored_bucket = bucket_in(balance.value)
            revision = balance.mod_revision
        stored = StoredRule(rule=view.rule, revision=view.rule_revision)
        bucket = bucket_of(stored, stored_bucket, revision, now_unix_ms)
        if bucket and view.rule:
            bucket = deduct_tokens(view.rule, bucket, units_after(entries, view.rule_revision))
        views[view.name] = evolve(view, bucket=bucket)
    return views


async def _add_admitted_units(
    client: JobClient, places: Places, views: dict[str, LimitView]
) -> dict[str, LimitView]:
    """Fill in `units` for the limits with a cost, by reading their admitted entries."""
    units = {name: 0 for name, view in views.items() if view.rule and view.rule.cost}
    in_use = [name for name in units if views[name].admitted]
    reads = [ops.get(places.admitted(name), prefix=True, limit=ENTRIES_MAX) for name in in_use]
    for name, reply in zip(in_use, await read_each(client, reads), strict=True):
        kvs = reply.kvs
        if reply.more:
            pages = Pages(client, places.admitted(name), limit=ENTRIES_MAX)
            kvs = tuple([*page.kvs async for page in pages])
        units[name] = sum(read_admission(kv.value)[1] for kv in kvs)
    return views | {name: evolve(views[name], units=total) for name, total in units.items()}


async def _add_windows(
    client: JobClient, places: Places, views: dict[str, LimitView]
) -> dict[str, LimitView]:
    """Fill in the windows of the fair limits, by reading the registry of workers."""
    fair_limits = [name for name, view in views.items() if view.rule and view.rule.fair]
    if not fair_limits:
        return views
    windows = FairWindows(fair_limits)
    entry_kvs, _ = await read_all(client, places.workers, prefix=True)
    for key, kv in entry_kvs.items():
        windows.set_worker(key, kv)
    return views | {
        name: evolve(views[name], window=size) for name, size in windows.sizes().items()
    }


async def limit_names(
    client: JobClient, places: Places, after: str = "", enough: int | None = None
) -> list[str]:
    """Return the names of all limits that have a rule or jobs, in order.

    Those of debounce and order keys are left out: there may be one for each job. For a page, pass
    the last name of the previous one as `after`; the result may have more than `enough` names.
    """
    first_key = ops.prefix_end(places.limit(after)) if after else b""
    folders = await _count_by_limit_folder(client, places, 1, first_key, enough)
    return list(dict.fromkeys(name_of(places, folder) for folder in folders))


async def count_limits(client: JobClient, places: Places, now_unix_ms: int) -> list[LimitView]:
    """Return all limits with their counts, but without the entries of waiting jobs."""
    counts = await _count_by_limit_folder(client, places, 2)
    names = dict.fromkeys(name_of(places, folder) for folder in counts)
    keys = [*(places.rule(name), places.bucket(name)) for name in names]
    replies = await read_each(client, [ops.get(key) for key in keys if key in counts])
    stored = {kv.key: kv for reply in replies for kv in reply.kvs}
    rules = {name: stored_rule(name, kv) for name in names if (kv := stored.get(places.rule(name)))}
    views = {
        name: _build_view(
            name,
            rule_for(name, rules),
            stored.get(places.bucket(name)),
            [counts.get(places.limit(name) + part, 0) for part in _COUNTED],
            now_unix_ms,
        )
        for name in names
    }
    views = await _add_token_log_buckets(client, places, views, now_unix_ms)
    views = await _add_windows(client, places, views)
    return list((await _add_admitted_units(client, places, views)).values())


async def _count_by_limit_folder(
    client: JobClient, places: Places, depth: int, first_key: bytes = b"", enough: int | None = None
) -> dict[bytes, int]:
    """Count the keys under limit/ by folder, skipping order keys and debounce keys."""
    skipped_prefixes = sorted(places.limits + name.encode() for name in BUILT_IN_LIMITS)
    counts: dict[bytes, int] = {}
    for start, end in zip(
        (b"", *map(ops.prefix_end, skipped_prefixes)), (*skipped_prefixes, b""), strict=True
    ):
        missing = None if enough is None else enough - len(counts)
        counts |= await count_by_folder(
            client, places.limits, depth, start=max(start, first_key), end=end, enough=missing
        )
    return counts


def name_of(places: Places, key: bytes) -> str:
    """Return the name of the limit a key belongs to."""
    return key[len(places.limits) :].partition(b"/")[0].decode(errors="replace")


async def _add_later_queue_heads(
    client: JobClient, places: Places, first: Mapping[str, RangeReply], windows: Mapping[str, int]
) -> dict[str, list[KeyValue]]:
    """Return each limit's first waiting entries of every queue, given the first read of them.

    Each round trip advances all limits to their next queue.
    """
    entries = {name: list(reply.kvs) for name, reply in first.items()}

    def build_next_read(name: str) -> Range:
        prefix = places.waiting(name)
        queue = entries[name][-1].key.removeprefix(prefix).partition(b":")[0]
        start = ops.prefix_end(prefix + queue + b":")
        return ops.get(start, range_end=ops.prefix_end(prefix), limit=windows[name])

    unfinished = [name for name in first if entries[name] and first[name].more]
    unfinished = [name for name in unfinished if queue_of(name) is None]
    for _ in range(QUEUES_MAX):
        if not unfinished:
            break
        replies = await read_each(client, list(map(build_next_read, unfinished)))
        for name, reply in zip(unfinished, replies, strict=True):
            entries[name] += reply.kvs
        unfinished = [name for name, reply in zip(unfinished, replies, strict=True) if reply.more]
    return entries


def _decode_applicable_rule(limit: str, answer: object) -> StoredRule:
    """Return the rule that applies to a limit, from the reply to reading its `rule_names`."""
    assert isinstance(answer, TxnReply), answer
    rule_kvs = zip(rule_names(limit), map(only, answer.replies), strict=True)
    return rule_for(limit, {name: stored_rule(name, kv) for name, kv in rule_kvs if kv})


def _build_view(
    name: str,
    stored: StoredRule,
    bucket: KeyValue | None,
    counts: Sequence[int],
    now_unix_ms: int,
    entries: Iterable[tuple[JobId, KeyValue]] = (),
) -> LimitView:
    """Build a limit's view; `counts` has its admitted jobs, waiting jobs and pauses."""
    bucket_and_revision = (
        (decode_bucket(bucket.value), bucket.mod_revision) if bucket else (None, 0)
    )
    is_in_token_log = bucket is not None and bucket.value == SEE_TOKEN_LOG
    admitted, waiting, pauses = counts
    return LimitView(
        name=name,
        rule=stored.rule,
        rule_revision=stored.revision,
        bucket=_IN_TOKEN_LOG
        if is_in_token_log
        else bucket_of(stored, *bucket_and_revision, now_unix_ms),
        admitted=admitted,
        waiting_count=waiting,
        waiting=tuple(sorted(entries, key=lambda entry: (entry[0].item, entry[0].queue))),
        set_user=stored.user,
        pattern="" if stored.name == name else stored.name,
        is_paused=pauses > 0,
    )


def _parse_entry(prefix: bytes, kv: KeyValue) -> tuple[JobId, KeyValue] | None:
    """Return a waiting entry together with its job's id; None if the entry is invalid."""
    try:
        return JobId.parse(kv.key.removeprefix(prefix).decode()), kv
    except Misuse, UnicodeDecodeError:
        return None


def _as_range_reply(answer: object) -> RangeReply:
    assert isinstance(answer, RangeReply), answer
    return answer


@frozen
class LimitStatus:
    """One limit of a parked job.

    Attributes:
        limit: its current state.
        ahead: number of jobs of the same queue that wait for it and are older or more urgent.
            Those with other limits take turns with this one, so it may start before them.
        cost: how many units of the limit the job takes; 1 unless its rule has a cost.
    """

    limit: LimitView
    ahead: int
    cost: int = 1

    @property
    def is_full(self) -> bool:
        """Whether this limit has no room for the job now."""
        room = self.limit.room
        rule = self.limit.rule
        return room is not None and room < (min(self.cost, capacity(rule)) if rule else 1)

    @property
    def counts_text(self) -> str:
        """The admitted jobs of the limit in words, and what the job costs."""
        cost_text = "" if self.limit.units is None else f", this job costs {self.cost}"
        return self.limit.admitted_text + cost_text


class LimitStore:
    """The limits of one space, accessed through one client."""

    def __init__(
        self, client: JobClient | JobSpace, places: Places | None = None, timer: Timer | None = None
    ) -> None:
        self._job_space = job_space = JobSpace.of(client, places, timer)
        self._client = job_space.client
        self._places = job_space.places
        self._timer = job_space.timer
        self._kind = LimitKind(self._client, self._places)
        self.activity: ActivityLog = job_space.activity

    @recorded("limit")
    async def set(self, name: str, rule: Limit) -> None:
        """Set the rule of a limit. It takes effect immediately.

        A limit named "queue.Q" applies to the whole queue Q. Jobs that are already ready must wait
        for the limit. Jobs that are already running are not counted, and a warning is logged.

        If you lower a limit, running jobs continue, so the new number is reached only as they end.
        A new rate starts with a full burst. Setting the same rule again changes nothing.

        Args:
            name: the name of the limit, with or without escapes, or a pattern such as "tenant.*". A
                pattern applies separately to each matching limit that has no rule of its own.
            rule: the rule.

        Raises:
            Misuse: the name or the rule is invalid.
        """
        definition = self._kind.definition(name, rule)
        if not collect(definition):
            name = definition.name
            value = await self._kind.stored(rule)
            is_same = ops.value(self._places.rule(name), "==", value)
            with using_reserve():
                reply = await self._client.txn([is_same], failure=self._kind.steps(name, value))
            if not reply.succeeded and name.startswith(QUEUE):
                with if_permitted():
                    await self._warn_of_uncounted(name)

    async def _warn_of_uncounted(self, name: str) -> None:
        """Log a warning if a queue has running jobs that its newly created limit does not count."""
        held_prefix = self._places.queues + f"{name.removeprefix(QUEUE)}/held/".encode()
        rule_read = ops.get(self._places.rule(name))
        try:
            reply = await self._client.txn(
                [], [rule_read, ops.get(held_prefix, prefix=True, count_only=True)]
            )
        except (Unavailable, MaybeDone) as error:  # raising would imply that `set` failed
            log.warning("limit %s is set, but its running jobs could not be read: %s", name, error)
            return
        rule_reply, running = reply.replies
        assert isinstance(rule_reply, RangeReply)
        assert isinstance(running, RangeReply)
        if running.count and rule_reply.kvs and rule_reply.kvs[0].version == 1:
            log.warning(
                "limit %s does not count the jobs that are already running (%d), even if they"
                " restart after a worker is lost; to enforce the limit strictly, pause the queue"
                " until those jobs have finished",
                *(name, running.count),
            )

    @recorded("limit")
    async def remove(self, name: str) -> bool:
        """Remove the rule of a limit; its waiting jobs are admitted if their other limits allow it.

        If the name matches a pattern, the pattern's rule now applies. This also ends any pause that
        a job requested, even if the limit has no rule of its own.

        Returns:
            Whether it had a rule of its own.
        """
        name = check_rule_name(name)
        rule_key = self._places.rule(name)
        removal_ops = self._kind.steps(name, None)
        unpause_ops = [ops.delete(self._places.pauses(name), prefix=True)]
        return (
            await self._client.txn([ops.exists(rule_key)], removal_ops + unpause_ops, unpause_ops)
        ).succeeded

    async def list(self) -> Sequence[LimitView]:
        """Return all limits that have a rule or jobs, by name."""
        return await self._list_page(search="", after="", size=None)

    async def _list_page(self, search: str, after: str, size: int | None) -> Sequence[LimitView]:
        """Do `list` for at most `size` limits that follow `after`, and contain `search`."""
        text = search.strip().casefold()
        names = await limit_names(self._client, self._places, after, None if text else size)
        names = [name for name in names if text in name.casefold()]
        return tuple((await self._read_views(names[:size])).values())

    async def show(self, name: str) -> LimitView:
        """Return one limit, which may have no rule."""
        name = check_rule_name(name)
        return (await self._read_views([name]))[name]

    async def explain(self, job_id: JobId | str) -> Sequence[LimitStatus]:
        """Return each limit that a parked job is under, with the jobs ahead of it.

        Returns:
            () if the job is not parked.

        Raises:
            UnknownJob: the ID is malformed, or belongs to an outbox row that has no job.
        """
        job_id = await resolved(self._job_space, job_id)
        key = self._places.queue(job_id.queue).parked + job_id.item.encode()
        kv = only(await self._client.get(key))
        job = decode_job(kv.value) if kv else None
        if job is None:
            return ()
        views = await self._read_views(job.limits)
        if any(view.rule and view.rule.cost_of(job) is None for view in views.values()):
            defaults = DefaultCosts(self._client, self._places)
            await defaults.refresh()
            job = defaults.add_to(job)
        ahead = await asyncio.gather(*(self._count_ahead(limit, job_id) for limit in job.limits))
        return tuple(
            LimitStatus(view, count, (view.rule.cost_of(job) if view.rule else 1) or 1)
            for view, count in zip(map(views.__getitem__, job.limits), ahead, strict=True)
        )

    async def _read_views(self, names: Sequence[str]) -> dict[str, LimitView]:
        """Read the current state of these limits, with the first waiting job of each queue."""
        now_unix_ms = self._timer.now_unix_ms()
        views = await read_limits(self._client, self._places, dict.fromkeys(names, 1), now_unix_ms)
        return await _add_windows(self._client, self._places, views)

    async def _count_ahead(self, limit: str, job_id: JobId) -> int:
        """Count the jobs of the same queue that wait for a limit ahead of a job."""
        queue_prefix = self._places.waiting(limit) + f"{job_id.queue}:".encode()
        own_key = self._places.waiting(limit) + str(job_id).encode()
        reply: RangeReply = await self._client.get(queue_prefix, range_end=own_key, count_only=True)
        return reply.count
