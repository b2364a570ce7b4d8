"""A call of a durable function, and the sequence of calls that one task makes.

A *call* is something that the function asks of its flow, such as a step, a sleep or an enqueue. Its
*record* in the journal is named ROUND/TASK/LABEL#COUNT. A *round* is one iteration of a durable
loop, and a *task* is the function itself or a concurrent task that it starts. On a replay,
`matching` finds each call's record by the call's identity and position, not by that name.
"""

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
        is_subtask: False for the task of the function itself.
        counts: how often `name` was called with each label. Matched calls use `numbers` instead.
        chance: the generator of `flow.random`; None until its first use.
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

    def subtask(self, label: str) -> TaskCalls:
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
    """One call in the current run. `new_record` copies the fields that the journal keeps.

    Attributes:
        kind: what it is, such as a step or a sleep.
        label: the name of a step; for other calls, a text that starts with "@".
        line: where it is made, as FILE:LINE.
        code, offset: the function that makes it, and the instruction.
        digest: a hash of its arguments.
        unkeyed_digest: its digest in records from before the application had codecs.
        parts: a hash of each argument, so that a difference can be named.
        arguments: the arguments of a step or a child, by name.
        defaults: given the argument names of a record, returns the hashes of the defaults that the
            function has now; None for an argument without one.
        former_digests: returns the digests that it has in records of earlier versions.
        function: the qualified name of a step's function; "" for other calls, and with a key.
        keyed_function: the function of a step that has a key. It is not part of the identity.
        hint: further evidence of its identity, such as the length of a timeout; see `Record`.
        strict: the step's option for arguments that differ from the record; see `StepOptions`.
        name: the name of its record, once it is matched.
        prefix: the `TaskCalls.prefix` of its task.
        occurrence: its number among the identical calls of its task.
        position: its place among all calls of its task; a fraction if new code has inserted it.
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
