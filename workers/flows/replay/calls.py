"""A call of a durable function, and the sequence of calls that one task makes."""

import random
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from types import CodeType

from attrs import Factory, define

from coord.workers.flows.identity import Parts
from coord.workers.flows.records import FIRST_ROUND, Kind, Record, Status, short_name
from coord.workers.jobs.job import JOURNAL_FORMAT

Identity = tuple[str, str, bytes]  # label, function, digest
ENQUEUE_LABEL = "@enqueue."  # followed by the name of the first job
PATCH_LABEL = "@patch."  # followed by the name of the patch


@define
class TaskCalls:
    """The calls of one task in one round.

    Attributes:
        prefix: begins the names of their records: the round, and the path of the task.
        position: the position of the latest call.
        is_in_timeout: whether the latest call has claimed the record of a timeout.
        occurrences: how many calls of each identity were made.
        numbers: for each label, the count in the name of the latest new record.
    """

    prefix: str = FIRST_ROUND
    is_subtask: bool = False
    counts: Counter[str] = Factory(Counter)
    chance: random.Random | None = None
    position: float = 0
    is_in_timeout: bool = False
    occurrences: dict[Identity, int] = Factory(dict)
    numbers: dict[str, int] = Factory(dict)

    def name(self, label: str) -> str:
        """Count one more use of a label, such as a task's, and return PREFIX/LABEL#COUNT."""
        self.counts[label] += 1
        return f"{self.prefix}{label}#{self.counts[label]}"

    def subtask(self, label: str) -> "TaskCalls":
        """Return the `TaskCalls` of the next task that this one starts."""
        return TaskCalls(self.name(label) + "/", is_subtask=True)

    def restart(self, prefix: str) -> None:
        """Reset all counters and the random generator for the round with this prefix."""
        self.prefix = prefix
        self.counts = Counter()
        self.chance = None
        self.position = 0
        self.occurrences = {}
        self.numbers = {}


@define(eq=False)
class Call:
    """One call; see Record for the fields that it shares with its record.

    Attributes:
        code, offset: the function that makes it, and the instruction.
        unkeyed_digest: its digest in records from before the application had codecs.
        arguments: the arguments of a step or a child, by name.
        defaults: returns what `differing_arguments` needs for a record with these names.
        former_digests: returns the digests that it has in records of earlier versions.
        strict: see StepOptions.
        name: the name of its record, once it is matched.
        following: for a call without a record, the record that was next in its task.
        former_timeouts: the records of running timeouts that it is no longer within.
        may_read_key: whether it is a step that may read `flow.key`.
    """

    kind: Kind
    label: str
    line: str
    code: CodeType
    offset: int
    digest: bytes = b""
    unkeyed_digest: bytes = b""
    parts: Parts = Factory(dict)
    arguments: Mapping[str, object] = Factory(dict)
    defaults: Callable[[Iterable[str]], Mapping[str, bytes | None]] = dict.fromkeys
    former_digests: Callable[[], Iterable[bytes]] = tuple
    function: str = ""
    keyed_function: str = ""
    hint: bytes = b""
    strict: bool | None = None
    name: str = ""
    prefix: str = ""
    occurrence: int = 0
    position: float = 0
    following: str = ""
    former_timeouts: tuple[str, ...] = ()
    may_read_key: bool = False

    def __str__(self) -> str:
        return f"{short_name(self.name) or self.label} at {self.line}"

    @property
    def identity(self) -> Identity:
        """The label, function and argument digest, which identical calls share."""
        return self.label, self.function, self.digest

    def new_record(self, status: Status, now_unix_ms: int) -> Record:
        """Build the first record of this call."""
        return Record(
            self.kind, status, 0, now_unix_ms, 0, self.line, self.digest, function=self.function,
            occurrence=self.occurrence, position=self.position, hint=self.hint,
            keyed_function=self.keyed_function, format=JOURNAL_FORMAT, parts=self.parts,
        )  # fmt: skip
