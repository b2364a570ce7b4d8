"""Draws a case: a program, an edit of it, and the events of its life."""

from collections.abc import Iterator
from copy import deepcopy
from random import Random

from attrs import Factory, define, frozen

EDITS = ("none", "add", "remove", "move", "rename", "arguments", "set order", "NameError")
FUNCTIONS = ("Cars.book", "Hotels.book", "Bank.charge", "Mail.send")
WORK = ("step", "undo", "gather")
WAITS = ("sleep", "wait", "first", "timeout")
LOOPS = ("loop", "set")


@define
class Statement:
    """One statement. `site` identifies it across edits, and the replay never sees it.

    `name` is a function or a signal, and `number` an argument or a time in hours.
    """

    site: int
    kind: str
    name: str = ""
    number: int = 0
    items: str = ""
    body: list["Statement"] = Factory(list)


@frozen
class Case:
    """Two releases, the run before which the second is deployed, and events by hour."""

    edit: str
    is_async: bool
    old: list[Statement]
    new: list[Statement]
    deploy_run: int
    signals: dict[int, str]
    cancel_hour: int | None


def walk(block: list[Statement]) -> Iterator[tuple[list[Statement], Statement]]:
    """Yield each statement with the block that holds it."""
    for each in block:
        yield block, each
        yield from walk(each.body)


def draw_case(seed: int) -> Case:
    """Return the case of a seed; consecutive seeds take the kinds of edit in turn."""
    random, edit = Random(seed), EDITS[seed % len(EDITS)]
    while True:
        generator = _Generator(random)
        old = [generator.statement(0) for _ in range(random.randint(3, 7))]
        waits = sum(each.kind in WAITS for _, each in walk(old))
        new = deepcopy(old)
        generator.edit(new, edit)
        if waits and (new != old or edit == "none"):
            break
    end = [Statement(0, "fail")] if random.random() < 0.3 else []
    signals = {random.randint(1, 40): random.choice("xy") for _ in range(random.randint(0, 5))}
    cancel_hour = random.randint(2, 25) if random.random() < 0.25 else None
    is_async, deploy_run = random.random() < 0.5, random.randint(1, waits)
    return Case(edit, is_async, old + end, new + end, deploy_run, signals, cancel_hour)


def _outline(block: list[Statement]) -> list[object]:
    return [each.kind if each.kind in WAITS else each.site for each in block]


class _Generator:
    def __init__(self, random: Random) -> None:
        self._random = random
        self._sites = 0
        self._uses = dict.fromkeys(FUNCTIONS, 0)

    def statement(self, depth: int) -> Statement:
        random = self._random
        self._sites += 1
        site, kinds = self._sites, ["step"] * 4 + ["gather", *WAITS]
        kind = random.choice(kinds + {0: ["undo", "undo", *LOOPS], 1: ["set"]}.get(depth, []))
        if kind in LOOPS:
            body = [self.statement(depth + 1) for _ in range(random.randint(1, 3))]
            return Statement(site, kind, items="abc"[: random.randint(2, 3)], body=body)
        if kind in WAITS:
            return Statement(site, kind, random.choice("xy"), site)
        name = random.choice(FUNCTIONS)
        self._uses[name] += 1  # calls share a function or their arguments, but not both
        return Statement(site, kind, name, self._uses[name])

    def edit(self, program: list[Statement], edit: str) -> None:
        block, chosen = self._random.choice(list(walk(program)))
        at = self._random.randint(0, len(block))
        match edit:
            case "add":
                block.insert(at, self.statement(0 if block is program else 2))
            case "remove":
                block.remove(chosen)
            case "move":
                moved = [each for each in block if each is not chosen]
                moved.insert(at, chosen)
                # Swapping two waits of one kind gives the same text as changing their arguments.
                if _outline(moved) != _outline(block):
                    block[:] = moved
            case "rename" if chosen.kind in WORK:
                for each in [each for _, each in walk(program) if each.name == chosen.name]:
                    each.name += "_v2"
            case "arguments" if chosen.kind not in LOOPS:
                chosen.number += 100
            case "set order" if chosen.kind == "set":
                chosen.items = "".join(self._random.sample(chosen.items, len(chosen.items)))
            case "NameError":
                block.insert(at, Statement(-1, "typo"))
