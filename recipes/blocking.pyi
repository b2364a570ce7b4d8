"""Made by `make api` from the classes behind the faces; not to be edited."""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from os import PathLike
from pathlib import Path
from typing import Any, Self

from coord.aliases import Duration
from coord.client.blocking import Client, Session
from coord.client.ops import Text
from coord.errors import CoordError
from coord.protocol.model import Event, KeyValue
from coord.protocol.requests import Claim, Compare, DeleteRange, Put, TxnOp
from coord.recipes.balancer import Balancer as Balancer
from coord.recipes.blobs import BlobStore
from coord.recipes.blocking_proxy import BlockingProxy as BlockingProxy
from coord.recipes.board import Notice
from coord.recipes.builds.builder import Result
from coord.recipes.builds.versions import Built
from coord.recipes.config import Change, Setting
from coord.recipes.consumer import Marker
from coord.recipes.counter import Versioned
from coord.recipes.election import Leader
from coord.recipes.gates.conditions import Condition
from coord.recipes.gates.gate import Guards, Opening
from coord.recipes.gates.records import Explanation
from coord.recipes.hand_over import Request
from coord.recipes.live import Take
from coord.recipes.lock import Contender
from coord.recipes.membership import Member
from coord.recipes.monitor import ChangeKind, Handler
from coord.recipes.partitions.held_item import Share
from coord.recipes.parts.hold import Hold as AsyncHold
from coord.recipes.parts.timer import Timer
from coord.recipes.progress import Progress
from coord.recipes.queue import Claimed, Counts, QueueSettings
from coord.recipes.services.records import Drain, Instance, InstanceStatus
from coord.recipes.stm import Isolation

class AtomicValue:
    """One key that is replaced only if it has not changed since it was read."""
    def __init__(self, client: Client | BlockingProxy, /, key: Text) -> None: ...
    def get(self) -> Versioned:
        """Return the current value. One linearizable read."""
    def replace(self, seen: Versioned, value: Text) -> Versioned | None:
        """Write `value` if the key has not been written, deleted or created since `seen`."""
    def update(self, change: Callable[[bytes | None], Text]) -> Versioned:
        """Replace the value with the result of `change`, retrying after a conflicting write."""

class Barrier:
    """A barrier that blocks waiters while its key exists."""
    def __init__(self, client: Client | BlockingProxy, /, key: Text) -> None: ...
    def shut(self, session: Session | None = ...) -> None:
        """Close the barrier. With a session, it opens automatically when the session ends."""
    def open(self) -> None:
        """Open the barrier, which releases all waiters."""
    def wait(self) -> None:
        """Wait until the barrier opens, even if it closes again immediately."""

class BatchGate(Gate):
    """A gate that releases the items of a queue in batches."""
    def __init__(
        self,
        queue: Queue,
        /,
        name: Text,
        condition: Condition,
        *,
        timer: Timer | None = ...,
        guards: Guards = ...,
        also: Callable[[Opening], Sequence[TxnOp]] = ...,
    ) -> None: ...
    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once another batch is released."""
    def claiming(self, claim: Claim) -> TxnOp:
        """Return a claim of the batch's first item, which takes nothing if the batch is used up."""
    def empty(self, source: bytes) -> Compare:
        """Return the condition that the batch is used up."""
    def wait(self) -> Opening:
        """Wait for an opening later than the last one this object has seen."""
    def arrival(self, arrival: Callable[[], Awaitable[None]]) -> None:
        """Wait until `arrival` may have added to the batch, or another batch is released."""

class Board(View):
    """A live view of the progress of all tasks under a prefix."""
    def __init__(self, client: Client | BlockingProxy, /, prefix: Text) -> None: ...
    def __enter__(self) -> Self: ...
    def __exit__(self, *error: object) -> None: ...
    @property
    def tasks(self) -> dict[str, Progress]:
        """The progress of each task, by name. Values that are not reports are skipped."""
    def change(self) -> None:
        """Wait for a change since the previous call, or since the start of the block."""

class Build:
    """A versioned result, such as a search index, that one process computes and others load."""
    def __init__(
        self, client: Client | BlockingProxy, /, prefix: Text, *, blobs: BlobStore | None = ...
    ) -> None: ...
    @property
    def key(self) -> bytes: ...
    def follow(
        self,
        compute: Callable[[Leadership], Result | Awaitable[Result]] | None = ...,
        name: Text = ...,
        *,
        into: str | PathLike[str] | None = ...,
        load: Callable[[Path], Any] | None = ...,
    ) -> BuildView:
        """Create a view of the newest version, for `async with`."""
    def rebuild(self) -> None:
        """Ask the views that have `compute` for a new version, without waiting for it."""
    def roll_back(self, *, to: int) -> int:
        """Publish an earlier version again under the next number, and return its revision."""
    def revision(self) -> int:
        """Return the revision of the newest version without fetching it; 0 if there is none."""
    def result(
        self, *, into: str | PathLike[str] | None = ..., load: Callable[[Path], Any] | None = ...
    ) -> Built | None:
        """Return the newest version, if one is published. Arguments and errors as for `wait`."""
    def wait(
        self,
        *,
        after: int = ...,
        into: str | PathLike[str] | None = ...,
        load: Callable[[Path], Any] | None = ...,
    ) -> Built:
        """Wait for a result without joining the election. Keeps waiting during cluster outages."""
    def take_part(
        self,
        session: Session | None,
        compute: Callable[[Leadership], Result | Awaitable[Result]],
        name: Text = ...,
        *,
        after: int = ...,
        into: str | PathLike[str] | None = ...,
        load: Callable[[Path], Any] | None = ...,
    ) -> Built:
        """Compute the result if this session is elected, or else wait for the leader's result."""

class BuildView(View):
    """The newest version of a build, kept up to date. Created by `Build.follow`."""
    @property
    def current(self) -> Built | None:
        """The loaded version, or None if there is none yet. It is usable even if `error` is set."""
    @property
    def error(self) -> CoordError | None:
        """Why `current` is missing or may be out of date, or None."""
    def wait(self, *, timeout: Duration | None = ...) -> Built:
        """Return `current` as soon as there is one."""
    def change(self) -> Built:
        """Return `current` once it exists and differs from what the previous call returned."""

class Config(View):
    """The settings under one prefix. Use as `async with Config(client, "config/app/") as config`."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        prefix: Text,
        *,
        cache: str | PathLike[str] | None = ...,
    ) -> None: ...
    @property
    def problems(self) -> dict[str, str]:
        """For each setting whose newest value is invalid, the reason."""
    def setting[T](self, name: str, kind: type[T], default: T) -> Setting[T]:
        """Declare a setting."""
    def on_change(
        self, name: str, handler: Callable[[Change], object], *, prefix: bool = ...
    ) -> None:
        """Call `handler` on the event loop for each change of a name, or of a prefix."""
    def raw(self, name: str) -> bytes | None:
        """Return the stored value of a name without conversion, or None."""
    def set(self, name: str, value: object) -> int:
        """Write a setting, record the edit in its history, and return the revision."""
    def __enter__(self) -> Self: ...
    def __exit__(self, *error: object) -> None: ...

class Consumer:
    """Takes items for one worker, under its session."""
    def __init__(
        self, queue: Queue, /, session: Session, name: str, gate: object | QueueGate | None = ...
    ) -> None: ...
    @property
    def name(self) -> str: ...
    @property
    def holding(self) -> tuple[Claimed, ...]:
        """The items that were taken and neither completed nor given back, oldest claim first."""
    def take(self, limit: int = ...) -> list[Claimed]:
        """Take up to `limit` items, and wait until there is at least one."""
    def try_take(self, limit: int = ...) -> list[Claimed]:
        """Take up to `limit` items that are ready now. The list may be empty."""
    def complete(self, item: Claimed, result: object = ..., also: Iterable[TxnOp] = ...) -> int:
        """Complete an item, in one transaction with `also`, and end its claim."""
    def give_back(self, item: Claimed) -> bool:
        """Return an item to its old position in the queue now. This counts as an attempt."""
    def fail(self, item: Claimed, cause: str) -> bool:
        """Record a failed attempt."""
    def bury(self, item: Claimed, cause: str) -> None:
        """Mark an item as dead, even if it has attempts left."""
    def settle(self, item: Claimed, steps: Iterable[TxnOp], marker: Marker) -> int:
        """End an item's claim with operations of your own, in one transaction guarded by the claim."""
    def recover(self) -> tuple[Claimed, ...]:
        """Look up all items of this consumer, including claims whose answers were lost."""

class Counter:
    """A whole number of any size, stored in decimal digits. 0 if the key does not exist."""
    def __init__(self, client: Client | BlockingProxy, /, key: Text) -> None: ...
    def get(self) -> int:
        """Return the current number."""
    def add(self, by: int = ...) -> int:
        """Add `by`, which may be negative."""

class DelayQueue(Queue):
    """A queue whose items become available at a given time."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        prefix: Text,
        settings: QueueSettings | None = ...,
        *,
        timer: Timer | None = ...,
    ) -> None: ...
    @property
    def timer(self) -> BlockingProxy: ...
    @property
    def later(self) -> bytes:
        """The prefix of items that are not yet due."""
    def putting(
        self, body: Text, *, first: bool = ..., delay: Duration | None = ..., at_unix_ms: int = ...
    ) -> Put:
        """Return the operation that puts an item, for a transaction of your own."""
    def put(
        self, body: Text, *, first: bool = ..., delay: Duration | None = ..., at_unix_ms: int = ...
    ) -> str:
        """Put an item that is due now or later, and return its ID. Arguments as for `putting`."""
    def bringing(self, kv: KeyValue) -> list[TxnOp]:
        """Return the operations that make a waiting item ready."""
    def waiting(self) -> int:
        """Return how many items are not yet due."""
    def cancel(self, item: str) -> bool:
        """Delete an item that is not yet due. Return False if there is none."""

class DoubleBarrier:
    """A barrier that a fixed number of participants enter and leave together."""
    def __init__(
        self, client: Client | BlockingProxy, /, name: Text, participants: int
    ) -> None: ...
    def enter(self, session: Session, *, timeout: Duration | None = ...) -> Inside:
        """Enter the barrier, and wait until all participants have entered."""

class Election:
    """A leader election among all clients that use the same prefix."""
    def __init__(self, client: Client | BlockingProxy, /, prefix: Text) -> None: ...
    def campaign(self, session: Session, value: Text = ...) -> Leadership:
        """Become a candidate, and wait until this session is the leader."""
    def hold(self, session: Session, value: Text = ...) -> Hold:
        """Campaign for a leadership that ends when the last task that holds it has released it."""
    def leader(self) -> Leader | None:
        """Return the current leader, or None."""
    def observe(self) -> Iterator[Leader]:
        """Yield the current leader, then each new leader and each new value from `proclaim`."""

class Gate:
    """A gate that opens when its condition is met. Its state is stored in keys under its name."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        name: Text,
        condition: Condition,
        *,
        timer: Timer | None = ...,
        guards: Guards = ...,
        also: Callable[[Opening], Sequence[TxnOp]] = ...,
    ) -> None: ...
    @property
    def condition(self) -> Condition: ...
    def claiming(self, claim: Claim) -> TxnOp:
        """Return a claim that takes the items this gate waited for first, then uses `claim`."""
    def empty(self, source: bytes) -> Compare:
        """Return the condition that `source` has nothing to claim."""
    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail while this gate is closed."""
    def declare(self) -> None:
        """Store the gate's condition and the current time, unless the gate is already declared."""
    def passed(self) -> bool:
        """Open the gate if its condition is met, and return whether it is open."""
    def wait(self) -> Opening:
        """Wait until the gate is open."""
    def explain(self) -> Explanation:
        """Return the progress of each part of the condition. Costs one round trip."""
    def force(self, by: str) -> Opening:
        """Open the gate now, and stop waiting for its `Present` items. `by` says who did so."""
    def remove(self) -> None:
        """Delete the gate. Afterwards, it is treated as closed and undeclared."""

class Group(View):
    """A group whose live members can be listed and watched."""
    def __init__(self, client: Client | BlockingProxy, /, prefix: Text) -> None: ...
    def join(self, name: str, value: Text = ..., *, ttl: Duration | None = ...) -> Presence:
        """Create a membership for `async with`. Entering it waits until the name is free."""
    def list(self) -> tuple[Member, ...]:
        """Return the current members, the oldest first. One read."""
    @property
    def members(self) -> tuple[Member, ...]:
        """The members at `revision`, the oldest first."""
    def change(self) -> tuple[Member, ...]:
        """Wait until the member list differs from the result of the previous call."""
    def __enter__(self) -> Self: ...
    def __exit__(self, *error: object) -> None: ...

class HandOver:
    """Lets a client ask the current holder to release a lock or leadership."""
    def __init__(self, client: Client | BlockingProxy, /, name: Text) -> None: ...
    def ask(self, session: Session, token: int, message: str = ...) -> None:
        """Ask the holder with this token to release it. Replaces the session's previous request."""
    def withdraw(self, session: Session) -> None:
        """Withdraw this session's request, if there is one."""
    def asked(self, token: int) -> Request:
        """Wait for a request to the holder with this token, and return the first one."""
    def take_over(
        self, lock: Lock, session: Session, message: str = ..., *, timeout: Duration | None = ...
    ) -> Hold:
        """Acquire `lock`, asking its holder to release it. Earlier waiters still come first."""

class Hold:
    """An acquired lock, permit or leadership."""
    @property
    def key(self) -> bytes:
        """The key that represents this holder in the wait queue."""
    @property
    def token(self) -> int:
        """The fencing token, which is larger than that of every earlier entry in the wait queue."""
    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once this hold has ended."""
    def release(self) -> None:
        """Release the hold. If tasks share it, it stays held until the last one releases it."""
    def abandon(self) -> None:
        """Release it without reporting the outcome, and retry in the background if necessary."""
    def ended(self) -> None:
        """Wait until the hold has ended, for any reason."""
    def __enter__(self) -> Self: ...
    def __exit__(self, *error: object) -> None: ...

class IdQueue(Queue):
    """A queue whose items have unique names."""
    def putting(self, body: Text, *, first: bool = ...) -> Put:
        """Not supported, because putting an item takes more than one operation."""
    def put(self, body: Text, *, first: bool = ..., name: str = ..., replace: bool = ...) -> str:
        """Append an item with the name `name`, and return its ID."""
    def find(self, name: str) -> str | None:
        """Return the ID of the item with this name, whatever its state, or None."""
    def remove(self, name: str) -> bool:
        """Remove the item with this name, unless it is held."""
    def packed(self, item: Claimed) -> bytes:
        """Return the stored value of an item."""
    def unpacked(self, item: Claimed) -> Claimed:
        """Convert a claimed item from its stored form to the form that the consumer receives."""
    def completing(self, item: Claimed) -> list[TxnOp]:
        """Return the additional operations for the completion of an item, which free its name."""

class Inside:
    """One participant between entering and leaving, created by `DoubleBarrier.enter`."""
    @property
    def together_since(self) -> int: ...
    def leave(self) -> None:
        """Leave the barrier, and wait until all other participants have left."""

class Instances(View):
    """The live instances of one service, kept up to date. Created by `Registry.follow`."""
    @property
    def living(self) -> tuple[Instance, ...]:
        """The instances that get calls at `revision`, sorted by address."""
    def __enter__(self) -> Self: ...
    def __exit__(self, *error: object) -> None: ...
    def change(self) -> tuple[Instance, ...]:
        """Wait until the list differs from the result of the previous call."""

class Latch(View):
    """Takes part in a leader election in the background."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        prefix: Text,
        value: Text = ...,
        *,
        ttl: Duration | None = ...,
        on_leading: Callable[[Leadership], object] | None = ...,
        on_ended: Callable[[], object] | None = ...,
        stop_on_error: bool = ...,
    ) -> None: ...
    @property
    def leadership(self) -> Leadership | None:
        """The current leadership, or None if this latch is not known to be the leader."""
    def wait(self) -> Leadership:
        """Wait until this latch is the leader."""
    def __enter__(self) -> Self: ...
    def __exit__(self, *error: object) -> None: ...

class Leadership:
    """The leadership won in an election."""
    @property
    def key(self) -> bytes: ...
    @property
    def token(self) -> int: ...
    def has_ended(self) -> bool:
        """Return whether the leadership is known to have ended. Thread-safe; sends no request."""
    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once this leadership has ended."""
    def proclaim(self, value: Text) -> int:
        """Change the value that observers see."""
    def resign(self) -> None:
        """End the leadership, so that the next candidate leads. Does nothing if it has ended."""
    def ended(self) -> None:
        """Wait until the leadership has ended, for any reason."""

class Live(View):
    """A local copy of keys that is updated in the background."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        key: Text,
        take: Take | None = ...,
        *,
        prefix: bool = ...,
    ) -> None: ...
    @property
    def keys(self) -> Mapping[bytes, KeyValue]:
        """The keys in the store at `revision`, in no particular order."""

class Lock:
    """A distributed lock. Its keys are NAME/LEASE, as in etcd's lock."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        name: Text,
        value: Text = ...,
        *,
        threads_share: bool = ...,
    ) -> None: ...
    def acquire(self, session: Session, *, timeout: Duration | None = ...) -> Hold:
        """Wait until this session holds the lock. If cancelled, the caller leaves the wait queue."""
    def try_acquire(self, session: Session) -> Hold | None:
        """Acquire the lock if it is free and has no waiters; otherwise return None."""
    def contenders(self) -> tuple[Contender, ...]:
        """Return the holder, then the waiting sessions in order."""

class Mirror:
    """A local copy of keys that is updated each time you await `change`."""
    def __init__(
        self, client: Client | BlockingProxy, /, key: Text, *, prefix: bool = ...
    ) -> None: ...
    @property
    def revision(self) -> int: ...
    @property
    def keys(self) -> Mapping[bytes, KeyValue]:
        """The keys in the store at `revision`, in no particular order."""
    @property
    def staleness(self) -> timedelta:
        """The time since the last message from the cluster."""
    def patient(self) -> Self:
        """Let `async with` succeed while the cluster is unreachable, and return this mirror."""
    def __enter__(self) -> Self: ...
    def __exit__(self, *error: object) -> None: ...
    def change(self) -> tuple[Event, ...]:
        """Wait for the next changes and apply them to `keys`."""

class Monitor(View):
    """Calls handlers when keys under a prefix appear, change or disappear."""
    def __init__(self, client: Client | BlockingProxy, /, prefix: Text) -> None: ...
    @property
    def present(self) -> tuple[str, ...]:
        """The names of the existing keys."""
    def on(self, handler: Handler, *whats: ChangeKind) -> None:
        """Call `handler` on the event loop for each change, or only for the given kinds."""

class Mover:
    """Makes the items of a delay queue ready when they are due."""
    def __init__(self, queue: DelayQueue, /, session: Session) -> None: ...
    def run(self) -> None:
        """Take part in the election and, when elected, move items. Runs until cancelled."""

class MultiHold:
    """Several acquired locks that are released together by `release` or `async with`."""
    @property
    def holds(self) -> tuple[AsyncHold, ...]: ...
    def guards(self) -> tuple[Compare, ...]:
        """Return the conditions that make a transaction fail once any of the holds has ended."""
    def release(self) -> None:
        """Release all holds, the latest first, even if the call is cancelled."""
    def __enter__(self) -> Self: ...
    def __exit__(self, *error: object) -> None: ...

class MultiLock:
    """Acquires several locks together."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        names: Iterable[Text],
        value: Text = ...,
        *,
        threads_share: bool = ...,
    ) -> None: ...
    def acquire(self, session: Session, *, timeout: Duration | None = ...) -> MultiHold:
        """Wait until all locks are held. If cancelled, none is held."""
    def try_acquire(self, session: Session) -> MultiHold | None:
        """Take all locks if each is free. Otherwise, return None and hold none."""

class NoticeBoard:
    """A board of notices that readers can follow."""
    def __init__(self, client: Client | BlockingProxy, /, prefix: Text) -> None: ...
    def write(self, subject: str, body: Text, *, lease: int = ...) -> int:
        """Write a notice on a subject, which replaces the previous one. Return the revision."""
    def append(self, body: Text, *, lease: int = ...) -> int:
        """Add a notice with a key of its own. Return the revision."""
    def take_down(self, subject: str) -> bool:
        """Delete a notice. Return whether it existed."""
    def read(self) -> tuple[tuple[Notice, ...], int]:
        """Return the current notices, oldest first, and the bookmark to follow from."""
    def follow(self, bookmark: int = ...) -> Iterator[tuple[Notice, ...]]:
        """Yield the changes after `bookmark` in order, as they happen."""

class Partitioner:
    """Divides a set of items among live members, and runs this member's share."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        prefix: Text,
        name: str,
        *,
        ttl: Duration | None = ...,
    ) -> None: ...
    @property
    def held(self) -> Mapping[str, Share]:
        """The items that this member holds, by name."""
    def add(self, item: str, value: Text = ...) -> None:
        """Add an item, or change its value."""
    def remove(self, item: str) -> None:
        """Remove an item. Its work is stopped."""
    def stop(self) -> None:
        """Make `run` return, after it has stopped the work and given up all items."""
    def run(self, work: Callable[[Share], object]) -> None:
        """Run as a member until stopped or cancelled. Retries during outages and permission errors."""

class Presence:
    """Keeps a key in the store while this process is alive and inside the block."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        key: Text,
        value: Text = ...,
        *,
        ttl: Duration | None = ...,
        exclusive: bool = ...,
    ) -> None: ...
    @property
    def key(self) -> bytes: ...
    @property
    def appearances(self) -> int: ...
    @property
    def error(self) -> CoordError | None:
        """Why the key could not be written yet, or None if it exists."""
    @property
    def is_here(self) -> bool:
        """Whether the key exists, as far as this process knows."""
    @property
    def lease(self) -> int:
        """The lease of the key, or 0 while it does not exist."""
    def patient(self) -> Self:
        """Let `async with` succeed while the cluster is unreachable, and return this presence."""
    def __enter__(self) -> Self: ...
    def __exit__(self, *error: object) -> None: ...
    def here(self) -> None:
        """Wait until the key exists."""
    def update(self, value: Text) -> bool:
        """Change the value. One round trip."""

class PriorityQueue(Queue):
    """A queue with priorities from 0 (taken last) to 9. Consume it like a `Queue`."""
    def putting(self, body: Text, *, first: bool = ..., priority: int = ...) -> Put:
        """Return the operation that puts an item, for a transaction of your own."""
    def put(self, body: Text, *, first: bool = ..., priority: int = ...) -> str:
        """Put an item into the queue by its priority, and return its ID."""

class Queue:
    """A work queue. Its keys begin with `prefix`, which should end with a slash."""
    def __init__(
        self, client: Client | BlockingProxy, /, prefix: Text, settings: QueueSettings | None = ...
    ) -> None: ...
    @property
    def client(self) -> BlockingProxy: ...
    @property
    def prefix(self) -> bytes: ...
    @property
    def settings(self) -> QueueSettings: ...
    @property
    def ready(self) -> bytes:
        """The prefix of waiting items."""
    @property
    def held(self) -> bytes:
        """The prefix of items held by consumers: held/CONSUMER/ID."""
    @property
    def done(self) -> bytes:
        """The prefix of the records of completed items."""
    @property
    def dead(self) -> bytes:
        """The prefix of dead items, with their bodies. The causes are under `tries`."""
    @property
    def idle(self) -> bytes:
        """The prefix of the wait queue of idle consumers."""
    @property
    def gate(self) -> QueueGate:
        """The gate that is stored with this queue. All consumers obey it, once it is set."""
    def tries(self, item: str) -> bytes:
        """Return the prefix of the causes of an item's failed attempts: tries/ID/ATTEMPT."""
    def putting(self, body: Text, *, first: bool = ...) -> Put:
        """Return the operation that appends an item, for a transaction of your own."""
    def put(self, body: Text, *, first: bool = ...) -> str:
        """Append an item, or put it before the others with `first`. Return its ID."""
    def put_all(self, bodies: Iterable[Text]) -> list[str]:
        """Append up to 1024 items atomically, in one revision. Return their IDs."""
    def claiming(self, claim: Claim, consumer: str) -> TxnOp:
        """Return the operation with which a consumer claims from this queue."""
    def packed(self, item: Claimed) -> bytes:
        """Return the stored value of an item."""
    def unpacked(self, item: Claimed) -> Claimed:
        """Convert a claimed item from its stored form to the form that the consumer receives."""
    def completing(self, item: Claimed) -> list[TxnOp]:
        """Return the additional operations for the completion of an item."""
    def counts(self) -> Counts:
        """Count the items in each state, at one revision."""
    def revive(self, item: str) -> bool:
        """Return a dead item to its old place in the queue. Its attempts count from 0 again."""
    def discard(self, item: str) -> bool:
        """Delete a dead item and the causes of its failures. A gate no longer waits for it."""

class QueueGate:
    """The gate that is stored with a queue, and that all its consumers obey. See `Queue.gate`."""
    def declare(self, condition: Condition) -> None:
        """Close the queue until `condition` is met, unless it already has this gate."""
    def set(self, condition: Condition) -> None:
        """Close the queue until `condition` is met. This replaces an earlier gate, even if open."""
    def remove(self) -> None:
        """Remove the gate, which opens the queue."""
    def force(self, by: str) -> bool:
        """Open the gate now, and stop waiting for its `Present` items. `by` says who did so."""
    def passed(self) -> bool:
        """Return whether the gate is open or does not exist; open it if its condition is met."""
    def wait(self) -> None:
        """Wait until the gate is open or does not exist."""
    def explain(self) -> Explanation | None:
        """Return the progress of each part of the condition, or None if there is no gate."""

class RWLock:
    """A distributed read-write lock. Its keys are NAME/read/LEASE and NAME/write/LEASE."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        name: Text,
        value: Text = ...,
        *,
        threads_share: bool = ...,
    ) -> None: ...
    def read(self, session: Session, *, timeout: Duration | None = ...) -> Hold:
        """Acquire the lock in shared mode, after all earlier writers have finished."""
    def try_read(self, session: Session) -> Hold | None:
        """Acquire the read lock if that needs no waiting; otherwise return None."""
    def write(self, session: Session, *, timeout: Duration | None = ...) -> Hold:
        """Acquire the lock exclusively, after all earlier holders and waiters have finished."""
    def try_write(self, session: Session) -> Hold | None:
        """Acquire the write lock if that needs no waiting; otherwise return None."""

class Registry:
    """The services under one prefix. The keys are PREFIX + SERVICE/ADDRESS, the values JSON."""
    def __init__(self, client: Client | BlockingProxy, /, prefix: Text = ...) -> None: ...
    def register(
        self,
        service: str,
        instance: Instance,
        *,
        ttl: Duration | None = ...,
        check: Callable[[], object] | None = ...,
        check_interval: Duration | None = ...,
    ) -> Presence:
        """Create a registration for `async with`, which lasts while the instance serves."""
    def lookup(self, service: str) -> tuple[Instance, ...]:
        """Return the instances that get calls, sorted by address; see `Instances.living`."""
    def services(self) -> dict[str, tuple[Instance, ...]]:
        """Return the result of `lookup` for every service that has a usable instance, by name."""
    def statuses(self, service: str | None = ...) -> tuple[InstanceStatus, ...]:
        """Return all registered instances, including unhealthy and drained ones."""
    def drain(
        self,
        service: str,
        address: str,
        *,
        duration: Duration | None = ...,
        permanent: bool = ...,
        reason: str = ...,
        force: bool = ...,
    ) -> Drain:
        """Stop new calls to an instance. The drain continues if the instance restarts."""
    def undrain(self, service: str, address: str) -> bool:
        """Let a drained instance get calls again, and return whether it was drained."""
    def follow(self, service: str, *, cache: str | PathLike[str] | None = ...) -> Instances:
        """Create a live list of a service's instances, for `async with`."""

class Reporter:
    """Reports the progress of tasks. Use as `async with Reporter(client, None, prefix)`."""
    def __init__(
        self,
        client: Client | BlockingProxy,
        /,
        session: Session | None,
        prefix: Text,
        by: str = ...,
    ) -> None: ...
    @property
    def error(self) -> CoordError | None:
        """The error that prevents reports from being stored, or None."""
    def __enter__(self) -> Self: ...
    def __exit__(self, *error: object) -> None: ...
    def report(self, task: str, done: int, total: int = ..., message: str = ...) -> None:
        """Report the progress of `task`. Thread-safe; returns immediately."""
    def clear(self, task: str) -> None:
        """Remove `task` from the board. Thread-safe; returns immediately."""

class Semaphore:
    """A distributed semaphore. Its keys are NAME/limit and NAME/permits/LEASE-NUMBER."""
    def __init__(self, client: Client | BlockingProxy, /, name: Text, limit: int) -> None: ...
    @property
    def limit(self) -> int: ...
    def acquire(self, session: Session, *, timeout: Duration | None = ...) -> Hold:
        """Wait until a permit is free. If cancelled, the caller leaves the wait queue."""
    def try_acquire(self, session: Session) -> Hold | None:
        """Acquire a permit if one is free; otherwise return None without joining the wait queue."""
    def in_use(self) -> int:
        """Return how many permits are held now."""

class SignalGate:
    """A gate that is open while its key exists. `coord put KEY` opens it too."""
    def __init__(self, client: Client | BlockingProxy, /, key: Text) -> None: ...
    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail while this gate is closed."""
    def opening(self, message: Text = ...) -> Put:
        """Return the operation that opens the gate, for a transaction of your own."""
    def shutting(self) -> DeleteRange:
        """Return the operation that closes the gate, for a transaction of your own."""
    def open(self, message: Text = ...) -> None:
        """Open the gate. `message` is stored as the value of its key."""
    def shut(self) -> None:
        """Close the gate."""
    def is_open(self) -> bool:
        """Return whether the gate is open now."""
    def wait(self) -> KeyValue:
        """Wait until the gate is open."""

class SizeGate(Gate):
    """A gate that opens once the prefix `items` has `target` keys."""
    def __init__(
        self, client: Client | BlockingProxy, /, name: Text, items: Text, target: int
    ) -> None: ...

class Transaction:
    """Gives the function of `transact` access to keys. Unusable after the function has returned."""
    def get(self, key: Text) -> bytes | None:
        """Return the value of a key as this transaction sees it, or None if the key does not exist."""
    def put(self, key: Text, value: Text, *, lease: int = ...) -> None:
        """Write a key when the transaction is committed."""
    def delete(self, key: Text) -> None:
        """Delete a key when the transaction is committed."""

class View:
    """A local copy of keys that is updated inside `async with`, and reports when it is stale."""
    @property
    def revision(self) -> int:
        """The revision up to which changes are known."""
    @property
    def staleness(self) -> timedelta:
        """The time since the last message from the cluster; normally below about a second."""
    @property
    def error(self) -> CoordError | None:
        """Why the contents may be out of date, or None."""
    def patient(self) -> Self:
        """Let `async with` succeed while the cluster is unreachable, and return this view."""
    def until(self, holds: Callable[[], bool]) -> None:
        """Wait until `holds()` is true. It is checked whenever the contents or `error` change."""
    def __enter__(self) -> Self: ...
    def __exit__(self, *error: object) -> None: ...

def face(recipe: type) -> Callable[..., BlockingProxy]: ...
def transact[T](
    client: Client,
    work: Callable[[Transaction], T],
    isolation: Isolation = ...,
    *,
    max_attempts: int | None = ...,
) -> T: ...

RECIPES: dict[str, str]
