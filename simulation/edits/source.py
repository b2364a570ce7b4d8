"""Writes a program as a Python module, whose probe `leave` reports the result of each call."""

from collections.abc import Iterable, Iterator

from attrs import frozen

from simulation.edits.programs import (
    FUNCTIONS,
    LOOPS,
    MISTAKES,
    WORK,
    Release,
    Statement,
    walk,
)

HEAD = """import asyncio
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from coord.workers.functions.context import NoRetry
from coord.workers.jobs.job import Job
from coord.workers.jobs.calls.new_job import NewJob
class SimulatedRefusal(NoRetry):
    pass
@dataclass
class Approval:
    reviewer: str
def child(flow, *args):
    ids = flow._enqueue_recorded([NewJob("default", Job("child", {"args": args}))])
    return list(flow._endings_recorded(ids, None))[0][0][1].cause
async def child_async(flow, *args):
    ids = await flow._enqueue_recorded_async([NewJob("default", Job("child", {"args": args}))])
    return [each async for each in flow._endings_recorded_async(ids, None)][0][0][1].cause
async def within(flow, hours, *signal):
    try:
        async with asyncio.timeout(hours * 3600):
            return await flow.wait(*signal)
    except TimeoutError:
        return None
def keep(name, number, items, value):
    perform(name, number, items)
    return value
async def keep_async(name, number, items, value):
    return keep(name, number, items, value)
def same(kept, drawn):
    return drawn if kept == drawn else f"{drawn} instead of {kept}"
"""
_STEP = """class {owner}:
    {prefix}def {method}(number, items, flow=None, fails=False{more}):
        result = perform("{owner}.{method}", number, items, flow)
        if fails:
            raise SimulatedRefusal(result)
        return result"""
_DEF = {
    "step": "{wait}{steps}.step({call})",
    "failing": "{wait}{steps}.step({call}, fails=True)",
    "idempotent": "{wait}{steps}.step({call}, flow=flow)",
    "child": "child(flow, {number}, {items})",
    "inner": "{wait}{steps}.step(inner{site})",
    "uuid": "same({wait}flow.step({keep}, 'uuid', {number}, {items}, {v} := flow.uuid()), {v})",
    "random": "same({wait}flow.step({keep}, 'random', {number}, {items}, "
    "{v} := flow.random.random()), {v})",
    "undo": "flow.undo({call})",
    "gather": "[flow.step({call} + '<'), flow.step({call} + '>')]",
    "sleep": "{wait}flow.sleep(hours={number})",
    "wait": "{wait}flow.wait({name!r}{kind}, hours={number}, default=None)",
    "timeout": "flow.wait({name!r}{kind}, timeout=timedelta(hours={number}), default=None)",
    "first": "({wait}flow.first(x=flow.on_signal('x'{kind}), y=flow.on_signal('y'{kind}), "
    "late=timedelta(hours={number}))).value",
    "typo": "misspelled",
}
_ASYNC_DEF = _DEF | {
    "child": "await child_async(flow, {number}, {items})",
    "gather": "await asyncio.gather(flow.step({call} + '<'), flow.step({call} + '>'))",
    "timeout": "await within(flow, {number}, {name!r}{kind})",
}


def module_source(release: Release, is_async: bool) -> str:
    """Return the steps of a program, and its function `main`. It reads SETTING and DATA."""
    lines = [HEAD]
    used = {statement.name for _, statement in walk(release.program)}
    lines.append("def perform(name, number, items, flow=None):")
    for statement in (
        statement for _, statement in walk(release.program) if statement.mark in MISTAKES
    ):
        lines.append(
            f"    if (name, number) == {statement.name, statement.number}: "
            f"{MISTAKES[statement.mark]}"
        )
    lines.append("    return service(name, number, items, flow)")
    more = ", currency='EUR'" * (release.spelling == "defaults")
    for original in FUNCTIONS:
        name = f"{original}_v2" if f"{original}_v2" in used else original
        owner, method = name.split(".")
        lines.append(
            _STEP.format(owner=owner, prefix="async " * is_async, method=method, more=more)
        )
    return "\n".join([*lines, function_source(release, is_async)])


def data_of(release: Release) -> dict[int, object]:
    """Return DATA: the arguments and the items of each statement."""
    return {e.site: _pairs(e) if e.kind in LOOPS else e.number for _, e in walk(release.program)}


def function_source(release: Release, is_async: bool) -> str:
    """Return the function `main` alone."""
    lines = _Writer(release, is_async).lines(release.program, ())
    return "\n".join([f"{'async ' * is_async}def main(flow):", *indented(lines)])


def indented(lines: Iterable[str]) -> list[str]:
    """Return lines as the body of a statement."""
    return [f"    {line}" for line in lines] or ["    pass"]


def _pairs(loop: Statement) -> list[str]:
    return [f"{at}{item}" for at, item in enumerate(loop.items)]


@frozen
class _Writer:
    _release: Release
    _is_async: bool

    def lines(self, block: list[Statement], loops: tuple[int, ...]) -> Iterator[str]:
        local = "j" if self._release.spelling == "locals" else "i"
        items, rounds = (" + ".join(f"{local}{s}[{at}]" for s in loops) or "''" for at in (1, 0))
        for statement in block:
            key = f"{statement.site}, {items if statement.kind in WORK else rounds}"
            if statement.mark == "removed":
                yield from (f"flow.removed({name!r})" for name in self._names(statement))
            elif statement.kind in LOOPS:
                pairs = f"DATA[{statement.site}]" if self._release.reads_data else _pairs(statement)
                head = f"for {local}{statement.site} in "
                if statement.kind == "loop":
                    yield f"{'async ' * self._is_async}{head}flow.loop({pairs}):"
                else:
                    yield f"{head}{pairs}:"
                yield from indented(self.lines(statement.body, (*loops, statement.site)))
            elif statement.kind == "if":
                yield f"if SETTING == {statement.number}:"
                yield from indented(self.lines(statement.body, loops))
            elif statement.kind in ("fail", "return"):
                yield "return" if statement.kind == "return" else "raise NoRetry('declined')"
            else:
                yield from self._call(statement, key, items, local)

    def _names(self, removed: Statement) -> list[str]:
        function = (
            f"inner{removed.site}" if removed.kind == "inner" else removed.name.split(".")[-1]
        )
        return {
            "gather": [function] * 2,
            "child": ["child", "result"],
            "sleep": ["sleep"],
            "first": ["first"],
            "timeout": ["timeout"] * self._is_async + [removed.name],
        }.get(removed.kind, [removed.key or function])

    def _call(self, statement: Statement, key: str, items: str, local: str) -> Iterator[str]:
        release = self._release
        wait = "await " * self._is_async
        number = f"DATA[{statement.site}]" if release.reads_data else statement.number
        given = {"keywords": "number={}, items={}", "defaults": "{}, fails=False, items={}"}
        spelling = (
            ""
            if release.spelling == "defaults" and statement.kind == "failing"
            else release.spelling
        )
        arguments = given.get(spelling, "{}, {}").format(number, items)
        if statement.kind == "inner":
            yield f"{local}n{statement.site} = {number}, {items}"
            yield f"{'async ' * self._is_async}def inner{statement.site}():"
            yield f"    return perform({statement.name!r}, *{local}n{statement.site})"
        call = (_ASYNC_DEF if self._is_async else _DEF)[statement.kind].format(
            wait=wait, call=f"{statement.name}, {arguments}", name=statement.name, number=number,
            items=items,
            steps=f"flow.options(key={statement.key!r})" if statement.key else "flow",
            site=statement.site,
            v=f"{local}v", keep="keep_async" if self._is_async else "keep",
            kind=", Approval" * (statement.mark == "signal class"),
        )  # fmt: skip
        call = call.replace("(", "(\n") if release.spelling == "wrapped" else call
        if statement.kind == "failing":
            yield f"try: {call}"
            yield f"except SimulatedRefusal as error: leave({key}, error.args[0])"
        else:
            yield f"leave({key}, {call})"
