"""The replicated state of the store, which is exactly what a snapshot contains."""

from coord.store.dedup import Writers
from coord.store.mvcc.history import History
from coord.store.mvcc.keyspace import Keyspace
from coord.store.mvcc.leases import Leases


class State:
    """The state; initially that of an empty store."""

    __slots__ = ("alarms", "applied_index", "space", "time_ms", "writers")

    def __init__(self, space: Keyspace | None = None, writers: Writers | None = None) -> None:
        self.space = space or Keyspace(History(), Leases())
        self.writers = writers or Writers()
        self.alarms: set[int] = set()
        """Members with a space alarm."""
        self.time_ms = 0
        """Cluster time: the greatest timestamp of any applied entry."""
        self.applied_index = 0
