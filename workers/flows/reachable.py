"""Finds the application code that a function can call, even if a replay does not run it."""

import dis
import functools
import importlib
import logging
import sys
from collections.abc import Callable, Iterable, Iterator
from importlib.util import resolve_name
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from coord.process.lazy_imports import lazy_target, resolve_global
from coord.workers.flows.source import LIBRARIES
from coord.workers.flows.steps import closure_of
from coord.workers.functions.function import JobType
from coord.workers.functions.own_modules import OwnModules

log = logging.getLogger("coord.workers")


def reachable(
    roots: Iterable[object], module: str, *, loads_libraries: bool = False
) -> Iterator[FunctionType]:
    """Yield the root functions, and all application functions that they refer to in turn.

    The lazy imports that these functions use are resolved if they lead to the application's own
    modules. With `loads_libraries`, all are.
    """
    own_modules = OwnModules([module])

    def look_up(namespace: dict[str, Any], name: str) -> object:
        target = lazy_target(namespace.get(name))
        if target and not (loads_libraries or target in own_modules):
            return None
        try:
            return resolve_global(namespace, name)
        except Exception as error:  # noqa: BLE001 - the code may never need this one
            log.info("cannot import %s ahead of its use: %r", target, error)
            return None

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
            unvisited += [(reference, False) for reference in _find_references(target, look_up)]
            yield target
        else:
            cls = target if type(target) is type else type(target)
            if _is_application_module(cls.__module__, module):
                unvisited += [(member, False) for member in (*vars(cls).values(), *cls.__bases__)]


def _find_references(
    function: FunctionType, look_up: Callable[[dict[str, Any], str], object]
) -> list[object]:
    """Return the variables that a function uses, and the attributes that it may use of modules."""
    names = dict.fromkeys(name for code in codes_of(function.__code__) for name in code.co_names)
    references = [*closure_of(function).values()]
    references += [look_up(function.__globals__, name) for name in names]
    references += [sys.modules.get(module_name) for module_name in _find_imports(function)]
    searched_modules = set[ModuleType]()
    for reference in references:  # the list grows, as in `package.module.function`
        if type(reference) is ModuleType and reference not in searched_modules:
            searched_modules.add(reference)
            references += [look_up(vars(reference), name) for name in names]
    return references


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
    package = str(name).partition(".")[0]
    is_installed = path is None or path.startswith(LIBRARIES) or package == "coord"
    return package == module.partition(".")[0] or not is_installed


def codes_of(code: CodeType) -> Iterator[CodeType]:
    """Yield the code of a function, and that of its inner functions."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from codes_of(constant)


def _find_imports(function: FunctionType) -> Iterator[str]:
    """Yield the modules that the `import` statements within a function name."""
    for code in codes_of(function.__code__):
        if dis.opmap["IMPORT_NAME"] not in code.co_code[::2]:
            continue  # disassembling is slow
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


@functools.lru_cache(maxsize=1024)
def resolve_lazy_names(function: Callable[..., object], module: str) -> None:
    """Run the lazy imports that a durable function can reach.

    A replay skips the steps that would have run them. It still needs their classes, to restore
    results and errors, and to read the function's `except` clauses.
    """
    for _ in reachable([function], module, loads_libraries=True):
        pass


def import_ahead(roots: Iterable[object], module: str) -> bool:
    """Run the `import` statements of reachable functions now; return whether any module was new.

    Only the code chooses what is imported, never a name that is stored in a journal.
    """
    roots = tuple(roots)
    tried = set[str]()
    initial_module_count = len(sys.modules)
    while True:
        functions = reachable(roots, module, loads_libraries=True)
        module_names = {*_find_imports(function) for function in functions}
        if not (missing := sorted(module_names - tried - sys.modules.keys())):
            return len(sys.modules) > initial_module_count
        tried.update(missing)
        for name in missing:
            try:
                importlib.import_module(name)
            except Exception as error:  # noqa: BLE001 - the code may never need this one
                log.info("cannot import %s ahead of its step: %r", name, error)
