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

    CAME = "came"
    CHANGED = "changed"  #: its value changed
    LEFT = "left"  #: its key was deleted or its lease revoked
    VANISHED = "vanished"  #: its lease expired


What = ChangeKind  # its former name


@frozen
class KeyChange:
    """One change: name, what happened, value (the last one if it is gone), and revision."""

    name: str
    what: ChangeKind
    value: bytes
    revision: int


Sighting = KeyChange  # its former name


Handler = Callable[[KeyChange], object]


class Monitor(View):
    """Calls handlers when keys under a prefix appear, change or disappear.

    Use as `async with Monitor(client, "services/") as monitor`.
    """

    def __init__(self, client: KeyStore, prefix: Text) -> None:
        self._prefix = ops.key_bytes(prefix)
        super().__init__(client, prefix)
        self._handlers: list[tuple[frozenset[ChangeKind], Handler]] = []
        self._seen: dict[bytes, tuple[int, bytes]] = {}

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
            known = self._seen.get(kv.key)
            if event.kind is EventKind.PUT:
                self._seen[kv.key] = (kv.create_revision, kv.value)
                if known is not None and known[0] != kv.create_revision:
                    # It was deleted and created again between two reads, without a watch in
                    # between.
                    self._dispatch(kv.key, ChangeKind.LEFT, known[1], kv.mod_revision)
                    known = None
                what = ChangeKind.CAME if known is None else ChangeKind.CHANGED
                self._dispatch(kv.key, what, kv.value, kv.mod_revision)
            elif known is not None:
                del self._seen[kv.key]
                what = ChangeKind.VANISHED if event.cause is Cause.EXPIRED else ChangeKind.LEFT
                self._dispatch(kv.key, what, known[1], kv.mod_revision)

    def _dispatch(self, key: bytes, what: ChangeKind, value: bytes, revision: int) -> None:
        sighting = KeyChange(self._name(key), what, value, revision)
        for wanted, handler in self._handlers:
            if what in wanted:
                self._calls.notify_soon(handler, sighting)

    def _name(self, key: bytes) -> str:
        return key.removeprefix(self._prefix).decode(errors="replace")
