"""Conditions of gates as values, and their evaluation. Without store or clock.

A condition that was met stays met while its gate counts from the same epoch. So the parts of
`AllOf` may be met in any order and at any distance. The revision at which the whole condition was
met follows from the revisions of its parts.

Conditions are stored as JSON: {"type":"all","of":[{"type":"size","items":"a/","target":3},...]}.
"""

from collections.abc import Iterator, Mapping
from itertools import count
from typing import TYPE_CHECKING

import msgspec

from coord.aliases import ALIAS, AliasedMeta, Duration
from coord.client import ops
from coord.errors import CoordError, ErrorCode
from coord.recipes.errors import NeverOpens
from coord.recipes.gates.condition_tree import Combination, refuse_namesakes, shape_error
from coord.recipes.gates.condition_tree import leaves as leaves

TARGET_MAX = 100_000_000  # more keys than fit into the memory of any member
LEAVES_MAX = 64  # each is watched while somebody waits
PRESENT_MAX = 4  # each is a transaction nested in every claim


class Size(msgspec.Struct, frozen=True, tag="size"):
    """The prefix `items` has at least `target` keys at the same time."""

    items: str
    target: int

    def __str__(self) -> str:
        return f"{self.target} under {self.items}"


class Present(msgspec.Struct, frozen=True, tag="present"):
    """An item is or was in the queue with this prefix. The other items wait until it has succeeded.

    `item` is the item's ID or, in an `IdQueue`, its name. With a name, you can wait for an item
    that does not exist yet.
    """

    queue: str
    item: str

    def __str__(self) -> str:
        return f"{self.item} in {self.queue}"


class Signal(msgspec.Struct, frozen=True, tag="signal"):
    """A program or a person has written the key `key`."""

    key: str

    def __str__(self) -> str:
        return f"signal {self.key}"


class Time(msgspec.Struct, metaclass=AliasedMeta, frozen=True, tag="time", omit_defaults=True):
    """The time `at_unix_ms` is reached, or `after` has passed since the gate was declared."""

    at_unix_ms: int = 0
    after_ms: int = 0
    if TYPE_CHECKING:
        after: Duration = ALIAS

    def due_unix_ms(self, since_unix_ms: int) -> int:
        """Return when the time is reached, for a gate that counts from `since_unix_ms`."""
        return self.at_unix_ms or since_unix_ms + self.after_ms

    def __str__(self) -> str:
        return f"time {self.at_unix_ms}" if self.at_unix_ms else f"{self.after_ms} ms"


class Opened(msgspec.Struct, frozen=True, tag="opened"):
    """The gate with this name is open."""

    gate: str

    def __str__(self) -> str:
        return f"gate {self.gate}"


class AnyOf(Combination, frozen=True, tag="any"):
    """At least one of the conditions is met."""

    of: tuple[Condition, ...]


class AllOf(Combination, frozen=True, tag="all"):
    """All of the conditions are met."""

    of: tuple[Condition, ...]


Leaf = Size | Present | Signal | Time | Opened
Condition = Leaf | AnyOf | AllOf


class Awaited(msgspec.Struct, frozen=True):
    """The `queue` and `item` of a `Present` condition, with the ID of the item that met it."""

    queue: str
    item: str
    id: str


class Met(msgspec.Struct, frozen=True, omit_defaults=True):
    """When a condition was met, at which revision, with what value, and by whom or what."""

    revision: int
    value: int
    by: str = ""
    unix_ms: int = 0
    awaited: tuple[Awaited, ...] = ()
    """In the opening of a gate: the items that must succeed before the rest of their queue."""


class ConditionState(msgspec.Struct, frozen=True):
    """The state of a condition. `of` has the states of its parts."""

    condition: str
    value: int
    target: int
    met: Met | None
    since_unix_ms: int
    of: tuple[ConditionState, ...] = ()

    def __str__(self) -> str:
        if not self.of:
            by = f" by {self.met.by}" if self.met is not None and self.met.by else ""
            return f"{self.value} of {self.condition}{by}"
        parts = "; ".join(map(str, self.of))
        return f"{self.value} of {self.condition} ({parts})"


def reached(condition: Condition, met: Mapping[int, Met]) -> Met | None:
    """Return when the whole condition was met, given the leaves that were met, or None."""
    return evaluate(condition, met, {}, 0).met


def decisive_items(condition: Condition, met: Mapping[int, Met]) -> dict[Present, Met]:
    """Return the `Present` parts by which the whole condition was met.

    Of an `AnyOf`, only the parts that were met first count.
    """

    def collect(part: Condition, state: ConditionState) -> Iterator[tuple[Present, Met]]:
        if state.met is None:
            return
        if isinstance(part, Present):
            yield part, state.met
        elif isinstance(part, Combination):
            for inner, inner_state in zip(part.of, state.of, strict=True):
                if inner_state.met is not None and inner_state.met.revision <= state.met.revision:
                    yield from collect(inner, inner_state)

    return dict(collect(condition, evaluate(condition, met, {}, 0)))


def evaluate(
    condition: Condition, met: Mapping[int, Met], values: Mapping[int, int], since_unix_ms: int
) -> ConditionState:
    """Return the state of a condition.

    Args:
        condition: the whole condition.
        met: the leaves that were met, by number.
        values: the values of all leaves, by number: a count, a time, or 0 or 1.
        since_unix_ms: when the gate began to wait for it.
    """
    numbers = count()

    def evaluate_part(part: Condition) -> ConditionState:
        if isinstance(part, Combination):
            parts = tuple(map(evaluate_part, part.of))
            moments = [part_state.met for part_state in parts if part_state.met is not None]
            moments.sort(key=lambda moment: moment.revision)
            words = f"{part.kind} {part.needed}"
            whole = part.met_at(moments)
            return ConditionState(words, len(moments), part.needed, whole, since_unix_ms, parts)
        number = next(numbers)
        match part:
            case Size(_, target):
                words = str(part)
            case Time():
                target = part.due_unix_ms(since_unix_ms)
                words = str(target)
            case _:
                target = 1
                words = f"1: {part}"
        return ConditionState(words, values.get(number, 0), target, met.get(number), since_unix_ms)

    return evaluate_part(condition)


def check_condition(condition: Condition) -> None:
    """Refuse a condition that can never be met or that is too large.

    Raises:
        NeverOpens: a target is below 1 or larger than any store, a condition has no parts or no
            name, a time is invalid, or there are too many parts or levels.
        Misuse: it is a condition of `coord.workers`.
    """
    refuse_namesakes(condition, "coord.recipes")
    if wrong := shape_error(condition, LEAVES_MAX):
        raise NeverOpens(wrong)
    parts = leaves(condition)
    items = sum(isinstance(part, Present) for part in parts)
    if items > PRESENT_MAX:
        raise NeverOpens(f"{items} items to wait for; the maximum is {PRESENT_MAX}")
    for part in parts:
        _check_leaf(part)


def _check_leaf(leaf: Leaf) -> None:
    match leaf:
        case Size(_, target) if target < 1:
            raise NeverOpens(f"a gate's target must be at least 1, got {target}")
        case Size(_, target) if target > TARGET_MAX:
            raise NeverOpens(f"a gate's target must be at most {TARGET_MAX}, got {target}")
        case Size(name) | Signal(name) | Opened(name) | Present(name):
            _check_name(name)
            if isinstance(leaf, Present) and (not leaf.item or "/" in leaf.item):
                raise NeverOpens(f"item {leaf.item!r} must not be empty or contain a slash")
        case Time(at, after) if min(at, after) < 0 or (at > 0) == (after > 0):
            raise NeverOpens(
                f"a time condition needs either at_unix_ms or after_ms above 0; got {at} and "
                f"{after}"
            )
        case Time():
            pass
        case _:
            raise NeverOpens(f"{type(leaf).__name__} is not a condition")


def _check_name(name: str) -> None:
    try:
        ops.key_bytes(name)
    except (CoordError, UnicodeEncodeError) as error:
        raise NeverOpens(
            f"{name[:80]!r} cannot be the name of a key", ErrorCode.INVALID_OPTION
        ) from error
