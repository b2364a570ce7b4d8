"""A call of a durable function, and the sequence of calls that one task makes."""

import random
from collections import Counter
from types import CodeType

from attrs import Factory, define

from coord.workers.flows.records import FIRST_ROUND, Kind, Record, Status, short_name

Identity = tuple[str, str, bytes]  # label, function, digest
ENQUEUE_LABEL = "@enqueue."  # followed by the name of the first job


@define
class DrawSite:
    """A line that draws random values: its last recorded draw, and its own generator, if any."""

    call: "Call"
    count: int
    source: random.Random | None


@define
class Strand:
    """The calls of one task in one round.

    Attributes:
        prefix: begins the names of their records: the round, and the path of the task.
        position: that of the latest call.
        occurrences: how many calls of each identity were made.
        numbers: for each label, the count in the name of the latest new record.
        draw_sites: the lines that have drawn random values, by label and the names in them.
        shifted: the labels of the draws that no longer follow their sequence.
    """

    prefix: str = FIRST_ROUND
    is_subtask: bool = False
    counts: Counter[str] = Factory(Counter)
    chance: random.Random | None = None
    position: float = 0
    occurrences: dict[Identity, int] = Factory(dict)
    numbers: dict[str, int] = Factory(dict)
    draw_sites: dict[tuple[str, frozenset[str]], DrawSite] = Factory(dict)
    shifted: set[str] = Factory(set)

    def name(self, label: str) -> str:
        """Return the next name with a label, for what is only counted, such as a task."""
        self.counts[label] += 1
        return f"{self.prefix}{label}#{self.counts[label]}"

    def subtask(self, label: str) -> "Strand":
        """Return the strand of the next task that this one starts."""
        return Strand(self.name(label) + "/", is_subtask=True)

    def restart(self, prefix: str) -> None:
        """Count anew, in another round."""
        self.prefix, self.counts, self.chance = prefix, Counter(), None
        self.position, self.occurrences, self.numbers = 0, {}, {}
        self.draw_sites, self.shifted = {}, set()


@define
class Call:
    """One call; see Record for the fields that it shares with its record.

    Attributes:
        code, offset: the function that makes it, and the instruction.
        former_digests: the digests it has in records from before codecs, or of version 0.3.0.
        strict: see StepOptions.
        duration_ms: the length of a sleep, which alone tells those of version 0.3.0 apart.
        name: the name of its record, once it is matched.
        is_inserted: whether it has no record, although calls that follow it have.
        may_read_key: whether it is a step that may read `flow.key`.
    """

    kind: Kind
    label: str
    line: str
    code: CodeType
    offset: int
    digest: bytes = b""
    former_digests: tuple[bytes, ...] = ()
    function: str = ""
    hint: bytes = b""
    strict: bool | None = None
    duration_ms: float | None = None
    name: str = ""
    occurrence: int = 0
    position: float = 0
    is_inserted: bool = False
    may_read_key: bool = False
    keyed_function: str = ""
    constants: bytes = b""

    def __str__(self) -> str:
        return f"{short_name(self.name) or self.label} at {self.line}"

    @property
    def prefix(self) -> str:
        """The prefix of its strand, once it is matched."""
        return self.name[: self.name.rfind("/") + 1]

    @property
    def identity(self) -> Identity:
        """What tells it from other calls, apart from their order."""
        return self.label, self.function, self.digest

    def new_record(self, status: Status, now_unix_ms: int) -> Record:
        """Return its first record."""
        return Record(
            self.kind, status, 0, now_unix_ms, 0, self.line, self.digest, function=self.function,
            occurrence=self.occurrence, position=self.position, hint=self.hint,
            keyed_function=self.keyed_function, constants=self.constants,
        )  # fmt: skip
