"""Finds loops and calls in the application's source code, if the source is available."""

import ast
import functools
import linecache
from collections.abc import Iterator, Sequence
from types import CodeType

LoopNode = ast.For | ast.AsyncFor | ast.While
_MUTATORS = frozenset(("add", "append", "extend", "insert", "setdefault", "update"))


def loops_around(code: CodeType, line: int) -> list[LoopNode]:
    """Return the loop statements of a function that contain a line, the innermost last."""
    return [loop for loop in _find_loops(code.co_filename, code) if line in lines_of(loop)]


@functools.lru_cache(maxsize=256)
def sources_of_call(code: CodeType, line: int) -> list[ast.AST]:
    """Return the calls in a line, and what the function has assigned to the variables in them."""
    tree = tree_of(code)
    nodes = [
        node for node in ast.walk(tree) if code.co_firstlineno <= getattr(node, "lineno", 0) <= line
    ]
    calls = [
        node for node in nodes if isinstance(node, ast.Call) and line <= (node.end_lineno or 0)
    ]
    used_names = {name.id for call in calls for name in _find_names(call)}
    assignments = sorted(
        (node for node in nodes if isinstance(node, ast.Assign)), key=lambda node: node.lineno
    )
    last_values = {
        name.id: assignment.value
        for assignment in assignments
        for name in _find_assigned_names(assignment)
    }
    return [*calls, *(last_values[name] for name in sorted(used_names & last_values.keys()))]


def tree_of(code: CodeType) -> ast.Module:
    """Return the syntax tree of the module that defines a function."""
    return _parse("".join(linecache.getlines(code.co_filename)))


def lines_of(loop: LoopNode) -> range:
    """Return the numbers of the lines of a statement."""
    return range(loop.lineno, (loop.end_lineno or loop.lineno) + 1)


@functools.lru_cache(maxsize=256)
def carried_variables(code: CodeType, loop: LoopNode) -> dict[str, int]:
    """Return the variables that may carry a value out of one iteration, each with its line.

    These are variables that the loop accumulates into, that it reads before assigning them, or that
    only some iterations assign and later code reads.
    """
    lines_by_variable = _find_accumulators(loop)
    first_uses: dict[str, ast.Name] = {}
    for name in sorted(_find_names(loop), key=lambda name: (name.lineno, name.col_offset)):
        first_uses.setdefault(name.id, name)
    header_names = {name.id for name in _find_names(getattr(loop, "target", loop))}
    always_assigned = _find_always_assigned(loop.body)
    read_later = read_after(code, lines_of(loop).stop)
    for name in _find_assignments_before_next_round(loop.body):
        is_read_first = isinstance(first_uses.get(name.id, name).ctx, ast.Load)
        if name.id not in header_names and (
            is_read_first or name.id in read_later - always_assigned
        ):
            lines_by_variable.setdefault(name.id, name.lineno)
    return lines_by_variable


def _find_names(node: ast.AST) -> list[ast.Name]:
    """Return the uses of variables, except for those that belong to comprehensions."""
    nodes = list(ast.walk(node))
    comprehension_names = {
        name.id
        for child in nodes
        if isinstance(child, ast.comprehension)
        for name in _find_names(child.target)
    }
    return [
        child
        for child in nodes
        if isinstance(child, ast.Name) and child.id not in comprehension_names
    ]


def _find_assigned_names(statement: ast.AST) -> list[ast.Name]:
    if not isinstance(statement, ast.Assign | ast.AnnAssign):
        return []
    return [name for name in _find_names(statement) if isinstance(name.ctx, ast.Store)]


def _find_assignments_before_next_round(block: Sequence[ast.AST]) -> Iterator[ast.Name]:
    """Yield the assignments after which another round may follow."""
    if block and isinstance(block[-1], ast.Break | ast.Return | ast.Raise):
        return
    for statement in block:
        yield from _find_assigned_names(statement)
        if not isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            for part in ("body", "orelse", "handlers", "finalbody", "cases"):
                yield from _find_assignments_before_next_round(getattr(statement, part, ()))


def _find_always_assigned(block: list[ast.stmt]) -> set[str]:
    """Return the variables that a block assigns whichever way its conditions go."""
    assigned_names: set[str] = set()
    for statement in block:
        if isinstance(statement, ast.If):
            assigned_names |= _find_always_assigned(statement.body) & _find_always_assigned(
                statement.orelse
            )
        elif isinstance(statement, ast.With | ast.AsyncWith | ast.Try | LoopNode):
            assigned_names |= _find_always_assigned(statement.body)
        assigned_names.update(name.id for name in _find_assigned_names(statement))
    return assigned_names


@functools.lru_cache(maxsize=256)
def read_after(code: CodeType, line: int) -> set[str]:
    """Return the variables that a function reads from a line on, before it assigns them."""
    lines = range(line, max(number or 0 for _, _, number in code.co_lines()) + 1)
    names = [
        node
        for node in ast.walk(tree_of(code))
        if isinstance(node, ast.Name) and node.lineno in lines
    ]
    names.sort(key=lambda name: (name.lineno, isinstance(name.ctx, ast.Load)), reverse=True)
    first_uses = {name.id: name.ctx for name in names}
    return {name for name, use in first_uses.items() if isinstance(use, ast.Load)}


def _find_accumulators(loop: LoopNode) -> dict[str, int]:
    """Return the variables that a loop adds to and does not assign, each with its line."""
    nodes = list(ast.walk(loop))
    lines_by_variable = dict[str, int]()
    updated = set[ast.AST]()
    for node in nodes:
        match node:
            case ast.AugAssign(target) | ast.Call(ast.Attribute(target, "append" | "extend")):
                name = _find_root_variable(target)
            case ast.Subscript(ast.Name() as target, _, ast.Store()):
                name = target
            case ast.Call(ast.Attribute(ast.Name() as target, method)) if method in _MUTATORS:
                name = target
            case ast.Assign([ast.Name() as target], value) if _mentions(value, target.id):
                name = target
            case _:
                name = None
        if name is not None:
            lines_by_variable.setdefault(name.id, name.lineno)
            updated.add(name)
    for node in nodes:
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store) and node not in updated:
            lines_by_variable.pop(node.id, None)
    return lines_by_variable


def _find_root_variable(target: ast.expr) -> ast.Name | None:
    """Return `x` for `x` or `x.a.b`; None if the path includes `.state`, a loop's saved state."""
    while isinstance(target, ast.Attribute) and target.attr != "state":
        target = target.value
    return target if isinstance(target, ast.Name) else None


def _mentions(expression: ast.AST, name: str) -> bool:
    return any(isinstance(node, ast.Name) and node.id == name for node in ast.walk(expression))


@functools.lru_cache(maxsize=256)
def _find_loops(path: str, code: CodeType) -> tuple[LoopNode, ...]:
    """Return the loop statements of a file from a function's first line onwards."""
    nodes = ast.walk(_parse("".join(linecache.getlines(path))))
    loops = (node for node in nodes if isinstance(node, LoopNode))
    return tuple(loop for loop in loops if loop.lineno >= code.co_firstlineno)


@functools.lru_cache(maxsize=16)
def _parse(source: str) -> ast.Module:
    try:
        return ast.parse(source)
    except SyntaxError:  # the file has changed since it was imported
        return ast.parse("")
