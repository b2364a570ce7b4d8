"""Gates as they are stored, read and explained."""

import msgspec
from attrs import frozen

from coord.protocol.model import KeyValue
from coord.protocol.requests import RangeReply, Reply
from coord.recipes.gates.condition_reads import Epoch
from coord.recipes.gates.conditions import Condition, ConditionState, Met
from coord.recipes.parts.decoding import UNREADABLE


class Declared(msgspec.Struct, frozen=True, omit_defaults=True):
    """The declaration of a gate. `since_unix_ms` is the time at which it was declared."""

    condition: Condition
    since_unix_ms: int
    queue: str = ""
    """For a gate that closes again, the prefix of its queue."""
    strict: bool = False
    """False if 0.13.0 or an earlier version declared it, with weaker rules: `Present` only orders
    the claims, and the gate of a queue binds only `coord items take`."""


class Explanation(msgspec.Struct, frozen=True):
    """What a gate waits for, and how far that is.

    Attributes:
        gate: the name of the gate.
        verdict: the state of its condition, with all parts.
        since_unix_ms: when it was declared, or 0 if it was not.
        opening: its latest opening.
        shuts_again: whether it opens for one batch at a time.
    """

    gate: str
    verdict: ConditionState
    since_unix_ms: int
    opening: Met | None
    shuts_again: bool = False

    @property
    def value(self) -> int:
        """The current value of the condition."""
        return self.verdict.value

    @property
    def target(self) -> int:
        """The value at which the condition is met."""
        return self.verdict.target

    @property
    def is_open(self) -> bool:
        """Whether the gate is open permanently."""
        return self.opening is not None and not self.shuts_again

    def __str__(self) -> str:
        if self.is_open and self.opening is not None:
            return f"{self.gate}: open since revision {self.opening.revision} ({self.verdict})"
        return f"{self.gate}: shut, {self.verdict}"


@frozen
class GateReading:
    """A gate as it was at one revision."""

    revision: int
    latch: KeyValue | None
    declared: Declared | None
    epoch: Epoch
    met: dict[int, Met]
    values: dict[int, int]

    @property
    def opening(self) -> Met | None:
        """The value of the latch, if it exists."""
        return decoded(self.latch, Met)

    @property
    def latch_revision(self) -> int:
        """The revision at which the gate was last opened, or 0."""
        return 0 if self.latch is None else self.latch.mod_revision


def all_of(reply: Reply) -> tuple[KeyValue, ...]:
    """Return the keys of a read's answer."""
    assert isinstance(reply, RangeReply)
    return reply.kvs


def decoded[T](kv: KeyValue | None, kind: type[T]) -> T | None:
    """Decode the value of a key. Return None if there is no key or it has another format."""
    if kv is None:
        return None
    try:
        return msgspec.json.decode(kv.value, type=kind)
    except UNREADABLE:
        return None
