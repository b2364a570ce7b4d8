"""Checks linearizability: whether some order of the operations explains all answers in real time.

It uses the search of Wing and Gong with the cache of Lowe: place each operation that could come
next, remember the visited pairs (set of placed operations, state), and go back if a returned
operation cannot be placed. Histories are first split by key, which is correct if each operation
uses one key (Horn and Kroening, arXiv 1504.00204).

An operation with an unknown outcome returns at infinity and may be left out. The problem is
NP-complete, so the number of steps is limited, with a third result for searches that reach the
limit.
"""

import math
from collections.abc import Hashable, Sequence
from enum import Enum
from typing import Protocol

import attrs

FOREVER = math.inf


class SearchResult(Enum):
    """The result of a search."""

    OK = "ok"
    ILLEGAL = "illegal"
    UNKNOWN = "unknown"  #: the limit was reached first


Verdict = SearchResult  # its former name


@attrs.frozen
class Operation[C, A]:
    """One call and its answer. If the `answer` is unknown, it is None, and `returned` is FOREVER.

    `called` and `returned` are numbers from one counter.
    """

    called: float
    returned: float
    call: C
    answer: A | None


class Model[S: Hashable, C, A](Protocol):
    """A sequential object: the effect of an operation on a state."""

    def initial(self) -> S:
        """The state before any operation."""
        ...

    def step(self, state: S, call: C, answer: A | None) -> S | None:
        """The state after `call`, or None if `answer` is impossible in this state.

        An unknown `answer` (None) is always possible.
        """
        ...


class _Search[S: Hashable, C, A]:
    """A search over the history of one key; calls and returns form a linked list."""

    def __init__(self, model: Model[S, C, A], history: Sequence[Operation[C, A]]) -> None:
        self._model = model
        self._history = history
        events: list[tuple[float, int, int]] = []
        for number, operation in enumerate(history):
            assert operation.called < operation.returned
            events.append((operation.called, number, 0))
            if operation.returned != FOREVER:
                events.append((operation.returned, number, 1))
        events.sort()
        self._count = len(events)
        self._number = [number for _, number, _ in events]
        self._is_call = [kind == 0 for _, _, kind in events]
        # Positions 0 .. count-1 are events; `count` is the head and the end of the list.
        self._next = [*range(1, self._count + 1), 0]
        self._previous = [self._count, *range(self._count)]
        self._return_of = [-1] * len(history)
        for place in range(self._count):
            if not self._is_call[place]:
                self._return_of[self._number[place]] = place
        self._unplaced_returns = self._count - sum(self._is_call)

    def run(self, steps_max: int) -> SearchResult:
        """Search until an order is found, none is possible, or `steps_max` steps were tried."""
        head = self._count
        state = self._model.initial()
        placed = 0
        seen: set[tuple[int, S]] = {(placed, state)}
        path: list[tuple[int, S]] = []
        place = self._next[head]
        steps = 0
        while self._unplaced_returns:
            if place != head and self._is_call[place]:
                steps += 1
                if steps > steps_max:
                    return SearchResult.UNKNOWN
                number = self._number[place]
                operation = self._history[number]
                after = self._model.step(state, operation.call, operation.answer)
                mark = placed | (1 << number)
                if after is not None and (mark, after) not in seen:
                    seen.add((mark, after))
                    path.append((place, state))
                    placed = mark
                    state = after
                    self._lift(place)
                    place = self._next[head]
                else:
                    place = self._next[place]
                continue
            if not path:
                return SearchResult.ILLEGAL
            place, state = path.pop()
            placed &= ~(1 << self._number[place])
            self._unlift(place)
            place = self._next[place]
        return SearchResult.OK

    def _lift(self, place: int) -> None:
        self._unlink(place)
        back = self._return_of[self._number[place]]
        if back >= 0:
            self._unlink(back)
            self._unplaced_returns -= 1

    def _unlift(self, place: int) -> None:
        back = self._return_of[self._number[place]]
        if back >= 0:
            self._relink(back)
            self._unplaced_returns += 1
        self._relink(place)

    def _unlink(self, place: int) -> None:
        before = self._previous[place]
        after = self._next[place]
        self._next[before] = after
        self._previous[after] = before

    def _relink(self, place: int) -> None:
        before = self._previous[place]
        after = self._next[place]
        self._next[before] = place
        self._previous[after] = place


def check[S: Hashable, C, A](
    model: Model[S, C, A], history: Sequence[Operation[C, A]], steps_max: int = 200_000
) -> SearchResult:
    """Decide whether one key's history is linearizable.

    Args:
        model: the expected object.
        history: operations in any order; all `called` and `returned` numbers are different.
        steps_max: maximum number of model steps.

    Returns:
        OK, ILLEGAL, or UNKNOWN if the limit was reached.
    """
    return _Search(model, history).run(steps_max)
