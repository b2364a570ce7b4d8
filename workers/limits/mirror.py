"""The steward's copy of the keys under ``limit/``: read once, then kept up to date by a watch.

Rules, counts and the first waiting jobs of every limit and queue are read before anything is
admitted. The rest of long lines is read between admissions, so that a new steward starts at once.
Until then, the lane of a job may lack some of its limits.
"""

from collections import deque
from collections.abc import Iterable

from coord.client import ops
from coord.protocol.model import Event, EventKind, KeyValue
from coord.workers.interfaces import JobClient
from coord.workers.jobs.keys import KeyLayout
from coord.workers.jobs.transitions import read_admission
from coord.workers.limits.backlog import Backlog
from coord.workers.limits.bucket import decode_bucket
from coord.workers.limits.rule import is_pattern
from coord.workers.limits.tickets import Ticket, is_ticket, queue_in, ticket_of
from coord.workers.limits.usage import Usage


class LimitMirror:
    """The copy described in the module.

    Attributes:
        backlog: the waiting jobs.
        lanes: those of them that could start.
        usage: rules, admitted jobs and buckets.
        revision: all changes up to this revision are known.
        started: the limits with a job that is no longer pending; cleared by the reader.
    """

    def __init__(self, client: JobClient, places: KeyLayout, revision: int) -> None:
        """Prepare; `see` must get all events after `revision`, once `read_heads` has returned."""
        self.backlog = Backlog()
        self.lanes = self.backlog.lanes
        self.started: dict[str, None] = {}
        self.usage = Usage()
        self.revision = self._first_revision = revision
        self._client = client
        self._prefix = places.limits
        self._tails: deque[tuple[bytes, bytes]] = deque()

    @property
    def is_complete(self) -> bool:
        """Whether all waiting jobs have been read."""
        return not self._tails

    async def read_heads(self, page_keys: int) -> list[str]:
        """Read all but the tails of long lines; return the limits with a rule or a bucket."""
        start, end = self._prefix, ops.prefix_end(self._prefix)
        named: list[str] = []
        while True:
            page = await self._client.get(start, range_end=end, limit=page_keys)
            named += self._take(page.kvs)
            if not page.more:
                return named
            last = page.kvs[-1].key
            start, line = ops.key_after(last), last.rpartition(b":")[0] + b":"
            if self._parts(line)[1] == b"waiting":
                self._tails.append((start, ops.prefix_end(line)))
                start = ops.prefix_end(line)

    async def read_more(self, page_keys: int) -> None:
        """Read one more page; long lines take turns. No job may be admitted meanwhile."""
        start, end = self._tails.popleft()
        page = await self._client.get(start, range_end=end, limit=page_keys)
        self._take(page.kvs)
        if page.more:
            self._tails.append((ops.key_after(page.kvs[-1].key), end))

    def see(self, events: Iterable[Event]) -> list[str]:
        """Apply the events of whole revisions; return the names whose rule has changed."""
        arrived: dict[Ticket, list[str]] = {}
        woken: dict[str, None] = {}
        filled: dict[str, None] = {}
        ruled: list[str] = []
        put = EventKind.PUT  # the members of an enum are slow to look up
        for event in events:
            self.revision = event.kv.mod_revision
            name, part, job = self._parts(event.kv.key)
            is_put = event.kind is put
            if part == b"waiting" and (ticket := ticket_of(job)):
                if is_put:
                    arrived.setdefault(ticket, []).append(name)
                else:
                    arrived.pop(ticket, None)
                    self.backlog.remove(ticket)
            elif part == b"admitted":
                self._count(name, job, event.kv if is_put else None)
                (filled if is_put else woken)[name] = None
            elif part == b"line":
                (self.backlog.enter_line if is_put else self.backlog.leave_line)(name, job)
            elif part == b"pause":
                self.usage.set_pause(name, job, is_set=is_put)
                ruled.append(name)
                woken[name] = None
            elif part == b"rule":
                self.usage.set_rule(name, event.kv if is_put else None)
                ruled.append(name)
                concerned = self.lanes.limits(name[:-1]) if is_pattern(name) else [name]
                woken.update(dict.fromkeys(concerned))
        for ticket, limits in arrived.items():
            self.backlog.arrive(ticket, limits)
        for name in woken:
            self.lanes.wake(name)
        self.lanes.touch((*filled, *woken))
        return ruled

    def _take(self, kvs: Iterable[KeyValue]) -> list[str]:
        named = []
        for kv in kvs:
            name, part, job = self._parts(kv.key)
            if part == b"waiting":
                # Newer entries come by the watch, after the end of the job's previous admission.
                if kv.mod_revision <= self._first_revision and (ticket := ticket_of(job)):
                    self.backlog.add(ticket, [name])
            elif part == b"admitted":
                self._count(name, job, kv)
            elif part == b"line":
                self.backlog.enter_line(name, job)
            elif part == b"rule":
                self.usage.set_rule(name, kv)
                named.append(name)
            elif part == b"pause":
                self.usage.set_pause(name, job, is_set=True)
                named.append(name)
            elif part == b"bucket" and (bucket := decode_bucket(kv.value)):
                self.usage.set_bucket(name, bucket, kv.mod_revision)
                named.append(name)
        return named

    def _count(self, name: str, job: bytes, entry: KeyValue | None) -> None:
        """Note the entry of an admitted job; None if it was deleted."""
        ticket, usage = ticket_of(job) or job, self.usage
        is_pending, cost = read_admission(entry.value) if entry and entry.value else (False, 1)
        if entry is None:
            usage.release(name, ticket)
        else:
            if usage.occupy(name, ticket, cost) and is_ticket(ticket):
                self.backlog.expect(queue_in(ticket))
        if usage.set_pending(name, ticket, is_pending=is_pending):
            self.started[name] = None

    def _parts(self, key: bytes) -> tuple[str, bytes, bytes]:
        """Return the limit, the kind and the job id of a key; those it lacks are empty."""
        name, _, rest = key[len(self._prefix) :].partition(b"/")
        part, _, job = rest.partition(b"/")
        return name.decode(errors="replace"), part if name else b"", job
