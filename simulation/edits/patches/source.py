"""Writes one release of a program as a Python module, whose probe `leave` reports each result."""

from collections.abc import Iterator

from attrs import frozen

from simulation.edits.patches.programs import CLEANED, DEPRECATED, Node, Program
from simulation.edits.source import HEAD, indented

_STEP = """from coord.workers.flows.repeat import Done
{prefix}def act(name, number, flow=None):
    return service(name, number, "", flow)
"""
_DEF = {
    "step": "{wait}flow.step(act, 'step', {number}{key})",
    "undo": "flow.undo(act, 'undo', {number}{key})",
    "sleep": "{wait}flow.sleep(hours={number})",
    "wait": "{wait}flow.wait({signal!r}, hours={number}, default=None)",
    "timeout": "flow.wait({signal!r}, hours={number}, default=None)",
    "child": "child(flow, {number}, '')",
}
_ASYNC_DEF = _DEF | {
    "timeout": "await within(flow, {number}, {signal!r})",
    "child": "await child_async(flow, {number}, '')",
}


def module_source(program: Program, release: int) -> str:
    """Return the step of a program, and its function `main`."""
    step = _STEP.format(prefix="async " * program.is_async)
    return HEAD + step + function_source(program, release)


def function_source(program: Program, release: int) -> str:
    """Return the function `main` alone."""
    lines = list(_Writer(program, release).lines(program.body, ""))
    if program.fails:
        lines.append("raise NoRetry('declined')")
    return "\n".join([f"{'async ' * program.is_async}def main(flow):", *indented(lines)])


@frozen
class _Writer:
    _program: Program
    _release: int

    def lines(self, block: list[Node], rounds: str) -> Iterator[str]:
        """Yield the code of a block; `rounds` is an f-string of the counters of its loops."""
        is_async = self._program.is_async
        define = "async def" if is_async else "def"
        wait = "await " * is_async
        for node in block:
            counter = f"i{node.site}"
            inner_rounds = f"{rounds}{{{counter}}}"
            if node.kind == "patch":
                yield from self._patch(node, rounds)
            elif node.kind == "for":
                yield f"for {counter} in range({node.number}):"
                yield from indented(self.lines(node.blocks[0], inner_rounds))
            elif node.kind == "repeat":
                yield f"{define} round{node.site}(flow, {counter}):"
                yield from indented(self.lines(node.blocks[0], inner_rounds))
                yield f"    return {counter} + 1 if {counter} + 1 < {node.number} else Done()"
                yield f"{wait}flow.repeat(round{node.site}, 0)"
            elif node.kind == "parallel":
                names = [f"branch{number}" for number in range(len(node.blocks))]
                for name, branch in zip(names, node.blocks, strict=True):
                    yield f"async def {name}():"
                    yield from indented(self.lines(branch, rounds))
                yield f"await asyncio.gather({', '.join(f'{name}()' for name in names)})"
            else:
                key = ", flow" if self._program.crashes else ""
                form = (_ASYNC_DEF if is_async else _DEF)[node.kind]
                call = form.format(wait=wait, number=node.number, signal=node.signal, key=key)
                yield f"leave({node.site}, f'{rounds}', {call})"

    def _patch(self, node: Node, rounds: str) -> Iterator[str]:
        old, new = (self.lines(block, rounds) for block in node.blocks)
        if self._release < node.number:
            yield from old
        elif self._release < DEPRECATED:
            yield f"if flow.patch('change{node.site}'):"
            yield from indented(new)
            yield "else:"
            yield from indented(old)
        else:
            if self._release < CLEANED:
                yield f"flow.deprecate_patch('change{node.site}')"
            yield from new
