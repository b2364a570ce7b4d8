"""What a patched program should do. The model has no journal, and never replays.

It executes each statement once. At a patch it takes the new branch if the release that is deployed
at that moment has the patch.
"""

from collections.abc import Generator, Iterator
from typing import NamedTuple

from simulation.edits.model import Key
from simulation.edits.patches.programs import DEPRECATED, ORIGINAL, Node, Program


class _Pass(NamedTuple):
    release: int  # of the patch
    is_new: bool


class Model:
    """Interprets one program. Its generators yield whenever they have to wait."""

    def __init__(self, program: Program) -> None:
        self.effects: list[str] = []
        self.results: dict[Key, object] = {}
        self.signals = dict(program.signals)
        self._fails = program.fails
        self._release = ORIGINAL
        self._hour = 0
        self._passes: list[_Pass] = []
        self._undos: list[Node] = []
        self._main = self._block(program.body, "")

    def run(self, release: int, hour: int) -> str:
        """Continue as far as possible with a release, and return the state of the job."""
        for passed in self._passes:
            has_branch = release >= passed.release if passed.is_new else release < DEPRECATED
            if not has_branch:
                return "suspended"
        self._release = release
        self._hour = hour
        if next(self._main, False):
            return "waiting"
        if not self._fails:
            return "done"
        for undo in reversed(self._undos):
            self._perform(undo)
        return "failed"

    def _block(self, block: list[Node], rounds: str) -> Iterator[bool]:
        for node in block:
            if node.kind == "patch":
                is_new = self._release >= node.number
                self._passes.append(_Pass(node.number, is_new))
                yield from self._block(node.blocks[is_new], rounds)
            elif node.kind in ("for", "repeat"):
                passes_before = len(self._passes)
                for number in range(node.number):
                    if node.kind == "repeat":  # finished rounds no longer need their code
                        del self._passes[passes_before:]
                    yield from self._block(node.blocks[0], f"{rounds}{number}")
            elif node.kind == "parallel":
                branches = [self._block(branch, rounds) for branch in node.blocks]
                while branches := [branch for branch in branches if next(branch, False)]:
                    yield True
            else:
                self.results[node.site, rounds] = yield from self._call(node)

    def _call(self, node: Node) -> Generator[bool, None, object]:
        if node.kind == "undo":
            self._undos.append(node)
            return None
        if node.kind == "step":
            return self._perform(node)
        result = self._perform(node) if node.kind == "child" else None
        end = self._hour + (1 if node.kind == "child" else node.number)
        awaited = node.signal if node.kind in ("wait", "timeout") else ""
        while True:
            for hour, name in sorted(self.signals.items()):
                if name == awaited and hour <= min(end, self._hour):
                    del self.signals[hour]
                    return hour
            if self._hour >= end:
                return result
            yield True

    def _perform(self, node: Node) -> str:
        self.effects.append(f"{node.kind}({node.number}) at {self._hour}")
        return self.effects[-1]
