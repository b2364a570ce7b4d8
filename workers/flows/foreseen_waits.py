"""Finds waits in a function's source code, including those that a replay cannot reach yet."""

import ast
import builtins
import functools
from collections import ChainMap
from collections.abc import Callable, Iterator, Mapping
from types import FunctionType
from typing import Any

from coord.workers.flows.loop_syntax import tree_of
from coord.workers.flows.reachable import codes_of, reachable
from coord.workers.flows.source import line_text
from coord.workers.flows.steps import closure_of

SignalWait = tuple[str, Any, str]  # the name of the signal, its type, and the line


@functools.lru_cache(maxsize=256)
def foreseen_waits(function: Callable[..., object], module: str) -> list[SignalWait]:
    """Return the waits of a function and its helpers whose names are constant.

    A type that is only known while the function runs is given as Any.
    """
    return [wait for wait in _all_waits(function, module) if wait[0]]


@functools.lru_cache(maxsize=256)
def signal_names(function: Callable[..., object], module: str) -> set[str] | None:
    """Return the signals for which a function and its helpers wait; None if one has any name."""
    names = {name for name, _, _ in _all_waits(function, module)}
    return None if "" in names else names


def _all_waits(function: Callable[..., object], module: str) -> list[SignalWait]:
    """Return all waits; "" stands for a name that is only known while the function runs."""
    return [wait for each in reachable([function], module) for wait in _waits_in(each)]


def _waits_in(function: FunctionType) -> Iterator[SignalWait]:
    code = function.__code__
    lines = {line for each in codes_of(code) for _, _, line in each.co_lines()}
    own = {name: Any for each in codes_of(code) for name in each.co_varnames + each.co_cellvars}
    known = ChainMap[str, Any](own, closure_of(function), function.__globals__, vars(builtins))
    for node in ast.walk(tree_of(code)):
        match node:
            case ast.Call(ast.Attribute(attr="wait" | "on_signal")) if node.lineno in lines:
                given = dict(zip(("name", "kind"), node.args, strict=False))
                given |= {each.arg or "": each.value for each in node.keywords}
                name, kind = (_value(given.get(each), known) for each in ("name", "kind"))
                if "name" in given:
                    name = name if isinstance(name, str) else ""
                    yield name, kind, line_text(code.co_filename, node.lineno)


def _value(node: ast.expr | None, known: Mapping[str, Any]) -> Any:
    """Return the constant or the type that an expression names; Any if it names none."""
    try:
        match node:
            case ast.Constant(value):
                return value
            case ast.Name(name):
                return known[name]
            case ast.Attribute(owner, name):
                return getattr(_value(owner, known), name)
            case ast.Tuple(items):
                return tuple(_value(each, known) for each in items)
            case ast.Subscript(generic, parameters):
                return _value(generic, known)[_value(parameters, known)]
            case ast.BinOp(left, ast.BitOr(), right):
                return _value(left, known) | _value(right, known)
            case _:
                return Any
    except (LookupError, AttributeError, TypeError):
        return Any
