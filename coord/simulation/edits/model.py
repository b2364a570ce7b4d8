"""What a program should do. The model knows which statement is which, so it never has to guess."""

from coord.simulation.edits.programs import DRAWS, LOOPS, WORK, Case, Statement

Key = tuple[int, str]  # a site, and the items or rounds of the loops around it
Probe = tuple[str, Key]
OWN_VALUE = "its own value"  # of a draw: the same as before, and unlike that of any other


class _Stop(Exception):
    """Ends a run with a state."""


class Model:
    """Interprets programs, and makes each call once."""

    def __init__(self, case: Case) -> None:
        self.effects: list[str] = []
        self.results: dict[Key, object] = {}
        self.deadlines: dict[Key, int] = {}
        self._signals = dict(case.signals)
        self._cancel_hour = case.cancel_hour
        self._finished_rounds: set[Key] = set()
        self._planned: set[Key] = set()
        self._crashes = case.crashes
        self._charged: dict[Key, str] = {}
        self._children: dict[Key, str] = {}

    @property
    def calls(self) -> int:
        """A number that grows with each call that is begun."""
        return len(self.results) + len(self.deadlines) + len(self._charged)

    def run(self, program: list[Statement], hour: int, stop_at: Probe | None) -> str:
        """Run a program as far as it gets, or to where the job was suspended; return its state."""
        self._hour, self._stop_at = hour, stop_at
        self._undos: dict[Key, Statement] = {}
        try:
            self._block(program, "", "")
        except _Stop as stop:
            state = str(stop)
        else:
            state = "done"
        if state in ("failed", "cancelled"):
            if self._planned - self._undos.keys():
                return "suspended"
            for each in reversed(self._undos.values()):
                self._perform(each, "")
        return state

    def _block(self, block: list[Statement], items: str, rounds: str) -> None:
        for each in block:
            key = each.site, items if each.kind in WORK else rounds
            if self._stop_at == ("enter", key) or each.kind == "typo":
                raise _Stop("suspended")
            if each.kind == "fail":
                raise _Stop("failed")
            if each.kind in LOOPS:
                self._loop(each, items, rounds)
            elif each.kind == "undo":
                self._planned.add(key)
                self._undos[key], self.results[key] = each, None
            elif each.kind in DRAWS:
                self.results[key] = OWN_VALUE
            elif key not in self.results:
                self.results[key] = self._call(each, key)
            if self._stop_at == ("leave", key):
                raise _Stop("suspended")

    def _loop(self, loop: Statement, items: str, rounds: str) -> None:
        for at, item in enumerate(loop.items):
            if (loop.site, item) not in self._finished_rounds:
                self._block(loop.body, items + item, f"{rounds}{at}")
            if loop.kind == "loop" and item != loop.items[-1]:  # the last round is replayed
                self._finished_rounds.add((loop.site, item))

    def _call(self, call: Statement, key: Key) -> object:
        is_cancelled = self._cancel_hour is not None and self._cancel_hour <= self._hour
        if is_cancelled and self._planned <= self._undos.keys():
            raise _Stop("cancelled")
        if call.kind == "idempotent":
            return self._charge(call, key)
        if call.kind == "child":
            return self._child(call, key)
        if call.kind in ("step", "failing"):
            return self._perform(call, key[1])
        if call.kind == "gather":
            return [self._perform(call, key[1] + side) for side in "<>"]
        due = self.deadlines.setdefault(key, self._hour + call.number)
        names = {"sleep": "", "first": "xy"}.get(call.kind, call.name)
        for hour, name in sorted(self._signals.items()):
            if name in names and hour <= min(due, self._hour):
                del self._signals[hour]
                return hour
        if self._hour < due:
            raise _Stop("waiting")
        return None

    def _charge(self, call: Statement, key: Key) -> str:
        if key not in self._charged:
            self._charged[key] = self._perform(call, key[1])
            if len(self._charged) in self._crashes:
                raise _Stop("crashed")
        return self._charged[key]

    def _child(self, call: Statement, key: Key) -> str:
        if key not in self._children:
            self._children[key] = self._perform(call, key[1])
        if self._hour < self.deadlines.setdefault(key, self._hour + 1):
            raise _Stop("waiting")
        return self._children[key]

    def _perform(self, call: Statement, items: str) -> str:
        self.effects.append(f"{call.name}({call.number}{items})")
        return self.effects[-1]
