"""The names and identities of calls."""

import random
from collections import Counter

from attrs import Factory, define

from coord.workers.flows.records import (
    FIRST_ROUND,
    Kind,
    short_name,
)


@define
class Strand:
    """Names the calls of one task; `prefix` is its round and the path of the task."""

    prefix: str = FIRST_ROUND
    is_subtask: bool = False
    counts: Counter[str] = Factory(Counter)
    chance: random.Random | None = None

    def name(self, label: str) -> str:
        """Return the name of the next call with a label."""
        self.counts[label] += 1
        return f"{self.prefix}{label}#{self.counts[label]}"

    def subtask(self, label: str) -> "Strand":
        """Return the strand of the next task that this one starts."""
        return Strand(self.name(label) + "/", is_subtask=True)

    def restart(self, prefix: str) -> None:
        """Count anew, in another round."""
        self.prefix, self.counts, self.chance = prefix, Counter(), None


@define
class Call:
    """One call of the function; `is_strict` if it must have the recorded arguments."""

    name: str
    kind: Kind
    line: str
    digest: bytes = b""
    is_strict: bool = False

    def __str__(self) -> str:
        return f"{short_name(self.name)} at {self.line}"
