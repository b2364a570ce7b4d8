"""Gates: named conditions that can keep a queue closed, evaluated by the steward.

gate/now/NAME/spec           its definition                               value: Gate
gate/now/NAME/state          closed or open, since when, why              value: GateState
gate/now/NAME/signal/SIGNAL  a signal given to it                         value: SignalRecord
gate/now/NAME/mark           how far it has counted, if it rearms         value: Mark
gate/history/NAME/SEQ        its history, oldest event first              value: GateEvent
queue/Q/shut/gate-NAME       exists while the gate keeps queue Q closed to new jobs
"""

from typing import Any, Literal, cast, get_args

import msgspec
from attrs import frozen

from coord.aliases import from_data
from coord.errors import ErrorCode, error_from
from coord.recipes.gates.condition_tree import refuse_namesakes
from coord.workers.gates.conditions import (
    Arrived,
    Condition,
    Drained,
    RunDone,
    Signal,
    StoreLeaf,
    Time,
    Timeout,
    as_seconds,
    check,
    leaves,
    refuse_seconds,
    timeout_ms,
)
from coord.workers.jobs.calls.checks import TIME_MS_MAX, check_types, check_whole
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.fields.unknown_fields import Rewritten, decode_as
from coord.workers.jobs.keys import Places

ALLOWED = (*(kind for kind in get_args(StoreLeaf) if kind is not RunDone), Signal, Time)
NOTE_CHARS_MAX = 1000


class Gate(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The definition of a gate.

    Attributes:
        name: its name.
        condition: the condition that opens it.
        queue: no job is claimed from this queue while the gate is closed; "" for none.
        rearm: when an open gate closes again. "never": it stays open. "empty": it admits one batch.
            It opens only if jobs wait in its queue, uses up its signals, and closes when those jobs
            have been claimed. "unmet": it closes as soon as its condition does not hold.
        note: a description to display.
        hold_returned: with "empty", jobs of a batch that return to the queue after the gate has
            closed, such as retries, wait for the next batch. Otherwise they pass.
        admit_late: with "empty", jobs that arrive while the gate is open join the batch, and its
            signals last until it closes. Otherwise they wait for the next batch.
        timeout: with "never", the gate fails if it stays closed for this long; 0 for no limit.
    """

    name: str
    condition: Condition
    queue: str = ""
    rearm: Literal["never", "empty", "unmet"] = "never"
    note: str = ""
    hold_returned: bool = False
    admit_late: bool = False
    timeout: Timeout = 0

    def __post_init__(self) -> None:
        as_seconds(self, "timeout")

    @property
    def awaited(self) -> list[Arrived]:
        """The `Arrived` leaves, whose jobs must succeed before the gate opens."""
        return [leaf for leaf in leaves(self.condition) if isinstance(leaf, Arrived)]


class GateState(Rewritten, msgspec.Struct, frozen=True, omit_defaults=True):
    """The state of a gate.

    Attributes:
        is_open: whether it is open.
        since_unix_ms: since when.
        by: what caused this state, as text.
        by_hand: whether a user opened it; it then stays open until a user closes or redefines it.
        openings: how often it has opened.
        batch_revision: the jobs that were in line at this revision are released, and no others,
            whether the gate is open or not. 0 if an open gate lets every job pass.
        first: the jobs that it has waited for, which pass alone; it opens once they have succeeded.
        has_failed: whether it has timed out, or an awaited job was deleted. It then stays closed
            until a user opens it, or restarts the wait by closing or redefining it.
        is_split: whether it has opened for a part of a call of `enqueue_many` that waits for room.
            The rest belongs to the same batch, and is released without the condition.
        is_prepared: whether the jobs that come `first` have succeeded, and the batch is to come.
    """

    is_open: bool
    since_unix_ms: int
    by: tuple[str, ...] = ()
    by_hand: bool = False
    openings: int = 0
    batch_revision: int = 0
    first: tuple[str, ...] = ()
    has_failed: bool = False
    is_split: bool = False
    is_prepared: bool = False

    @property
    def is_open_to_all(self) -> bool:
        """Whether the gate lets every job pass, rather than only the members of a batch."""
        return self.is_open and not self.batch_revision

    @property
    def word(self) -> str:
        """The state's name: "open", "failed" or "shut"."""
        if self.is_open:
            return "open"
        return "failed" if self.has_failed else "shut"


class GateEvent(msgspec.Struct, frozen=True, omit_defaults=True):
    """An event in the history of a gate: "set", "signal", "opened", "shut", "failed".

    `user` is the user who caused it; "" if it was none or is unknown.
    """

    unix_ms: int
    what: str
    by: tuple[str, ...] = ()
    user: str = ""


def check_gate(gate: Gate) -> None:
    """Refuse a gate that is invalid or can never open.

    Raises:
        Misuse: the message says what is wrong.
    """
    refuse_namesakes(gate, "coord.workers")
    refuse_namesakes(gate.condition, "coord.workers")
    check_types("gate", gate)
    check_name("gate", gate.name)
    label = f"gate {gate.name!r}"
    check(label, gate.condition, ALLOWED)
    refuse_seconds(label, gate.condition)
    if gate.queue:
        check_name("queue", gate.queue)
    if Drained(gate.queue) in leaves(gate.condition):
        detail = f"{label}: queue {gate.queue} cannot drain while this gate keeps it closed"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    if gate.rearm == "empty" and not gate.queue:
        detail = f"{label}: rearm 'empty' needs the `queue` whose jobs it releases"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    if gate.hold_returned and gate.rearm != "empty":
        detail = f"{label}: hold_returned needs rearm 'empty'; other gates hold back every job"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    if gate.admit_late and gate.rearm != "empty":
        detail = f"{label}: admit_late needs rearm 'empty'; other gates admit every job while open"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    check_whole(f"{label}: timeout, in ms", timeout_ms(gate.timeout), 0, TIME_MS_MAX)
    if gate.timeout and gate.rearm != "never":
        detail = f"{label}: timeout needs rearm 'never'; Waited limits the wait of a batch"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    for leaf in leaves(gate.condition):
        if isinstance(leaf, Arrived) and (leaf.queue != gate.queue or gate.rearm == "unmet"):
            detail = (
                f"{label}: Arrived needs a gate of queue {leaf.queue}, "
                "with rearm 'never' or 'empty'"
            )
            raise error_from(ErrorCode.INVALID_OPTION, detail)
    if len(gate.note) > NOTE_CHARS_MAX:
        detail = (
            f"{label}: the note has {len(gate.note)} characters; the maximum is {NOTE_CHARS_MAX}"
        )
        raise error_from(ErrorCode.INVALID_OPTION, detail)


@frozen
class GatePlaces:
    """The keys of all gates of a space."""

    space: Places

    @property
    def now(self) -> bytes:
        """The prefix of the definitions and states of all gates."""
        return self.space.gates + b"now/"

    def gate(self, name: str) -> bytes:
        """Return the prefix of one gate."""
        return self.now + name.encode() + b"/"

    def spec(self, name: str) -> bytes:
        """Return the key of a gate's definition."""
        return self.gate(name) + b"spec"

    def state(self, name: str) -> bytes:
        """Return the key of a gate's state."""
        return self.gate(name) + b"state"

    def mark(self, name: str) -> bytes:
        """Return the key that says how far a gate has counted; see `windows`."""
        return self.gate(name) + b"mark"

    def signals(self, name: str) -> bytes:
        """Return the prefix of the signals given to a gate."""
        return self.gate(name) + b"signal/"

    def history(self, name: str) -> bytes:
        """Return the prefix of a gate's history."""
        return self.space.gates + b"history/" + name.encode() + b"/"

    def shut(self, gate: Gate) -> bytes:
        """Return the key with which a gate keeps its queue closed."""
        return self.space.queue(gate.queue).shut + b"gate-" + gate.name.encode()


def encode(value: Gate | GateState | GateEvent) -> bytes:
    """Encode a gate's definition, state or event as JSON for storage."""
    return msgspec.json.encode(value)


def decode[V](value: bytes, kind: type[V]) -> V | None:
    """Return a decoded value; None if it is not of this type."""
    return decode_as(value, kind)


def parse_condition(text: str | bytes) -> Condition:
    """Return the condition in a JSON text, unchecked.

    Raises:
        Misuse: the text is not a condition; the message says where it is wrong.
    """
    try:
        condition: Condition = from_data(msgspec.json.decode(text), cast("Any", Condition))
    except (msgspec.MsgspecError, RecursionError) as error:
        raise error_from(ErrorCode.INVALID_OPTION, f"no condition: {error}") from None
    return condition
