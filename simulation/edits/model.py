"""What a program should do. The model knows which statement is which, so it never has to guess.

It states the rule by itself: while a call of an earlier run has not been met again, nothing begins
and nothing ends.
"""

from collections import Counter
from typing import NoReturn

from simulation.edits.programs import (
    DRAWS,
    LOOPS,
    MISTAKES,
    WAITS,
    WORK,
    Case,
    Release,
    Statement,
)

Key = tuple[int, str]  # a site, and the items or rounds of the loops around it
Meaning = tuple[object, ...]  # the identity of a call, which is the same across releases
OWN_VALUE = "its own value"  # of a draw: the same as before, and unlike that of any other


class _Stop(Exception):
    """Ends a run with a state."""


class Model:
    """Interprets programs, and makes each call once. `results` are those of the last run.

    A run "meets" a call when it reaches a statement with the same `Meaning`. The calls that earlier
    runs began and this run has not reached yet are "unmet". A "round" is one iteration of
    `flow.loop`.
    """

    def __init__(self, case: Case) -> None:
        self.effects: list[str] = []
        self.results: dict[Key, object] = {}
        self.signals = dict(case.signals)
        self._cancel_hour = case.cancel_hour
        self._crashes = case.crashes
        self._is_async = case.is_async
        self._begun: dict[Meaning, None] = {}
        self._ended: dict[Meaning, object] = {}
        self._deadlines: dict[Meaning, int] = {}
        self._finished_rounds: set[Key] = set()
        self._charged: dict[Meaning, str] = {}
        self._children: dict[Meaning, str] = {}

    def run(self, release: Release, hour: int) -> str:
        """Run a program as far as it gets; return the state of the job."""
        self._hour = hour
        self._setting = release.setting
        self.results = {}
        self._unmet = set(self._begun)
        self._undos: dict[Meaning, Statement] = {}
        self._waits: Counter[Meaning] = Counter()
        self._round: Key = (0, "")
        self._is_cancel_deferred = False
        try:
            self._block(release.program, "", "")
        except _Stop as stop:
            state = str(stop)
        else:
            state = "done"
        if state in ("done", "failed") and self._is_cancel_deferred:
            state = "cancelled"
        if state in ("done", "failed", "cancelled") and self._unmet:
            return "suspended"
        if state in ("failed", "cancelled"):
            for undo in reversed(self._undos.values()):
                self._perform(undo, "")
        return state

    def _block(self, block: list[Statement], items: str, rounds: str) -> None:
        for statement in block:
            if statement.kind in ("typo", "fail", "return"):
                raise _Stop(
                    {"typo": "suspended", "fail": "failed", "return": "done"}[statement.kind]
                )
            if statement.kind in LOOPS:
                self._loop(statement, items, rounds)
            elif statement.kind == "if":
                self._block(
                    statement.body if statement.number == self._setting else [], items, rounds
                )
            else:
                self._meet(statement, items, rounds)

    def _meaning(self, call: Statement, items: str) -> Meaning:
        if call.kind in WORK:
            name = call.key or (call.site if call.kind == "inner" else call.name)
            return self._round, call.site, name, call.number, items
        # A wait is known by what it waits for, and by its order. Its time does not count.
        name = call.kind if call.kind in ("sleep", "first") else call.name
        self._waits[self._round, name] += 1
        return self._round, name, self._waits[self._round, name]

    def _meet(self, call: Statement, items: str, rounds: str) -> None:
        meaning = self._meaning(call, items)
        self._unmet.discard(meaning)
        if call.mark == "removed":
            return
        if call.kind == "undo":
            self._undos[meaning] = call
            self._ended[meaning] = None
        elif meaning not in self._ended:
            self._begin(has_answer=self._has_answer(call, meaning))
            self._begun[meaning] = None
            self._ended[meaning] = self._call(call, meaning, items)
        self.results[call.site, items if call.kind in WORK else rounds] = self._ended[meaning]

    def _has_answer(self, call: Statement, meaning: Meaning) -> bool:
        """Tell whether the result or the readable signal that a call waits for already exists."""
        if call.mark in (*MISTAKES, "signal class"):
            return False
        if call.kind == "child":
            return meaning in self._children and self._deadlines[meaning] <= self._hour
        return call.kind in WAITS and self._find_signal(call, meaning) is not None

    def _find_signal(self, call: Statement, meaning: Meaning) -> int | None:
        """Return the hour of the first signal that ends a wait; None if there is none."""
        until = min(self._hour, self._deadlines.get(meaning, self._hour))
        names = {"sleep": "", "first": "xy"}.get(call.kind, call.name)
        hours = (hour for hour, name in self.signals.items() if name in names and hour <= until)
        return min(hours, default=None)

    def _begin(self, *, has_answer: bool) -> None:
        """Before a new call, end the run if the job must be suspended or cancelled instead.

        A call whose answer exists gets it, and the cancellation arrives after that.
        """
        if self._unmet:
            raise _Stop("suspended")
        if self._is_cancelled and not has_answer:
            raise _Stop("cancelled")
        self._is_cancel_deferred = self._is_cancelled
        self._begun |= dict.fromkeys(self._undos)

    @property
    def _is_cancelled(self) -> bool:
        return self._cancel_hour is not None and self._cancel_hour <= self._hour

    def _wait(self) -> NoReturn:
        """End the run at a wait; `_begin` has already handled a cancellation."""
        raise _Stop("waiting")

    def _loop(self, loop: Statement, items: str, rounds: str) -> None:
        for at, item in enumerate(loop.items):
            if (loop.site, item) in self._finished_rounds:
                continue
            if loop.kind == "loop":
                self._round = loop.site, item
            self._block(loop.body, items + item, f"{rounds}{at}")
            if loop.kind == "loop" and item != loop.items[-1]:  # the last round is replayed
                if self._unmet:
                    raise _Stop("suspended")
                self._finished_rounds.add((loop.site, item))
                self._begun = {key: None for key in self._begun if key[0] != self._round}

    def _call(self, call: Statement, meaning: Meaning, items: str) -> object:
        if call.mark in MISTAKES:
            raise _Stop("suspended")
        if call.kind == "idempotent":
            return self._charge(call, meaning, items)
        if call.kind == "child":
            return self._child(call, meaning, items)
        if call.kind == "gather":
            return [self._perform(call, items + side) for side in "<>"]
        if call.kind not in WAITS:
            effect = self._perform(call, items)
            return OWN_VALUE if call.kind in DRAWS else effect
        due = self._deadlines.setdefault(meaning, self._hour + call.number)
        if (hour := self._find_signal(call, meaning)) is not None:
            if call.mark == "signal class":
                raise _Stop("suspended")
            del self.signals[hour]
            return hour
        if self._hour < due:
            self._wait()
        return None

    def _charge(self, call: Statement, meaning: Meaning, items: str) -> str:
        if meaning not in self._charged:
            self._charged[meaning] = self._perform(call, items)
            if len(self._charged) in self._crashes:
                raise _Stop("crashed")
        return self._charged[meaning]

    def _child(self, call: Statement, meaning: Meaning, items: str) -> str:
        if meaning not in self._children:
            self._children[meaning] = self._perform(call, items)
        if self._hour < self._deadlines.setdefault(meaning, self._hour + 1):
            self._wait()
        return self._children[meaning]

    def _perform(self, call: Statement, items: str) -> str:
        self.effects.append(f"{call.name}({call.number}{items})")
        return self.effects[-1]
