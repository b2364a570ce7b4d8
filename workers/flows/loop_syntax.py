"""Reads the loop statements of an application. Without its source, none is found."""

import ast
import dis
import functools
import linecache
from types import CodeType

LoopNode = ast.For | ast.AsyncFor | ast.While
_MUTATORS = frozenset(("add", "append", "extend", "insert", "setdefault", "update"))


def loops_around(code: CodeType, line: int) -> list[LoopNode]:
    """Return the loop statements of a function that contain a line, the innermost last."""
    return [each for each in _loops(code.co_filename, code) if line in lines_of(each)]


def has_loop_between(code: CodeType, first_line: int, last_line: int) -> bool:
    """Tell whether a loop statement begins within some lines of a function."""
    return any(first_line <= each.lineno <= last_line for each in _loops(code.co_filename, code))


def lines_of(loop: LoopNode) -> range:
    """Return the numbers of the lines of a statement."""
    return range(loop.lineno, (loop.end_lineno or loop.lineno) + 1)


@functools.lru_cache(maxsize=256)
def accumulators(loop: LoopNode) -> dict[str, int]:
    """Return the variables that a loop adds to and does not assign, each with its line."""
    nodes, found, updated = list(ast.walk(loop)), dict[str, int](), set[ast.AST]()
    for node in nodes:
        match node:
            case ast.AugAssign(ast.Name() as name) | ast.Subscript(
                ast.Name() as name, _, ast.Store()
            ):
                pass
            case ast.Call(ast.Attribute(ast.Name() as name, method)) if method in _MUTATORS:
                pass
            case ast.Assign([ast.Name() as name], value) if _mentions(value, name.id):
                pass
            case _:
                continue
        found.setdefault(name.id, name.lineno)
        updated.add(name)
    for node in nodes:
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store) and node not in updated:
            found.pop(node.id, None)
    return found


def _mentions(expression: ast.AST, name: str) -> bool:
    return any(isinstance(each, ast.Name) and each.id == name for each in ast.walk(expression))


@functools.lru_cache(maxsize=256)
def _loops(path: str, code: CodeType) -> tuple[LoopNode, ...]:
    loops = _parse_loops("".join(linecache.getlines(path)))
    return tuple(each for each in loops if each.lineno >= code.co_firstlineno)


@functools.lru_cache(maxsize=16)
def _parse_loops(source: str) -> tuple[LoopNode, ...]:
    try:
        return tuple(node for node in ast.walk(ast.parse(source)) if isinstance(node, LoopNode))
    except SyntaxError:  # the file has changed since it was imported
        return ()


@functools.lru_cache(maxsize=256)
def next_variable(code: CodeType, offset: int) -> str:
    """Return the variable that a function assigns next after an instruction; "" if none."""
    for each in dis.get_instructions(code):
        if each.offset > offset and each.opname.startswith("STORE_"):
            return str(each.argval[0] if isinstance(each.argval, tuple) else each.argval)
    return ""
