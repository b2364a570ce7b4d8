"""What one member of a partitioner knows of its keys, and which items it should hold. No I/O.

A changed claim, value or error concerns only its own item. Only `divide` goes through all items.
"""

from collections.abc import Iterable

from coord.errors import Misuse
from coord.protocol.model import Event, EventKind, KeyValue
from coord.recipes.division import Division
from coord.recipes.partitions.keys import CLAIMS, ERRORS, ITEMS, MEMBERS, item_key, item_text
from coord.recipes.parts.line import lease_name


class PartitionView:
    """The keys under `prefix`, as known to the member with `lease`. It starts with `keys`.

    Attributes:
        items, claims, errors: the keys in each place, by item.
        members: the keys of the members, by lease name.
        is_divided: False if an item or a member has come or gone since the last `divide`.
    """

    def __init__(
        self, prefix: bytes, lease: int, division: Division, keys: Iterable[KeyValue]
    ) -> None:
        self.items: dict[str, KeyValue] = {}
        self.claims: dict[str, KeyValue] = {}
        self.errors: dict[str, KeyValue] = {}
        self.is_divided = False
        self._prefix = prefix
        self._me = item_text(lease_name(lease))
        self._division = division
        self.members: dict[str, KeyValue] = {}
        self._assigned: frozenset[str] = frozenset()
        self._concerned: set[str] = set()
        for kv in keys:
            self._take(kv, is_there=True)

    def wants(self, item: str) -> bool:
        """Tell whether the item exists, and the last division has assigned it to this member."""
        return item in self._assigned and item in self.items

    def take(self, events: Iterable[Event]) -> None:
        """Apply changes in their order."""
        for event in events:
            self._take(event.kv, is_there=event.kind is EventKind.PUT)

    def divide(self) -> None:
        """Assign the items to the members."""
        members = {lease: item_text(kv.value) for lease, kv in self.members.items()}
        assigned = frozenset(self._division.divide(self.items, members).get(self._me, ()))
        self._concerned |= assigned ^ self._assigned
        self._assigned = assigned
        self.is_divided = True

    def concerned(self) -> set[str]:
        """Return the items whose keys or assignment have changed since the last call."""
        concerned, self._concerned = self._concerned, set()
        return concerned

    def _take(self, kv: KeyValue, *, is_there: bool) -> None:
        place, _, raw = kv.key.removeprefix(self._prefix).partition(b"/")
        name = item_text(raw)
        if place == MEMBERS:
            self.is_divided = False
            _set(self.members, name, kv, is_there)
        elif place in (CLAIMS, ERRORS):
            self._concerned.add(name)
            _set(self.claims if place == CLAIMS else self.errors, name, kv, is_there)
        elif place == ITEMS and self._can_take(name):
            self._concerned.add(name)
            self.is_divided &= is_there and name in self.items
            _set(self.items, name, kv, is_there)

    def _can_take(self, item: str) -> bool:
        """Tell whether an item's name is valid. Invalid items are ignored."""
        try:
            item_key(self._prefix, CLAIMS, item)
        except Misuse:
            return False
        return True


def _set(known: dict[str, KeyValue], name: str, kv: KeyValue, is_there: bool) -> None:
    if is_there:
        known[name] = kv
    else:
        known.pop(name, None)
