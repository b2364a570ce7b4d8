"""What the programs of one run were told, and how long they believed it.

The truth is in the log. The checks compare the two after the run.
"""

from collections import Counter
from typing import Literal

import attrs

from coord.recipes.balancer import Policy
from coord.recipes.config import Change
from coord.recipes.monitor import KeyChange
from coord.recipes.parts.view_cache import SavedCopy
from coord.recipes.presence import Presence
from coord.recipes.progress import Progress
from coord.recipes.registry import Instance


@attrs.define(eq=False)
class Tenure:
    """Something that a program was told it holds, and how long it believed so, in true time.

    `until_ms` is when the holder released it itself. The end of its session is recorded elsewhere.
    """

    what: str
    key: bytes
    token: int
    got_ms: float
    until_ms: float | None = None


@attrs.define(eq=False)
class Attempt:
    """One call of the work on an item of the partitioned set.

    `error` is an exception that was not raised on purpose, which the partitioner would only log.
    """

    item: str
    token: int
    value: bytes
    tenure: Tenure
    error: Exception | None = None


@attrs.frozen
class Guarded:
    """The answer to a write that was guarded by a tenure."""

    tenure: Tenure
    revision: int
    accepted: bool


@attrs.define(eq=False)
class Visit:
    """One entry into the double barrier: the revision, and when all had left again."""

    lease: int
    together_since: int
    left_ms: float | None = None


@attrs.define(eq=False)
class Order:
    """An item put by a producer. `id` is the answer, if there was one."""

    queue: bytes
    body: bytes
    id: str | None = None


@attrs.frozen
class Delivery:
    """An item received by a consumer."""

    queue: bytes
    id: str
    key: bytes
    body: bytes
    token: int
    attempt: int
    lease: int


@attrs.frozen
class Settlement:
    """The answer to the completion of an item; revision 0 if the claim had already ended."""

    delivery: Delivery
    revision: int


@attrs.frozen
class Passage:
    """One passage through a gate, with the answer: the revision of the opening and its value."""

    gate: bytes
    revision: int
    value: bytes
    at_ms: float


@attrs.frozen
class Crossing:
    """One wait at the plain barrier, with its start and end."""

    began_ms: float
    passed_ms: float


@attrs.frozen
class Receipt:
    """The result of a build, as received by one participant."""

    key: bytes
    value: bytes
    revision: int
    at_ms: float


@attrs.frozen
class Listing:
    """The members of the group at a revision, as seen by a follower."""

    revision: int
    members: tuple[tuple[str, int], ...]
    """The name and the revision of joining, the oldest first."""


@attrs.frozen
class Lookup:
    """The instances returned by a lookup, and the time of its request and answer."""

    began_ms: float
    ended_ms: float
    found: tuple[Instance, ...]


@attrs.frozen
class Spread:
    """Several consecutive choices of a balancer at one moment.

    Attributes:
        policy: its policy.
        revision: the revision of the list it chose from.
        listed: that list.
        able: the instances that were not paused.
        chosen: the chosen addresses, each with the calls in progress at all available instances.
    """

    policy: Policy
    revision: int
    listed: tuple[Instance, ...]
    able: tuple[Instance, ...]
    chosen: tuple[tuple[str, dict[str, int]], ...]


@attrs.define(eq=False)
class Watched:
    """What a monitor reported after the revision at which it started.

    `overtaken`: it had to read everything again, and may have missed some changes. `ended`: it saw
    all.
    """

    began: int
    present: tuple[str, ...]
    sightings: list[KeyChange] = attrs.field(factory=list)
    overtaken: bool = False
    ended: bool = False


@attrs.frozen
class Shown:
    """The value of a setting in a program that knew the changes up to `revision`."""

    revision: int
    value: int
    written_at: int
    is_newest: bool


@attrs.define(eq=False)
class Followed:
    """What a program was told of the settings since the revision it started at; see `Watched`."""

    began: int
    shown: list[Shown] = attrs.field(factory=list)
    changes: list[Change] = attrs.field(factory=list)
    overtaken: bool = False


@attrs.frozen
class ViewSample:
    """What a view showed: its revision, one value, and whether it had an error."""

    revision: int
    value: bytes | None
    is_stale: bool


@attrs.define(eq=False)
class CachedStart:
    """One start of a cached view: the store's revision then, its file, and what it showed."""

    store_revision: int
    loaded: SavedCopy | None = None
    samples: list[ViewSample] = attrs.field(factory=list)


@attrs.define(eq=False)
class WebWorker:
    """One of several processes that register the same address.

    Attributes:
        presence: its registration.
        is_passing: what its health check returns.
        failed_unix_ms: the times of that check's consecutive failures.
        exit: how it is told to end, after the faults.
    """

    presence: Presence | None = None
    is_passing: bool = True
    failed_unix_ms: list[int] = attrs.field(factory=list)
    exit: Literal["stop", "crash"] | None = None

    @property
    def lease(self) -> int:
        """The lease of its registration, or 0."""
        return self.presence.lease if self.presence else 0


@attrs.frozen
class ProgressSample:
    """The progress of all tasks at a revision, as seen by a follower."""

    revision: int
    tasks: dict[str, Progress]


@attrs.define(eq=False)
class Reading:
    """The batches that a reader of the board received after the revision at which it started.

    Each notice has a subject, a body, a revision, and whether it was read after compaction.
    """

    began: int = 0
    bookmark: int = 0
    ended: bool = False
    batches: list[tuple[tuple[str, bytes | None, int, bool], ...]] = attrs.field(factory=list)


@attrs.define
class Journal:
    """The records of all programs of one run."""

    tenures: list[Tenure] = attrs.field(factory=list)
    guarded: list[Guarded] = attrs.field(factory=list)
    visits: list[Visit] = attrs.field(factory=list)
    orders: list[Order] = attrs.field(factory=list)
    deliveries: list[Delivery] = attrs.field(factory=list)
    settlements: list[Settlement] = attrs.field(factory=list)
    passages: list[Passage] = attrs.field(factory=list)
    crossings: list[Crossing] = attrs.field(factory=list)
    receipts: list[Receipt] = attrs.field(factory=list)
    listings: list[Listing] = attrs.field(factory=list)
    lookups: list[Lookup] = attrs.field(factory=list)
    spreads: list[Spread] = attrs.field(factory=list)
    watched: list[Watched] = attrs.field(factory=list)
    followed: list[Followed] = attrs.field(factory=list)
    cached_starts: list[CachedStart] = attrs.field(factory=list)
    saved_copies: list[SavedCopy] = attrs.field(factory=list)
    """Every version of the cache file."""
    web_workers: list[WebWorker] = attrs.field(factory=list)
    """The workers that are registered after the faults, and have not been told to end."""
    unhealthy_since_unix_ms: set[int] = attrs.field(factory=set)
    """The start of each series of failures that makes a health check unhealthy."""
    listed_revisions: range = range(0)
    """The revisions in which nothing excuses a deletion of the workers' key."""
    glances: list[ProgressSample] = attrs.field(factory=list)
    observed: list[list[int]] = attrs.field(factory=list)
    """For each observer of an election, the tokens of the leaders it saw."""
    readings: list[Reading] = attrs.field(factory=list)
    sums: list[int] = attrs.field(factory=list)
    """The result of every addition."""
    shares: dict[str, dict[str, bytes]] = attrs.field(factory=dict)
    """The items that each member of the partitioned set held at the end, with the values in use."""
    attempts: list[Attempt] = attrs.field(factory=list)
    at_work: Counter[str] = attrs.field(factory=Counter)
    """The number of running programs of each kind."""
    over_at: dict[bytes, int] = attrs.field(factory=dict)
    """For each queue, the revision at which it was empty and all producers had ended."""
    counts: Counter[str] = attrs.field(factory=Counter)
    builds_called_well: list[int] = attrs.field(factory=list)
    """The revisions at which a view of the followed build had no error."""
    refused_purges: set[bytes] = attrs.field(factory=set)
    """The keys of the jobs whose purge was refused for lack of space."""
