"""Draws a test case: a durable function, an edit of its code, and the events while it runs."""

from collections.abc import Iterator
from random import Random

from attrs import Factory, define, evolve, frozen

SPELLINGS = ("module", "keywords", "defaults", "wrapped", "locals")
HARMLESS = ("none", *SPELLINGS, "longer wait", "marked remove")
UNCHANGED_CODE = ("setting", "data", "set order")
MISTAKES = {
    "step typo": "misspelled", "step None": "None.id", "step key": "{}['id']",
    "step decimal": "Decimal('')",  # which suspends only a function with `undo_for`
}  # fmt: skip
EDITS = (
    *HARMLESS, *UNCHANGED_CODE, "add", "remove", "move", "rename", "arguments", "NameError",
    "swap waits", "move+args", "new key", "return", *MISTAKES, "signal class",
)  # fmt: skip
FUNCTIONS = ("Cars.book", "Hotels.book", "Bank.charge", "Mail.send")
STEPS = ("step", "inner", "failing", "idempotent")  # the last passes `flow.key` on, and may crash
DRAWS = ("uuid", "random")  # each is passed to a step
WORK = (*STEPS, *DRAWS, "undo", "gather", "child")
WAITS = ("sleep", "wait", "first", "timeout")
LOOPS = ("loop", "set")


@define
class Statement:
    """One statement. `site` identifies it across edits, and the replay never sees it.

    `name` is a function or a signal, and `number` an argument or a time in hours. The body of an
    "if" runs while the setting equals its number. `mark` is "removed", one of
    MISTAKES for a step that has it, or "signal class" for a wait that can read no signal.
    """

    site: int
    kind: str
    name: str = ""
    number: int = 0
    items: str = ""
    body: list[Statement] = Factory(list)
    key: str = ""
    mark: str = ""


@frozen
class Release:
    """One version of a program.

    `spelling` selects a way to write the same program (one of SPELLINGS), and `setting` selects its
    "if" branches. With `reads_data`, arguments, times and loop items come from the global DATA
    instead of literals.
    """

    program: list[Statement]
    spelling: str = ""
    setting: int = 0
    reads_data: bool = False


@frozen
class Case:
    """Two releases, the run before which the second is deployed, and events by hour.

    The worker is lost after the effects of those idempotent steps whose numbers are in `crashes`.
    """

    edit: str
    is_async: bool
    old: list[Statement]
    new: list[Statement]
    deploy_run: int
    signals: dict[int, str]
    cancel_hour: int | None
    crashes: tuple[int, ...] = ()

    @property
    def names_errors(self) -> bool:
        """Whether its function has `undo_for`."""
        return self.edit == "step decimal" or len(self.old) % 2 == 0

    @property
    def releases(self) -> tuple[Release, Release]:
        """The old one and the new one."""
        reads_data = self.edit in UNCHANGED_CODE
        spelling = self.edit * (self.edit in SPELLINGS)
        new = Release(self.new, spelling, int(self.edit == "setting"), reads_data)
        return Release(self.old, reads_data=reads_data), new


def walk(block: list[Statement]) -> Iterator[tuple[list[Statement], Statement]]:
    """Yield each statement with the block that holds it."""
    for statement in block:
        yield block, statement
        yield from walk(statement.body)


def copy_of(block: list[Statement], without: int | None = None) -> list[Statement]:
    """Return a deep copy of a block, without the statement at one site."""
    return [evolve(e, body=copy_of(e.body, without)) for e in block if e.site != without]


def draw_case(seed: int) -> Case:
    """Return the case of a seed; consecutive seeds take the kinds of edit in turn."""
    random = Random(seed)
    edit = EDITS[seed % len(EDITS)]
    while True:
        generator = _Generator(random)
        old = [generator.statement(0) for _ in range(random.randint(3, 7))]
        if edit == "setting":
            generator.add_branches(old)
        waits = sum(statement.kind in WAITS for _, statement in walk(old))
        new = copy_of(old)
        generator.edit(new, edit)
        if waits and (new != old or edit in ("none", "setting", *SPELLINGS)):
            break
    end = [Statement(0, "fail")] if random.random() < 0.3 else []
    signals = {random.randint(1, 40): random.choice("xy") for _ in range(random.randint(0, 5))}
    if edit == "signal class":  # so that most waits get one
        signals |= {hour: "xy"[hour % 2] for hour in range(2, 30, 3)}
    cancel_hour = random.randint(2, 25) if random.random() < 0.25 else None
    is_async = random.random() < 0.5
    deploy_run = random.randint(1, waits)
    crashes = tuple(number for number in range(1, 4) if random.random() < 0.5)
    return Case(edit, is_async, old + end, new + end, deploy_run, signals, cancel_hour, crashes)


class _Generator:
    def __init__(self, random: Random) -> None:
        self._random = random
        self._sites = 0
        self._uses = dict.fromkeys(FUNCTIONS, 0)

    def statement(self, depth: int) -> Statement:
        random = self._random
        self._sites += 1
        site = self._sites
        kinds = ["step", "idempotent", *STEPS, "gather", "child", *WAITS, *DRAWS]
        kind = random.choice(kinds + {0: ["undo", "undo", *LOOPS], 1: ["set"]}.get(depth, []))
        if kind in LOOPS:
            body = [self.statement(depth + 1) for _ in range(random.randint(1, 3))]
            return Statement(site, kind, items="abc"[: random.randint(2, 3)], body=body)
        if kind in WAITS:
            return Statement(site, kind, random.choice("xy"), site)
        if kind in (*DRAWS, "child"):
            return Statement(site, kind, kind, site)
        name = random.choice(FUNCTIONS)
        self._uses[name] += 1  # calls share a function or their arguments, but not both
        key = f"key{site}" if kind in STEPS and random.random() < 0.15 else ""
        return Statement(site, kind, name, self._uses[name], key=key)

    def add_branches(self, program: list[Statement]) -> None:
        at = self._random.randint(0, len(program) - 1)
        for setting in self._random.choice(((0,), (1,), (0, 1))):
            body = [self.statement(2) for _ in range(self._random.randint(1, 2))]
            body += [Statement(-2 - setting, "return")] * (self._random.random() < 0.2)
            program.insert(at, Statement(-4 - setting, "if", number=setting, body=body))

    def edit(self, program: list[Statement], edit: str) -> None:
        block, chosen = self._random.choice(list(walk(program)))
        at = self._random.randint(0, len(block))
        match edit:
            case "add":
                block.insert(at, self.statement(0 if block is program else 2))
            case "return":
                program.insert(min(at, len(program)), Statement(-2, "return"))
            case "remove":
                block.remove(chosen)
            case "move" | "move+args" if edit == "move" or chosen.kind in WORK:
                block.remove(chosen)
                block.insert(at, chosen)
                chosen.number += 0 if edit == "move" else 100
            case "swap waits" if chosen.kind in WAITS:
                other = self._random.choice(
                    [statement for statement in block if statement.kind == chosen.kind]
                )
                here = block.index(chosen)
                there = block.index(other)
                block[here] = other
                block[there] = chosen
            case "NameError":
                block.insert(at, Statement(-1, "typo"))
            case _:
                self._change(program, chosen, edit)

    def _change(self, program: list[Statement], chosen: Statement, edit: str) -> None:
        match edit:
            case "marked remove" if chosen.kind not in (*LOOPS, *DRAWS):
                chosen.mark = "removed"
            case _ if edit in MISTAKES and chosen.kind in (*STEPS, *DRAWS, "gather"):
                chosen.mark = edit
            case "signal class" if chosen.kind in WAITS and chosen.kind != "sleep":
                chosen.mark = edit
            case "longer wait" if chosen.kind in WAITS:
                chosen.number += 100
            case "new key" if chosen.kind in STEPS:
                chosen.key = self._random.choice(("", "another"))
            case "rename" if chosen.name in FUNCTIONS:
                for statement in [
                    statement for _, statement in walk(program) if statement.name == chosen.name
                ]:
                    statement.name += "_v2"
            case "arguments" | "data" if chosen.kind in WORK:
                chosen.number += 100
            case "set order" if chosen.kind == "set":
                chosen.items = "".join(self._random.sample(chosen.items, len(chosen.items)))
