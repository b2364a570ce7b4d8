"""Resolves the type hints of a function, each on first use.

Annotations can refer to classes that are defined later. Some annotations cannot be resolved at run
time, such as a name imported under `TYPE_CHECKING`. Such an argument is not validated, and arrives
as if it had no annotation. This is also logged once.
"""

import annotationlib
import functools
import inspect
import sys
import types
import typing
from collections.abc import Callable
from typing import Any
lazy import logging

from coord.workers.functions.context import DurableContext
lazy from coord.workers.values.allowed_classes import checkable, resolve_hints
lazy from coord.workers.values.annotation_forms import is_typed_dict, reduce_annotation

_KEYWORD = "**"  # begins the name of the hint of one keyword argument
type FlowClass = Callable[[str], type[DurableContext]]
"""Returns the class for the hint "Flow" or "AsyncFlow", if only type checkers import it."""


def signature_of(
    function: Callable[..., object], *, follow_wrapped: bool = True
) -> inspect.Signature:
    """Return the signature of a function; names in its hints need not exist yet.

    Raises:
        ValueError, TypeError: the function has no signature.
    """
    return inspect.signature(
        function, follow_wrapped=follow_wrapped, annotation_format=annotationlib.Format.FORWARDREF
    )


class Hints:
    """The hints of one function by parameter; that of its result is called "return".

    Each is resolved separately on first use. By then, classes defined below the function, or in
    modules that import each other, exist.
    """

    def __init__(self, job: str, function: Callable[..., object], signature: inspect.Signature):
        """Record the unresolved hints.

        Args:
            job: the name of the job function, for log messages.
            function: the function.
            signature: its signature.
        """
        annotations = {
            parameter.name: parameter.annotation for parameter in signature.parameters.values()
        }
        annotations["return"] = signature.return_annotation
        innermost = _unwrap_function(function)
        unchecked = getattr(function, "__no_type_check__", False)
        self._job = job
        self._written = {} if unchecked else _drop_missing_hints(annotations)
        self._is_unchecked = unchecked
        self._globals: dict[str, Any] = getattr(innermost, "__globals__", {})
        if isinstance(function, type) and function.__module__ in sys.modules:
            self._globals = vars(sys.modules[function.__module__])
        self._type_params = getattr(innermost, "__type_params__", ())
        self.found: dict[str, Any] = {}
        """The hints resolved so far."""
        self._missed: dict[str, int] = {}
        self._unchecked: dict[str, Any] = {}
        self._is_unpacked = False

    def is_written(self, name: str) -> bool:
        """Return whether a parameter has an annotation other than Any."""
        return self._written.get(name, Any) is not Any

    def is_missing(self, name: str) -> bool:
        """Return whether a parameter of a checked function has no annotation at all."""
        return not self._is_unchecked and name not in self._written

    def find(self, name: str) -> Any:
        """Return the hint, or Any if it is missing, cannot be resolved, or cannot be checked.

        A hint that cannot be resolved is logged once, and tried again when its module has new
        names.
        """
        hint = self.found.get(name)
        if hint is None:
            if self._missed.get(name) == len(self._globals):
                return Any
            try:
                hint = self.found[name] = checkable(reduce_annotation(self._resolve(name)))
            except Exception as error:  # noqa: BLE001 - a hint is user code
                self._record_unresolved(name, error)
                return Any
        return hint

    def declared(self, name: str) -> Any:
        """Like `find`, but also return a hint that cannot be checked, such as a TypeVar."""
        hint = self.find(name)
        if hint is Any and name in self.found and self.is_written(name):
            if name not in self._unchecked:
                self._unchecked[name] = reduce_annotation(self._resolve(name))
            return self._unchecked[name]
        return hint

    def name_keyword(self, kwargs_name: str, keyword: str) -> str:
        """Return the name of the hint for an argument that goes to `**kwargs`.

        With `Unpack`, each item of the `TypedDict` has a hint of its own.
        """
        if not self._is_unpacked and self.is_written(kwargs_name):
            self.find(kwargs_name)
            if kwargs_name in self.found:
                self._add_unpacked_hints(self._resolve(kwargs_name))
                self._is_unpacked = True
        return _KEYWORD + keyword if _KEYWORD + keyword in self._written else kwargs_name

    def _add_unpacked_hints(self, hint: Any) -> None:
        if typing.get_origin(hint) is typing.Unpack:
            (unpacked,) = typing.get_args(hint)
            if is_typed_dict(typing.get_origin(unpacked) or unpacked):
                items = resolve_hints(unpacked).items()
                self._written |= {_KEYWORD + name: item for name, item in items}

    def means(self, name: str, kind: type) -> bool:
        """Return whether a parameter is annotated with the class `kind`, or a union with it.

        If the hint cannot be resolved, its name is compared.
        """
        try:
            hint = self._resolve(name)
        except Exception:  # noqa: BLE001 - as in `find`
            annotation = self._written[name]
            text = getattr(annotation, "__forward_arg__", annotation)
            return isinstance(text, str) and text.rpartition(".")[2] == kind.__name__
        is_wrapper = typing.get_origin(hint) in (typing.Union, types.UnionType, typing.Annotated)
        return hint is kind or (is_wrapper and kind in typing.get_args(hint))

    def flow(self, name: str, flow_class: FlowClass | None = None) -> type[DurableContext] | None:
        """Return the flow class that a parameter is annotated with; None for any other hint."""
        try:
            hint = self._resolve(name)
        except Exception:  # noqa: BLE001 - as in `means`
            annotation = self._written[name]
            text = str(getattr(annotation, "__forward_arg__", annotation)).rpartition(".")[2]
            if text not in ("Flow", "AsyncFlow"):
                return None
            return flow_class(text) if flow_class else DurableContext
        is_class = isinstance(hint, type) and not isinstance(hint, types.GenericAlias)
        return hint if is_class and issubclass(hint, DurableContext) else None

    def _resolve(self, name: str) -> Any:
        """Evaluate one annotation on its own, so that other broken annotations do not matter."""
        if name not in self._written:
            return Any
        hint_holder = types.SimpleNamespace(
            __annotations__={name: self._written[name]}, __type_params__=self._type_params
        )
        return typing.get_type_hints(hint_holder, self._globals, include_extras=True)[name]

    def _record_unresolved(self, name: str, error: Exception) -> None:
        """Warn once about an unresolvable hint, and skip it until its module has new names."""
        if name not in self._missed:
            subject = "its return value" if name == "return" else f"argument {name!r}"
            reason = f"its type hint cannot be resolved ({type(error).__name__}: {error})"
            logging.getLogger("coord.workers").warning(
                "job %s: %s is not checked, and is passed as built-in types: %s",
                self._job,
                subject,
                reason,
            )
        self._missed[name] = len(self._globals)


def _drop_missing_hints(annotations: dict[str, Any]) -> dict[str, Any]:
    return {name: hint for name, hint in annotations.items() if hint is not inspect.Signature.empty}


def _unwrap_function(function: Callable[..., object]) -> object:
    """Return the function below decorators and partials, whose globals its hints refer to."""
    unwrapped = inspect.unwrap(function)
    while isinstance(unwrapped, functools.partial):
        unwrapped = inspect.unwrap(unwrapped.func)
    return unwrapped if hasattr(unwrapped, "__globals__") else type(unwrapped).__call__
