"""What can be declared: the interface of schedules, gates and limits, and the stored record."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable
from typing import ClassVar, Self

import msgspec
from attrs import evolve, frozen

from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.reconcile.merge import Fields

WITH_CONFLICTS = b'{"conflicts"'


class Kind[T](ABC):
    """Describes how one kind of definition is encoded, split into fields, and written.

    A *source* is an application or a file that declares definitions. People can also edit them
    manually, and the resulting difference is *drift*. A *switch* is a field, such as a pause, that
    both a source and a person can turn on.
    """

    name: ClassVar[str]
    stored_as: ClassVar[type[msgspec.Struct]]
    switches: ClassVar[frozenset[str]] = frozenset()
    """The names of the switches. Their manual edits do not prevent removal by the source."""
    unreported_switches: ClassVar[frozenset[str]] = frozenset()
    """The switches whose differences are not reported as drift."""

    @abstractmethod
    def key(self, name: str) -> bytes:
        """Return the key of a definition."""

    @abstractmethod
    def encode(self, value: T) -> bytes:
        """Return a definition as stored."""

    @abstractmethod
    def decode(self, stored: bytes) -> T | None:
        """Return a definition; None if it is unreadable."""

    @abstractmethod
    def fields(self, value: T) -> Fields:
        """Return the parts of a definition that can be changed separately."""

    @abstractmethod
    def build(self, name: str, fields: Fields) -> T:
        """Build a definition from its fields; raise Misuse if they contradict each other."""

    @abstractmethod
    async def write(self, name: str, old: T | None, new: T | None, by: str, why: str) -> PendingTxn:
        """Build the transaction that replaces `old` with `new`; None means no definition.

        Raises:
            NotDone: the new one cannot be stored now.
        """

    async def normalize(self, value: T) -> T:
        """Return a definition in the form in which it would be stored."""
        return value

    def list_older_forms(self, value: T) -> Iterable[T]:
        """Return a definition as earlier releases would have stored it, newest first."""
        return ()

    def groups(self, stored: Fields, declared: Fields) -> Iterable[Collection[str]]:
        """Return the groups of fields that a merge must take entirely from one version."""
        return ()

    def is_same_entry(self, stored: T, declared: T) -> bool:
        """Tell whether another source's declaration of this name means the stored entry."""
        return True

    def check_comparable(self, stored: T, declared: T) -> None:  # noqa: B027
        """Raise Misuse if this process cannot tell how two versions differ."""

    async def find_blocked_fields(self, stored: T, new: T) -> Collection[str]:
        """Return the fields whose change needs a person's decision, and so becomes a conflict."""
        return ()

    async def read_manual_switches(self, name: str, stored: T) -> Callable[[T], T] | None:
        """Return a function that applies the switches which people have set; None without any.

        Values alone cannot show them: a person's pause equals the one that the source declared.
        """
        return None

    def recording_switches(self, declared: T) -> Kind[T]:
        """Return a kind whose `write` also records the switches that the source now asks for.

        While a manual switch is on, the stored value does not show what applies after it.
        """
        return self

    async def versions(self, name: str) -> list[T]:
        """Return the earlier versions of a definition, if they are kept."""
        return []


@frozen
class Definition[T]:
    """A schedule, gate or limit as its source declares it.

    Attributes:
        kind, name: identify the definition.
        value: the checked definition; None if the source no longer declares it.
        overwrite: whether it replaces manual edits.
        unstated: fields that the source says nothing about, and that overwriting leaves alone.
        by, why: author and reason, for the history.
        may_keep_older_defaults: whether a user who may not change it can repeat it, although it
            was stored with the defaults of an earlier release.
        recreates: whether it creates the definition again if a person has removed it.
    """

    kind: Kind[T]
    name: str
    value: T | None
    overwrite: bool = False
    unstated: frozenset[str] = frozenset()
    by: str = ""
    why: str = ""
    may_keep_older_defaults: bool = False
    recreates: bool = False

    def with_defaults(self, overwrite: bool = False, by: str = "", why: str = "") -> Self:
        """Return a copy that uses the source's settings where this definition has none."""
        return evolve(
            self, overwrite=self.overwrite or overwrite, by=self.by or by, why=self.why or why
        )


class LastDeclared(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """The record under ``declared/KIND/NAME``.

    Attributes:
        value: the encoded definition, as it was declared last.
        source: the source that owns the definition and can remove it; "" for none.
        conflicts: the fields in which a change of the source conflicts with a manual edit.
        has_left: whether the source has deleted the definition, but a manual edit keeps it.
    """

    conflicts: tuple[str, ...] = ()  # first, so that the store can filter by WITH_CONFLICTS
    value: bytes
    source: str = ""
    has_left: bool = False


def decode_record(stored: bytes) -> LastDeclared | None:
    """Return a decoded record; None if it is unreadable."""
    try:
        return msgspec.json.decode(stored, type=LastDeclared)
    except UNREADABLE:
        return None


def all_records(places: Places) -> bytes:
    """Return the prefix of the records of all kinds."""
    return places.space + b"declared/"


def record_key(places: Places, kind: str, name: str = "") -> bytes:
    """Return the key of a record; without a name, the prefix of those of a kind."""
    return all_records(places) + f"{kind}/{name}".encode()
