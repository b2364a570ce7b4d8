"""The keys of schedules in the store.

schedule/spec/NAME           its definition                              value: Schedule
schedule/state/NAME          the state of its due times                  value: State
schedule/history/NAME/SEQ    each edit, in order                         value: Edit
schedule/fired/NAME/N/ID     its last jobs, N is their number            value: Firing
schedule/backfill/NAME       past due times to fire again                value: Backfill
unique/schedule.NAME/ID      its job that has not ended, unless it allows overlap

SEQ and ID are assigned by the store; ID is that of a job or of a pipeline. State and history remain
when a schedule is removed.
"""

from attrs import frozen

from coord.workers.jobs.keys import Places
from coord.workers.jobs.keys import unique_of as unique_of

FIRINGS_KEPT = 10


@frozen
class SchedulePlaces:
    """The keys of all schedules of a space."""

    space: Places

    @property
    def specs(self) -> bytes:
        """The prefix of all schedules."""
        return self.space.schedules + b"spec/"

    @property
    def states(self) -> bytes:
        """The prefix of all states."""
        return self.space.schedules + b"state/"

    @property
    def histories(self) -> bytes:
        """The prefix of all edits."""
        return self.space.schedules + b"history/"

    @property
    def backfills(self) -> bytes:
        """The prefix of all backfills."""
        return self.space.schedules + b"backfill/"

    @property
    def standings(self) -> bytes:
        """The prefix of all jobs of schedules that have not ended."""
        return self.space.unique(unique_of(""))[:-1]

    def spec(self, name: str) -> bytes:
        """Return the key of one schedule."""
        return self.specs + name.encode()

    def state(self, name: str) -> bytes:
        """Return the key of its state."""
        return self.states + name.encode()

    def history(self, name: str) -> bytes:
        """Return the prefix of its edits."""
        return self.histories + name.encode() + b"/"

    def firings(self, name: str) -> bytes:
        """Return the prefix of its last firings."""
        return self.space.schedules + b"fired/" + name.encode() + b"/"

    def firing(self, name: str, number: int) -> bytes:
        """Return the prefix of one of them."""
        return self.firings(name) + b"%016x/" % number

    def backfill(self, name: str) -> bytes:
        """Return the key of its backfill."""
        return self.backfills + name.encode()

    def standing(self, name: str) -> bytes:
        """Return the prefix for its job that has not ended."""
        return self.space.standing(name)
