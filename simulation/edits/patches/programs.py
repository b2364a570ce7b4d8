"""Draws a function that contains the changes of all its releases."""

from random import Random

from attrs import Factory, frozen

ORIGINAL, FIRST_CHANGE, SECOND_CHANGE, DEPRECATED, CLEANED = range(5)  # the releases
CALLS = ("step", "step", "wait", "wait", "timeout", "sleep", "child")
SIGNALS = "xyz"  # parallel branches each have their own, so that their order does not matter
DEPTH_MAX = 3


@frozen
class Node:
    """One statement. Calls have few different arguments, so that many of them are identical.

    Attributes:
        site: identifies the statement; the replay sees it only in the names of patches and tasks.
        kind: one of CALLS, "undo", "for", "repeat", "parallel" or "patch".
        number: an argument, a time in hours, a number of rounds, or the release of a patch.
        signal: the signal of a wait.
        blocks: the body of a loop, the parallel branches, or the old and the new code of a patch.
    """

    site: int
    kind: str
    number: int
    signal: str = ""
    blocks: list[list[Node]] = Factory(list)


@frozen
class Program:
    """A function, its signals by hour, and the numbers of the writes before which it crashes."""

    body: list[Node]
    is_async: bool
    fails: bool
    signals: dict[int, str]
    crashes: frozenset[int]


def draw_program(random: Random) -> Program:
    """Return a program in which both changes have at least one patch."""
    is_async = random.random() < 0.6
    while True:
        generator = _Generator(random, is_async)
        body = generator.block(random.randint(3, 5), (), SIGNALS[0], (FIRST_CHANGE, SECOND_CHANGE))
        if generator.changes == {FIRST_CHANGE, SECOND_CHANGE}:
            break
    signals = {random.randint(2, 40): random.choice(SIGNALS) for _ in range(random.randint(0, 20))}
    crashes = frozenset(random.sample(range(1, 40), random.choice((0, 0, 6))))
    return Program(body, is_async, random.random() < 0.3, signals, crashes)


class _Generator:
    def __init__(self, random: Random, is_async: bool) -> None:
        self._random = random
        self._is_async = is_async
        self._sites = 0
        self.changes: set[int] = set()

    def block(
        self, size: int, around: tuple[str, ...], signal: str, changes: tuple[int, ...]
    ) -> list[Node]:
        return [self._node(around, signal, changes) for _ in range(size)]

    def _kinds(self, around: tuple[str, ...], *, may_patch: bool) -> list[str]:
        kinds = list(CALLS)
        if not {"repeat", "parallel"} & set(around):
            kinds.append("undo")
        if may_patch and len(around) < DEPTH_MAX:
            kinds += ["patch"] * 4
        if len(around) < DEPTH_MAX - 1:
            kinds.append("for")
            if "parallel" not in around:
                kinds += ["repeat", "parallel", "parallel"] if self._is_async else ["repeat"]
        return kinds

    def _node(self, around: tuple[str, ...], signal: str, changes: tuple[int, ...]) -> Node:
        random = self._random
        self._sites += 1
        site = self._sites
        kind = random.choice(self._kinds(around, may_patch=bool(changes)))
        inside = (*around, kind)
        if kind == "patch":
            release = random.choice(changes)
            self.changes.add(release)
            old_size, new_size = random.choice(((0, 1), (0, 2), (1, 0), (1, 1), (2, 1)))
            old = self.block(old_size, inside, signal, tuple(n for n in changes if n != release))
            new = self.block(new_size, inside, signal, tuple(n for n in changes if n > release))
            return Node(site, kind, release, blocks=[old, new])
        names = {"for": signal, "repeat": signal, "parallel": SIGNALS[: random.randint(2, 3)]}
        blocks = [
            self.block(random.randint(1, 3), inside, name, changes) for name in names.get(kind, "")
        ]
        return Node(site, kind, random.randint(2, 3), signal, blocks)
