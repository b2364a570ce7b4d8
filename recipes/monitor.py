"""Monitor: reports when keys appear, are deleted, or expire with their lease.

docs/recipes/monitor.md has the guarantees and caveats.

Cost: one read and one watch, however many keys are watched. The owners renew the leases, not the
monitor.
"""

from collections.abc import Callable
from enum import Enum

from attrs import frozen

from coord.client import ops
from coord.client.concurrency.callbacks import check_callback
from coord.client.ops import Text
from coord.protocol.model import Cause, Event, EventKind
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.view import View


class ChangeKind(Enum):
    """What happened to a key."""

    CAME = "came"  #: it was created
    CHANGED = "changed"  #: its value changed
    LEFT = "left"  #: its key was deleted or its lease revoked
    VANISHED = "vanished"  #: its lease expired


@frozen
class KeyChange:
    """One change: name, what happened, value (the last one if it is gone), and revision."""

    name: str
    what: ChangeKind
    value: bytes
    revision: int


Handler = Callable[[KeyChange], object]


class Monitor(View):
    """Calls handlers when keys under a prefix appear, change or disappear.

    Use as `async with Monitor(client, "services/") as monitor`.
    """

    def __init__(self, client: KeyStore, prefix: Text) -> None:
        self._prefix = ops.key_bytes(prefix)
        super().__init__(client, prefix)
        self._handlers: list[tuple[frozenset[ChangeKind], Handler]] = []
        self._seen: dict[bytes, tuple[int, bytes]] = {}  # creation revision and value, by key

    @property
    def present(self) -> tuple[str, ...]:
        """The names of the existing keys."""
        return tuple(self._name(key) for key in sorted(self._keys))

    def on(self, handler: Handler, *whats: ChangeKind) -> None:
        """Call `handler` on the event loop for each change, or only for the given kinds.

        An exception from a handler goes to the loop's exception handler and affects nothing else.
        Calls to an async handler run one at a time. Keys that exist at the start are not reported;
        see `present`.
        """
        check_callback("handler", handler, may_be_async=True)
        self._handlers.append((frozenset(whats or ChangeKind), handler))

    def _reset(self) -> None:
        keys = self._mirror.keys
        self._seen = {key: (kv.create_revision, kv.value) for key, kv in keys.items()}

    def _take(self, events: tuple[Event, ...]) -> None:
        for event in events:
            kv = event.kv
            previous = self._seen.get(kv.key)
            if event.kind is EventKind.PUT:
                self._seen[kv.key] = (kv.create_revision, kv.value)
                if previous is not None and previous[0] != kv.create_revision:
                    # It was deleted and created again between two reads, without a watch in
                    # between.
                    self._dispatch(kv.key, ChangeKind.LEFT, previous[1], kv.mod_revision)
                    previous = None
                kind = ChangeKind.CAME if previous is None else ChangeKind.CHANGED
                self._dispatch(kv.key, kind, kv.value, kv.mod_revision)
            elif previous is not None:
                del self._seen[kv.key]
                kind = ChangeKind.VANISHED if event.cause is Cause.EXPIRED else ChangeKind.LEFT
                self._dispatch(kv.key, kind, previous[1], kv.mod_revision)

    def _dispatch(self, key: bytes, kind: ChangeKind, value: bytes, revision: int) -> None:
        change = KeyChange(self._name(key), kind, value, revision)
        for kinds, handler in self._handlers:
            if kind in kinds:
                self._calls.notify_soon(handler, change)

    def _name(self, key: bytes) -> str:
        return key.removeprefix(self._prefix).decode(errors="replace")
