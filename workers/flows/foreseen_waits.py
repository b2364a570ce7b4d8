"""Finds waits in a function's source code, including those that a replay cannot reach yet."""

import ast
import builtins
import functools
from collections import ChainMap
from collections.abc import Callable, Iterator, Mapping
from types import FunctionType, LazyImportType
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
    return [wait for wait in _find_all_waits(function, module) if wait[0]]


@functools.lru_cache(maxsize=256)
def signal_names(function: Callable[..., object], module: str) -> set[str] | None:
    """Return the signals that a function and its helpers await; None if a name is dynamic."""
    names = {name for name, _, _ in _find_all_waits(function, module)}
    return None if "" in names else names


def _find_all_waits(function: Callable[..., object], module: str) -> list[SignalWait]:
    """Return all waits; "" stands for a name that is only known while the function runs."""
    return [*_find_direct_waits(helper) for helper in reachable([function], module)]


def _find_direct_waits(function: FunctionType) -> Iterator[SignalWait]:
    """Yield the `wait` and `on_signal` calls in the source of one function."""
    code = function.__code__
    lines = {line for nested_code in codes_of(code) for _, _, line in nested_code.co_lines()}
    local_names = {
        name: Any
        for nested_code in codes_of(code)
        for name in nested_code.co_varnames + nested_code.co_cellvars
    }
    namespace = ChainMap[str, Any](
        local_names, closure_of(function), function.__globals__, vars(builtins)
    )
    for node in ast.walk(tree_of(code)):
        match node:
            case ast.Call(ast.Attribute(attr="wait" | "on_signal")) if node.lineno in lines:
                arguments = dict(zip(("name", "kind"), node.args, strict=False))
                arguments |= {keyword.arg or "": keyword.value for keyword in node.keywords}
                name, kind = (
                    _evaluate_constant(arguments.get(parameter), namespace)
                    for parameter in ("name", "kind")
                )
                if "name" in arguments:
                    name = name if isinstance(name, str) else ""
                    yield name, kind, line_text(code.co_filename, node.lineno)


def _evaluate_constant(node: ast.expr | None, namespace: Mapping[str, Any]) -> Any:
    """Return the constant or the type that an expression names; Any if it names none."""
    try:
        match node:
            case ast.Constant(value):
                return value
            case ast.Name(name):
                value = namespace[name]
                return value.resolve() if type(value) is LazyImportType else value
            case ast.Attribute(owner, name):
                return getattr(_evaluate_constant(owner, namespace), name)
            case ast.Tuple(items):
                return tuple(_evaluate_constant(element, namespace) for element in items)
            case ast.Subscript(generic, parameters):
                return _evaluate_constant(generic, namespace)[
                    _evaluate_constant(parameters, namespace)
                ]
            case ast.BinOp(left, ast.BitOr(), right):
                return _evaluate_constant(left, namespace) | _evaluate_constant(right, namespace)
            case _:
                return Any
    except LookupError, AttributeError, TypeError, ImportError:
        return Any
