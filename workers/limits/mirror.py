"""The steward's copy of the keys under ``limit/``: read once, then kept up to date by a watch.

Rules, counts and the first waiting jobs of every limit and queue are read before anything is
admitted. The rest of long lines is read between admissions, so that a new steward starts at once.
Until then, the lane of a job may lack some of its limits.

The steward keeps the ID of every parked job in memory. A rate limit adds up to two writes per job.
"""

from collections import deque
from collections.abc import Sequence
from functools import lru_cache, partial

from coord.client import ops
from coord.protocol.model import Event, EventKind, KeyValue
from coord.workers.jobs.admission.direct_admission import SEE_TOKEN_LOG
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import read_admission
from coord.workers.limits.backlog import Backlog
from coord.workers.limits.bucket import decode_bucket
from coord.workers.limits.rule import is_pattern
from coord.workers.limits.rule_table import REMEMBERED_MAX
from coord.workers.limits.terms import terms_of
from coord.workers.limits.tickets import ENTRY, Ticket, is_ticket, queue_in, ticket_of
from coord.workers.limits.token_log import BALANCE, bucket_in, refund_in
from coord.workers.limits.usage import Usage


class LimitMirror:
    """The steward's in-memory copy of the rules, buckets and jobs of all limits.

    Attributes:
        backlog: the waiting jobs.
        lanes: the waiting jobs that could start.
        usage: rules, admitted jobs and buckets.
        terms: returns the `AdmissionRequirements` for the limits of a job.
        revision: all changes up to this revision are known.
        metered: the limits whose bucket or token log may be out of date, each with whether a
            producer has taken tokens; cleared by the reader.
        without_token_log: the limits whose bucket has no balance in a token log, with its revision.
    """

    def __init__(self, client: JobClient, places: Places, revision: int) -> None:
        """Prepare; `see` must get all events after `revision`, once `read_heads` has returned."""
        self.backlog = Backlog()
        self.lanes = self.backlog.lanes
        self.metered: dict[str, bool] = {}
        self.without_token_log: dict[str, int] = {}
        self.usage = Usage()
        self.terms = lru_cache(REMEMBERED_MAX)(partial(terms_of, places, self.usage))
        self.revision = self._first_revision = revision
        self._in_token_log: set[str] = set()
        """The limits whose bucket key said SEE_TOKEN_LOG. Other buckets include their log."""
        self._client = client
        self._prefix = places.limits
        self._tails: deque[tuple[bytes, bytes]] = deque()
        """The key ranges of waiting jobs that `read_heads` has skipped, for `read_more`."""

    @property
    def is_complete(self) -> bool:
        """Whether all waiting jobs have been read."""
        return not self._tails

    async def read_heads(self, page_keys: int) -> list[str]:
        """Read all but the tails of long lines; return the limits with a rule or a bucket."""
        start = self._prefix
        end = ops.prefix_end(self._prefix)
        limit_names: list[str] = []
        while True:
            page = await self._client.get(start, range_end=end, limit=page_keys)
            limit_names += self._take(page.kvs)
            if not page.more:
                return limit_names
            last = page.kvs[-1].key
            start = ops.key_after(last)
            line = last.rpartition(b":")[0] + b":"
            if self._split_key(line)[1] == b"waiting":
                self._tails.append((start, ops.prefix_end(line)))
                start = ops.prefix_end(line)

    async def read_more(self, page_keys: int) -> None:
        """Read one more page; long lines take turns. No job may be admitted meanwhile."""
        start, end = self._tails.popleft()
        page = await self._client.get(start, range_end=end, limit=page_keys)
        self._take(page.kvs)
        if page.more:
            self._tails.append((ops.key_after(page.kvs[-1].key), end))

    def see(self, events: Sequence[Event]) -> list[str]:
        """Apply the events of whole revisions; return the names whose rule or pause changed."""
        arrivals: dict[Ticket, list[str]] = {}
        limits_to_wake: dict[str, None] = {}
        filled_limits: dict[str, None] = {}
        changed_rules: list[str] = []
        put = EventKind.PUT  # the members of an enum are slow to look up
        start = len(self._prefix)
        for event in events:
            is_put = event.kind is put
            if entry := ENTRY.fullmatch(event.kv.key, start):  # the common case: four per job
                limit, is_admitted, queue, item = entry.groups()
                ticket = item + queue
                if is_admitted:
                    name = limit.decode(errors="replace")
                    self._update_admitted(name, ticket, event.kv if is_put else None)
                    (filled_limits if is_put else limits_to_wake)[name] = None
                elif is_put:
                    arrivals.setdefault(ticket, []).append(limit.decode(errors="replace"))
                else:
                    arrivals.pop(ticket, None)
                    self.backlog.remove(ticket)
                continue
            name, part, job = self._split_key(event.kv.key)
            if part == b"admitted":  # the key names no job, but producers count it too
                self._update_admitted(name, job, event.kv if is_put else None)
                (filled_limits if is_put else limits_to_wake)[name] = None
            elif part in (b"pause", b"rule"):
                changed_rules.append(name)
                limits_to_wake |= dict.fromkeys(self._apply_rule_event(name, part, job, event))
            elif part == b"spent":
                is_uncharged = is_put and job != BALANCE
                self.usage.buckets.set_spent(
                    name, job, event.kv if is_put else None, is_uncharged=is_uncharged
                )
                self.metered |= {name: True} if is_uncharged else {}
            elif part == b"line":
                (self.backlog.enter_line if is_put else self.backlog.leave_line)(name, job)
        if events:
            self.revision = events[-1].kv.mod_revision
        for ticket, limits in arrivals.items():
            self.backlog.arrive(ticket, limits)
        for name in limits_to_wake:
            self.lanes.wake(name)
        self.lanes.touch((*filled_limits, *limits_to_wake))
        return changed_rules

    def _apply_rule_event(self, name: str, part: bytes, pause: bytes, event: Event) -> list[str]:
        """Apply the change of a rule or a pause; return the limits that may have gained room."""
        is_put = event.kind is EventKind.PUT
        if part == b"pause":
            self.usage.rules.set_pause(name, pause, is_set=is_put)
            return [name]
        self._set_rule(name, event.kv if is_put else None)
        self.metered.update(
            dict.fromkeys(self.usage.buckets.list_limits_with_token_logs(name), False)
        )
        return self.lanes.limits(name[:-1]) if is_pattern(name) else [name]

    def _take(self, kvs: Sequence[KeyValue]) -> list[str]:
        """Apply keys from the initial read; return the limits with a rule, pause or bucket."""
        limit_names = []
        for kv in kvs:
            name, part, job = self._split_key(kv.key)
            if part == b"waiting":
                # Newer entries come by the watch, after the end of the job's previous admission.
                if kv.mod_revision <= self._first_revision and (ticket := ticket_of(job)):
                    self.backlog.add(ticket, [name])
            elif part == b"admitted":
                self._update_admitted(name, ticket_of(job) or job, kv)
            elif part == b"line":
                self.backlog.enter_line(name, job)
            elif part == b"rule":
                self._set_rule(name, kv)
                limit_names.append(name)
            elif part == b"pause":
                self.usage.rules.set_pause(name, job, is_set=True)
                limit_names.append(name)
            elif part in (b"bucket", b"spent"):
                self._load_token_key(name, part, job, kv)
                limit_names.append(name)
        return limit_names

    def _load_token_key(self, name: str, part: bytes, entry: bytes, kv: KeyValue) -> None:
        """Note a bucket, or a key of the token log that follows it."""
        bucket = None
        if part == b"bucket" and kv.value == SEE_TOKEN_LOG:
            self._in_token_log.add(name)
        elif part == b"bucket":
            bucket = decode_bucket(kv.value)
            self.without_token_log[name] = kv.mod_revision
        elif entry == BALANCE:
            self.usage.buckets.set_spent(name, entry, kv, is_uncharged=False)
            bucket = bucket_in(kv.value) if name in self._in_token_log else None
            if self.without_token_log.get(name) == kv.mod_revision:
                del self.without_token_log[name]
        elif kv.mod_revision <= self._first_revision:  # newer ones come by the watch
            is_uncharged = name in self._in_token_log and not refund_in(kv.value)
            self.usage.buckets.set_spent(name, entry, kv, is_uncharged=is_uncharged)
        if bucket:
            self.usage.buckets.set_bucket(name, bucket, kv.mod_revision)

    def _set_rule(self, name: str, kv: KeyValue | None) -> None:
        """Apply a changed or deleted rule, and clear the cached terms."""
        self.usage.set_rule(name, kv)
        self.terms.cache_clear()

    def _update_admitted(self, name: str, ticket: Ticket, entry: KeyValue | None) -> None:
        """Count an admitted job under a limit, or release its slot if `entry` is None."""
        usage = self.usage
        is_pending, cost = read_admission(entry.value) if entry and entry.value else (False, 1)
        if entry is None:
            usage.release(name, ticket)
            if self.backlog.has_correction(name):  # the job may now be waiting for a retry
                self.backlog.blocked[name] = None
        elif usage.jobs.occupy(name, ticket, cost) and is_ticket(ticket):
            self.backlog.expect(queue_in(ticket))
        if usage.jobs.set_pending(name, ticket, is_pending=is_pending):
            self.metered.setdefault(name, False)

    def _split_key(self, key: bytes) -> tuple[str, bytes, bytes]:
        """Split a key into the limit's name, the kind of key and the rest; each may be empty."""
        name, _, rest = key[len(self._prefix) :].partition(b"/")
        part, _, job = rest.partition(b"/")
        return name.decode(errors="replace"), part if name else b"", job
