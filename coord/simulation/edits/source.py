"""Writes a program as a Python module, whose probes `enter` and `leave` report each call."""

from collections.abc import Iterator

from coord.simulation.edits.programs import FUNCTIONS, LOOPS, WORK, Statement, walk

_HEAD = """import asyncio
from datetime import timedelta
from coord.workers.app.context import NoRetry
from coord.workers.jobs.job import Job
from coord.workers.jobs.new_job import NewJob
class Declined(NoRetry):
    pass
def child(flow, *args):
    ids = flow.enqueue_recorded([NewJob("default", Job("child", {"args": args}))])
    return list(flow.endings_recorded(ids, None))[0][0][1].cause
async def child_async(flow, *args):
    ids = await flow.enqueue_recorded_async([NewJob("default", Job("child", {"args": args}))])
    return [each async for each in flow.endings_recorded_async(ids, None)][0][0][1].cause
async def within(flow, name, hours):
    try:
        async with asyncio.timeout(hours * 3600):
            return await flow.wait(name)
    except TimeoutError:
        return None"""
_STEP = """class {owner}:
    {prefix}def {method}(number, items, flow=None, fails=False):
        result = perform("{owner}.{method}", number, items, flow)
        if fails:
            raise Declined(result)
        return result"""
_DEF = {
    "step": "{wait}{steps}.step({call})",
    "failing": "{wait}{steps}.step({call}, fails=True)",
    "idempotent": "{wait}{steps}.step({call}, flow)",
    "child": "child(flow, {number}, {items})",
    "uuid": "(value{number} := flow.uuid())",
    "random": "(value{number} := flow.random.random())",
    "undo": "flow.undo({call})",
    "gather": "[flow.step({call} + '<'), flow.step({call} + '>')]",
    "sleep": "{wait}flow.sleep(hours={number})",
    "wait": "{wait}flow.wait({name!r}, hours={number}, default=None)",
    "timeout": "flow.wait({name!r}, timeout=timedelta(hours={number}), default=None)",
    "first": "({wait}flow.first(x=flow.on_signal('x'), y=flow.on_signal('y'), "
    "late=timedelta(hours={number}))).value",
    "typo": "misspelled",
}
_ASYNC_DEF = _DEF | {
    "child": "await child_async(flow, {number}, {items})",
    "gather": "await asyncio.gather(flow.step({call} + '<'), flow.step({call} + '>'))",
    "timeout": "await within(flow, {name!r}, {number})",
}


def module_source(program: list[Statement], is_async: bool) -> str:
    """Return the steps of a program, and its function `main`."""
    lines, used = [_HEAD], {each.name for _, each in walk(program)}
    for original in FUNCTIONS:
        name = f"{original}_v2" if f"{original}_v2" in used else original
        owner, method = name.split(".")
        lines.append(_STEP.format(owner=owner, prefix="async " * is_async, method=method))
    return "\n".join([*lines, function_source(program, is_async)])


def function_source(program: list[Statement], is_async: bool) -> str:
    """Return the function `main` alone."""
    return "\n".join([f"{'async ' * is_async}def main(flow):", *_lines(program, is_async, ())])


def _lines(block: list[Statement], is_async: bool, loops: tuple[int, ...]) -> Iterator[str]:
    indent = "    " * (len(loops) + 1)
    items, rounds = (" + ".join(f"i{site}[{at}]" for site in loops) or "''" for at in (1, 0))
    if not block:
        yield f"{indent}pass"
    for each in block:
        key = f"{each.site}, {items if each.kind in WORK else rounds}"
        yield f"{indent}enter({key})"
        if each.kind in LOOPS:
            pairs = [f"{at}{item}" for at, item in enumerate(each.items)]
            if each.kind == "loop":
                yield f"{indent}{'async ' * is_async}for i{each.site} in flow.loop({pairs}):"
            else:
                yield f"{indent}for i{each.site} in {pairs}:"
            yield from _lines(each.body, is_async, (*loops, each.site))
        elif each.kind == "fail":
            yield f"{indent}raise NoRetry('declined')"
        else:
            call = (_ASYNC_DEF if is_async else _DEF)[each.kind].format(
                wait="await " * is_async,
                call=f"{each.name}, {each.number}, {items}",
                name=each.name,
                number=each.number,
                items=items,
                steps=f"flow.options(key={each.key!r})" if each.key else "flow",
            )
            if each.kind == "failing":
                yield f"{indent}try: {call}"
                yield f"{indent}except Declined as error: leave({key}, error.args[0])"
            else:
                yield f"{indent}leave({key}, {call})"
