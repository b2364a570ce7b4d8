"""The states of a job, and a table of the transitions between them.

The state of a job is the place of its key (see `keys`). Each transition is one transaction, built
in `transitions` as a `PendingTxn`.
"""

from enum import Enum

from coord.errors import ErrorCode, error_from


class State(Enum):
    """The state of a job. It also equals its `label`: `state == "done"`."""

    LATER = "later"  #: waits for a time
    PARKED = "parked"  #: waits for a limit, or for a worker that can run it
    READY = "ready"  #: may be claimed
    RUNNING = "held"  #: claimed by a worker; keys, JSON and metrics call it "held"
    DONE = "done"  #: succeeded
    DEAD = "dead"  #: has failed permanently; can be replayed
    CANCELLED = "cancelled"  #: cancelled by request
    EXPIRED = "expired"  #: was not started in time

    def __init__(self, value: str) -> None:
        self._label = "running" if value == "held" else value

    @property
    def label(self) -> str:
        """The display name. `State(label)` converts it back to the state."""
        return self._label

    def __eq__(self, other: object) -> bool:
        if isinstance(other, str):
            return other == self._label
        return True if self is other else NotImplemented

    def __hash__(self) -> int:
        return hash(self._label)

    @classmethod
    def _missing_(cls, value: object) -> State | None:
        return cls.RUNNING if value == "running" else None


def parse_state(given: State | str) -> State:
    """Return a state that may be given by its name; raise Misuse if there is no such state."""
    try:
        return given if isinstance(given, State) else State(given)
    except ValueError:
        allowed = ", ".join(state.label for state in State)
        raise error_from(ErrorCode.INVALID_OPTION, f"state {given!r:.100}: {allowed}") from None


class Transition(Enum):
    """The transitions between states."""

    FALL_DUE = "fall due"  #: its scheduled time has come, or it is woken
    ADMIT = "admit"  #: its limits admit it
    PARK = "park"  #: its limits must admit it again, as it could not start or must start again
    CLAIM = "claim"  #: a worker claims it
    COMPLETE = "complete"  #: its worker stores the result
    RETRY = "retry"  #: its worker records a failed attempt and the time of the next one
    SNOOZE = "snooze"  #: it asks to be run later, or has to wait until it can run apart
    GIVE_BACK = "give back"  #: its worker returns it to the queue, for example on shutdown
    LEAVE = "leave"  #: its worker cannot run it, and leaves it to workers that can
    LOSE = "lose"  #: the lease of its worker has ended
    BURY = "bury"  #: its worker records that it has failed permanently
    CANCEL = "cancel"  #: a user or program cancels it
    EXPIRE = "expire"  #: it was not started in time
    REPLAY = "replay"  #: a user returns it to the queue
    UNCANCEL = "uncancel"  #: a user undoes its cancellation
    MOVE_BACK = "move back"  #: it gets an id again that it has left; see `moves`


ENDED = frozenset({State.DONE, State.DEAD, State.CANCELLED, State.EXPIRED})

TRANSITIONS: dict[tuple[State, Transition], tuple[State, ...]] = {
    (State.LATER, Transition.FALL_DUE): (State.READY, State.PARKED),
    (State.PARKED, Transition.ADMIT): (State.READY,),
    (State.READY, Transition.PARK): (State.PARKED,),
    (State.RUNNING, Transition.PARK): (State.PARKED,),
    (State.READY, Transition.CLAIM): (State.RUNNING,),
    # A left job, claimed by a worker that can run it.
    (State.PARKED, Transition.CLAIM): (State.RUNNING,),
    (State.RUNNING, Transition.COMPLETE): (State.DONE,),
    (State.RUNNING, Transition.RETRY): (State.LATER,),
    (State.RUNNING, Transition.SNOOZE): (State.LATER,),
    (State.RUNNING, Transition.GIVE_BACK): (State.READY,),
    (State.RUNNING, Transition.LEAVE): (State.PARKED, State.LATER),
    (State.RUNNING, Transition.LOSE): (State.READY, State.PARKED),  # as before the claim
    (State.RUNNING, Transition.BURY): (State.DEAD,),
    (State.RUNNING, Transition.CANCEL): (State.CANCELLED,),
    (State.RUNNING, Transition.EXPIRE): (State.EXPIRED,),
    (State.LATER, Transition.CANCEL): (State.CANCELLED,),
    (State.PARKED, Transition.CANCEL): (State.CANCELLED,),
    (State.READY, Transition.CANCEL): (State.CANCELLED,),
    (State.DEAD, Transition.CANCEL): (State.CANCELLED,),  # its schedule's runs are stopped
    (State.LATER, Transition.EXPIRE): (State.EXPIRED,),
    (State.PARKED, Transition.EXPIRE): (State.EXPIRED,),
    (State.READY, Transition.EXPIRE): (State.EXPIRED,),
    (State.DEAD, Transition.REPLAY): (State.READY, State.PARKED),
    (State.DONE, Transition.REPLAY): (State.READY, State.PARKED),  # a redo of a durable function
    # Only for jobs of a group, which stores cancelled and expired ones; see `keys`.
    (State.CANCELLED, Transition.REPLAY): (State.READY, State.PARKED),
    (State.EXPIRED, Transition.REPLAY): (State.READY, State.PARKED),
    (State.CANCELLED, Transition.UNCANCEL): (State.READY, State.PARKED, State.LATER),
    (State.CANCELLED, Transition.MOVE_BACK): (State.READY, State.PARKED, State.LATER),
}
"""All possible transitions, with the states they can lead to."""


def after(state: State, step: Transition) -> tuple[State, ...]:
    """Return the states that `step` can lead to; none if it is not possible."""
    return TRANSITIONS.get((state, step), ())
