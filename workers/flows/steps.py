"""A step's function call, inspected for its name, arguments and captured variables."""

import functools
import inspect
from collections.abc import Callable, Container, Iterable
from contextlib import suppress
from types import CodeType, FunctionType, MethodType
from typing import Any

import attrs

from coord.errors import Misuse
from coord.workers.flows.identity import READ
from coord.workers.flows.source import callers, calling_frame
from coord.workers.flows.step_options import StepOptions
from coord.workers.functions.context import DurableContext
from coord.workers.functions.foreign_tasks import is_job_function, job_type_of
from coord.workers.functions.function import JobType
from coord.workers.functions.hints import Hints, signature_of
from coord.workers.values.qualified_names import qualified_name

NAME_CHARS_MAX = 200
_key_readers: set[str] = set()  # the functions of steps that have read `flow.key` in this process


@attrs.define(eq=False)
class Step:
    """A function with its arguments and options.

    Attributes:
        arguments: by the names and in the order of their parameters, or else by number.
    """

    function: Callable[..., object]
    args: tuple[object, ...]
    kwargs: dict[str, object]
    options: StepOptions
    arguments: dict[str, object] = attrs.field(init=False)
    _is_bare: bool = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        if is_job_function(self.function):
            self.function = job_type_of(self.function)
        self._is_bare = _is_bare(self.function)
        self.arguments = self._bind_arguments()

    @property
    def job_type(self) -> JobType[..., Any] | None:
        """The job function that the step calls; None for any other function."""
        function = self.function
        while isinstance(function, functools.partial):
            function = function.func
        return function if isinstance(function, JobType) else None

    @property
    def label(self) -> str:
        """The step's name without a count: its `key`, or else the name of its function.

        Raises:
            Misuse: the function is not callable, or has neither a name nor a key.
        """
        function: object = self.function
        if self._is_bare:
            return self.options.key or self.function.__name__
        if not callable(function):
            type_name = type(function).__name__
            detail = f"a step needs a function, not a {type_name}: write flow.step(f, x), not f(x)"
            raise Misuse(detail)
        name: str = self.options.key or getattr(_unwrap_partial(self.function), "__name__", "<")
        if name.startswith("<"):
            detail = f"{self.function!r:.200} has no name; give it one: flow.options(key=...)"
            raise Misuse(detail)
        return name

    @property
    def qualified_name(self) -> str:
        """The function's name with its module and, for a method, its object's class."""
        function = _unwrap_partial(self.function)
        if type(function) is MethodType:
            owner = function.__self__
            cls = owner if isinstance(owner, type) else type(owner)
            return f"{qualified_name(cls)}.{function.__name__}"[-NAME_CHARS_MAX:]
        return qualified_name(function)[-NAME_CHARS_MAX:]

    @property
    def distinct_name(self) -> str:
        """The function's qualified name; "" for a lambda, whose name is not unique."""
        return "" if self.qualified_name.endswith("<lambda>") else self.qualified_name

    def may_read_key(self, objects: list[object]) -> bool:
        """Return whether the step may read `flow.key`; `objects` are its opaque arguments."""
        function = _unwrap_partial(self.function)
        code = getattr(function, "__code__", None)
        if _key_readers and self.qualified_name in _key_readers:
            return True
        names_key = code is not None and "key" in code.co_names
        if names_key or self.options.lazy:
            return names_key
        if code is not None and code.co_freevars:
            objects = [*objects, *closure_of(inspect.unwrap(function)).values()]
        return any(map(_holds_flow, objects))

    def note_key_read(self) -> None:
        """Remember, for this process, that the step's function reads `flow.key`."""
        _key_readers.add(self.qualified_name)

    def _bind_arguments(self) -> dict[str, object]:
        """Return the arguments by parameter name, or by number where the name is unknown."""
        function = self.function
        args = self.args
        kwargs = self.kwargs
        if self._is_bare and not kwargs and len(args) <= function.__code__.co_argcount:
            return dict(zip(function.__code__.co_varnames, args, strict=False))
        while isinstance(function, functools.partial):
            args = (*function.args, *args)
            kwargs = function.keywords | kwargs
            function = function.func
        names, positional_count = _list_parameters(function)
        positional_names = names[: min(len(args), positional_count)]
        # A name that is given twice shows that a decorator has changed the parameters.
        if kwargs and not kwargs.keys().isdisjoint(positional_names):
            positional_names = ()
        numbers = map(str, range(len(positional_names) + 1, len(args) + 1))
        arguments = dict(zip((*positional_names, *numbers), args, strict=True))
        if kwargs:
            arguments |= {
                name: kwargs[name] for name in (*names, *sorted(kwargs)) if name in kwargs
            }
        return arguments

    def defaults(self, names: Iterable[str]) -> dict[str, object]:
        """Return the default, or `...`, of each parameter and of those names that `**` takes."""
        function = _unwrap_function(self.function)
        if (code := getattr(function, "__code__", None)) is None:
            return {}
        accepted_names = [
            *_list_parameters(function)[0],
            *(names if code.co_flags & inspect.CO_VARKEYWORDS else ()),
        ]
        return dict.fromkeys(accepted_names, ...) | _get_defaults(function)

    def held(self, body: CodeType | None) -> tuple[dict[str, object], list[object]]:
        """Return the step's implicit inputs: values that count as arguments, and mutable objects.

        Inner functions and lambdas are recognised by "<l" in their qualified names, from "<locals>"
        or "<lambda>".

        These are a method's `self`, and the variables that an inner function captures from the
        running functions, of which `body` is the outermost. Scopes outside those are treated like
        globals.
        """
        if self._is_bare and "<l" not in self.function.__qualname__:
            return {}, []
        function = _unwrap_partial(self.function)
        if inspect.ismethod(function):
            owner = function.__self__  # a mutable `self` may differ in a replay, which skips steps
            if isinstance(owner, type):
                return {}, []
            return ({"self": owner}, []) if is_immutable(owner) else ({}, [owner])
        values: dict[str, object] = {}
        function = _unwrap_function(function)
        if "<l" in getattr(function, "__qualname__", ""):  # "<locals>" or "<lambda>"
            running = [frame.f_code for frame in callers(calling_frame())] + (
                [body] if body else []
            )
            _collect_captured_variables(function, running, values, self.arguments)
        return values, []

    @property
    def fits_signature(self) -> bool:
        """Whether the function accepts the step's arguments; True if it has no signature."""
        function = self.function.function if isinstance(self.function, JobType) else self.function
        try:
            signature_of(function, follow_wrapped=False).bind(*self.args, **self.kwargs)
        except ValueError:  # it has no signature
            return True
        except TypeError:
            return False
        return True

    @property
    def is_async(self) -> bool:
        """Whether the step's function is a coroutine function."""
        if self._is_bare:
            return bool(self.function.__code__.co_flags & inspect.CO_COROUTINE)
        return inspect.iscoroutinefunction(inspect.unwrap(_unwrap_partial(self.function)))

    @property
    def returns(self) -> Any:
        """The annotated return type of the step's function; Any if there is none."""
        if self._is_bare:
            return _get_hints(self.function).declared("return")
        function = _unwrap_partial(self.function)
        function = getattr(function, "__func__", function)
        if not inspect.isfunction(inspect.unwrap(function)):
            return Any
        return _get_hints(function).declared("return")


def _collect_captured_variables(
    function: Any, running: list[CodeType], values: dict[str, object], passed_names: Container[str]
) -> None:
    """Add what an inner function reads to `values`, including what its own helpers read."""
    if (code := getattr(function, "__code__", None)) is None:
        return
    scope = code.co_qualname.rpartition("<locals>.")[0]
    owners = [outer for outer in running if code.co_qualname.startswith(f"{outer.co_qualname}.<l")]
    is_outside = not owners and any(
        outer.co_qualname.startswith(f"{scope}<locals>.") for outer in running
    )
    if is_outside:
        return
    owner_variables = {*outer.co_cellvars for outer in owners}
    defaults = {
        name: default
        for name, default in _get_defaults(function).items()
        if name not in passed_names
    }
    for name, value in (closure_of(function) | defaults).items():
        # For a function that a factory has returned, only immutable values count.
        if READ + name not in values and (
            name in owner_variables or ((name in defaults or not owners) and is_immutable(value))
        ):
            is_helper = type(value) is FunctionType
            values[READ + name] = None if is_helper else value
            if is_helper and "<l" in value.__qualname__:  # type: ignore[attr-defined]
                _collect_captured_variables(value, running, values, ())


def closure_of(function: object) -> dict[str, object]:
    """Return the variables of outer functions that a function uses."""
    values: dict[str, object] = {}
    for index, cell in enumerate(getattr(function, "__closure__", None) or ()):
        with suppress(ValueError):  # it has no value yet
            values[function.__code__.co_freevars[index]] = cell.cell_contents  # type: ignore[attr-defined]
    return values


def _unwrap_function(function: Any) -> Any:
    """Return the function below partials, decorators and `@app.job`."""
    if _is_bare(function):
        return function
    function = _unwrap_partial(function)
    return inspect.unwrap(function.function if isinstance(function, JobType) else function)


def _list_parameters(function: Any) -> tuple[tuple[str, ...], int]:
    """Return the names of the parameters of a function, and how many can be given by position."""
    if (code := getattr(_unwrap_function(function), "__code__", None)) is None:
        return (), 0
    is_method = type(function) is MethodType
    names = code.co_varnames[is_method : code.co_argcount + code.co_kwonlyargcount]
    return names, max(code.co_argcount - is_method, 0)


def _get_defaults(function: Any) -> dict[str, object]:
    code = function.__code__
    names = reversed(code.co_varnames[: code.co_argcount])
    defaults = dict(zip(names, reversed(function.__defaults__ or ()), strict=False))
    return defaults | (function.__kwdefaults__ or {})


def _holds_flow(instance: object) -> bool:
    """Return whether an object, or one of its attributes, is a flow."""
    candidates = (instance, *getattr(instance, "__dict__", {}).values())
    # `isinstance` could make a lazy proxy load its target.
    return any(issubclass(type(candidate), DurableContext) for candidate in candidates)


def _is_bare(function: object) -> bool:
    """Tell whether something is a `def` without decorators, which needs no slow inspection."""
    return type(function) is FunctionType and not vars(function) and function.__name__ != "<lambda>"


def is_immutable(value: object) -> bool:
    """Tell whether a value is hashed by its contents."""
    try:
        hash(value)
    except TypeError:
        return False
    return type(value).__hash__ is not object.__hash__


def _unwrap_partial(function: Callable[..., object]) -> Callable[..., object]:
    while isinstance(function, functools.partial):
        function = function.func
    return function


@functools.lru_cache(maxsize=1024)
def _get_hints(function: Callable[..., object]) -> Hints:
    return Hints(getattr(function, "__name__", ""), function, signature_of(function))
