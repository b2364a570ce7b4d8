"""Finds the application code that a function can call, even if a replay does not run it."""

import dis
import functools
import importlib
import logging
import sys
from collections.abc import Iterable, Iterator
from importlib.util import resolve_name
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from coord.workers.flows.source import LIBRARIES
from coord.workers.flows.steps import closure_of
from coord.workers.functions.function import JobType

log = logging.getLogger("coord.workers")


def reachable(roots: Iterable[object], module: str) -> Iterator[FunctionType]:
    """Yield the root functions, and all application functions that they refer to in turn."""
    unvisited = [(root, True) for root in roots]
    seen = dict[int, object]()
    while unvisited:
        target, is_root = unvisited.pop()
        if id(target) in seen:
            continue
        seen[id(target)] = target
        if wrapped := _unwrap(target):
            unvisited += [(reference, is_root) for reference in wrapped]
        if type(target) is FunctionType and (
            is_root or _is_application_module(target.__module__, module)
        ):
            yield target
            names = {*code.co_names for code in codes_of(target.__code__)}
            references = [*closure_of(target).values(), *map(target.__globals__.get, names)]
            references += [sys.modules.get(module_name) for module_name in _find_imports(target)]
            modules = (
                reference
                for reference in references
                if type(reference) is ModuleType
                and _is_application_module(reference.__name__, module)
            )
            references += [vars(own_module).get(name) for own_module in modules for name in names]
            unvisited += [(reference, False) for reference in references]
        else:
            cls = target if type(target) is type else type(target)
            if _is_application_module(cls.__module__, module):
                unvisited += [(member, False) for member in (*vars(cls).values(), *cls.__bases__)]


def _unwrap(wrapper: Any) -> list[object]:
    """Return the objects inside a method, partial, job function or decorated function."""
    cls = type(wrapper)  # `isinstance` could make a lazy proxy load its target
    if cls in (MethodType, staticmethod, classmethod):
        return [wrapper.__func__, getattr(wrapper, "__self__", None)]
    if issubclass(cls, functools.partial):
        return [wrapper.func]
    if issubclass(cls, JobType):
        return [wrapper.function]
    return [wrapper.__wrapped__] if cls is FunctionType and "__wrapped__" in vars(wrapper) else []


def _is_application_module(name: object, module: str) -> bool:
    """Return whether the module `name` is in the package of `module`, or is not a library."""
    path = getattr(sys.modules.get(str(name)), "__file__", None)
    is_installed = path is None or path.startswith(LIBRARIES)
    return str(name).partition(".")[0] == module.partition(".")[0] or not is_installed


def codes_of(code: CodeType) -> Iterator[CodeType]:
    """Yield the code of a function, and that of its inner functions."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from codes_of(constant)


def _find_imports(function: FunctionType) -> Iterator[str]:
    """Yield the modules that the `import` statements within a function name."""
    for code in codes_of(function.__code__):
        instructions = [
            instruction
            for instruction in dis.get_instructions(code)
            if instruction.opname != "EXTENDED_ARG"
        ]
        # The level of a relative import is loaded two instructions before IMPORT_NAME.
        for level, instruction in zip(instructions, instructions[2:], strict=False):
            if instruction.opname == "IMPORT_NAME":
                package = function.__globals__.get("__package__")
                if package or not level.argval:
                    yield resolve_name("." * level.argval + instruction.argval, package)


def import_ahead(roots: Iterable[object], module: str) -> bool:
    """Run the `import` statements of reachable functions now; return whether any module was new.

    Only the code chooses what is imported, never a name that is stored in a journal.
    """
    roots = tuple(roots)
    tried = set[str]()
    initial_module_count = len(sys.modules)
    while True:
        module_names = {*_find_imports(function) for function in reachable(roots, module)}
        if not (missing := sorted(module_names - tried - sys.modules.keys())):
            return len(sys.modules) > initial_module_count
        tried.update(missing)
        for name in missing:
            try:
                importlib.import_module(name)
            except Exception as error:  # noqa: BLE001 - the code may never need this one
                log.info("cannot import %s ahead of its step: %r", name, error)
