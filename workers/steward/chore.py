"""Interfaces of the steward's chores, which run while the steward is in office.

Every transaction of a chore contains `Term.guard()`, so that a steward that was replaced without
noticing changes nothing.
"""

import asyncio
from typing import Protocol

from attrs import field, frozen

from coord.protocol.requests import Compare
from coord.workers.interfaces import JobClient
from coord.workers.model.places import Places


class Office(Protocol):
    """The leadership on which a term is based."""

    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once this leadership has ended."""
        ...


@frozen
class Term:
    """One term of a steward.

    Attributes:
        client: connection to the store.
        places: the keys of the space.
        office: the leadership, won in an election.
        lost: set when the term has ended, as far as this process knows; only the guard is certain.
    """

    client: JobClient
    places: Places
    office: Office
    lost: asyncio.Event = field(factory=asyncio.Event)

    def guard(self) -> Compare:
        """Return the condition that every transaction must contain."""
        return self.office.guard()


class Chore(Protocol):
    """Work that exactly one process must do at a time."""

    @property
    def name(self) -> str:
        """Its name in log lines."""
        ...

    async def run(self, term: Term) -> None:
        """Do the work until cancelled at the end of the term.

        Any exception is logged, and the chore is run again after a pause. A chore keeps no state
        that it could not read from the store again. If it returns, it has nothing more to do in
        this term.
        """
        ...
