"""The parameters of a task, and the two forms in which its job stores the arguments.

`task.enqueue` *packs* them into `args` and `kwargs`, because Django's results show them as they
were passed. So does `call_of`, whose jobs then run on workers of every version. Stages, schedules,
sheets and forms store them by name, as for any job. A task without a name for each argument, such
as one with `*args`, has only the packed form.

If you enqueue a task with arguments that do not match its signature in your own release, `enqueue`
raises `BadArguments`. It cannot make this check if a decorator of the task accepts arbitrary
arguments; the task then fails in the worker with `TypeError`.
"""

import inspect
from collections.abc import Callable, Collection, Mapping, Sequence
from enum import Enum
from functools import lru_cache, partial
from inspect import Parameter
from typing import Any

from django.utils.json import normalize_json

from coord.workers.errors import BadArguments
from coord.workers.functions.arguments import Signature
from coord.workers.functions.call import PackedArguments
from coord.workers.functions.context import Context, Misfit
from coord.workers.functions.hints import Hints, signature_of
from coord.workers.functions.task_arguments import PACKED, name_stored, split_stored
from coord.workers.values.plain import to_plain

_VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
_POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
_PACKED_PARAMETERS = (
    Parameter("args", Parameter.KEYWORD_ONLY, default=[], annotation=list[Any]),
    Parameter("kwargs", Parameter.KEYWORD_ONLY, default={}, annotation=dict[str, Any]),
)

_signature = lru_cache(maxsize=4096)(signature_of)


class TaskSignature(Signature):
    """The signature of a task's job function.

    Annotations check and parse what people enter. As in Django, the task itself gets JSON values.
    """

    def __init__(self, name: str, task: Any, *, needs_packing: bool) -> None:
        """Read a task's parameters. With `needs_packing`, its options use `args` or `kwargs`."""
        self._task = task
        parameters = _parameters_of(task)
        self._has_names = not needs_packing and all(map(_can_be_named, parameters))

        def stand_in() -> None: ...

        context = Parameter("_job", Parameter.POSITIONAL_ONLY, annotation=Context)
        visible = parameters if self._has_names else _PACKED_PARAMETERS
        signature = inspect.Signature((context, *visible))
        vars(stand_in).update(__signature__=signature, __wrapped__=task.func)
        stand_in.__doc__ = task.func.__doc__
        super().__init__(name, stand_in)
        self._hints = _OptionalHints(name, stand_in, signature)

    def bind(self, args: Sequence[object], kwargs: Mapping[str, object]) -> dict[str, object]:
        """Return the arguments of a call as JSON values, by name if possible."""
        if why := misfit(self._task, args, kwargs, below_decorators=False):
            raise BadArguments(f"{self._name}: {why}")
        # A decorator may insert an argument, so that the positions are not those of the function.
        is_unclear = is_decorated(self._task) and (args or misfit(self._task, args, kwargs))
        if not self._has_names or is_unclear or not kwargs.keys().isdisjoint(PACKED):
            return pack(self._task, args, kwargs)
        return self.bind_some(self._bind_by_name(args, kwargs))

    def bind_some(self, given: Mapping[str, object]) -> dict[str, object]:
        """Return named arguments as JSON values; raise TypeError as Django does."""
        return dict(_storable(normalize_json(given)))

    def check(self, plain: Mapping[str, object], unseen: Collection[str] = ()) -> None:
        """Check arguments in either form; see `Signature.check`."""
        if self._has_names and {*plain, *unseen}.isdisjoint(PACKED):
            super().check(plain, unseen)
        elif set(unseen).isdisjoint(PACKED):
            self.unpack(dict.fromkeys(unseen) | dict(plain))

    def unpack(
        self, kept: Mapping[str, object], noted: object = None
    ) -> tuple[list[object], dict[str, object]]:
        """Pass on stored arguments unchanged; raise Misfit if the task does not take them."""
        if why := explain_misfit(self._task, kept, below_decorators=False):
            raise Misfit(f"{self._name}: {why}")
        return [], dict(kept)

    def read_notes(self, *_: object) -> dict[Any, object]:
        """Restore no classes, also for the results of earlier stages."""
        return {}

    def _check_parameter(self, parameter: Parameter) -> None:
        """Accept every parameter, as Django does."""


class _OptionalHints(Hints):
    """Does not warn of an unresolved hint, which makes no difference to a task's arguments."""

    def _record_unresolved(self, name: str, error: Exception) -> None:
        self._missed[name] = len(self._globals)


def pack(task: Any, args: Sequence[object], kwargs: Mapping[str, object]) -> PackedArguments:
    """Return arguments in the packed form.

    Raises:
        TypeError, ValueError: an argument is not JSON-serializable.
    """
    packed = {"args": normalize_json(list(args)), "kwargs": normalize_json(kwargs)}
    return PackedArguments(_storable(packed), partial(arguments_for_keys, task))


def split_arguments(task: Any, stored: Mapping[str, Any]) -> tuple[list[Any], dict[str, Any]]:
    """Return the `args` and `kwargs` of a call that is stored in either form."""
    return split_stored(positional_names(task), stored)


def arguments_for_keys(task: Any, stored: Mapping[str, Any]) -> dict[str, object]:
    """Return what templates can use: each argument by name, and also `args` and `kwargs`."""
    changes_positions = is_decorated(task) and misfit(task, *split_arguments(task, stored))
    return name_stored(() if changes_positions else positional_names(task), stored)


def explain_misfit(task: Any, stored: Mapping[str, Any], *, below_decorators: bool) -> str:
    """Return why a task does not take stored arguments; "" if it does."""
    packed_kwargs = stored.get("kwargs", {})
    if not (isinstance(stored.get("args", []), list) and isinstance(packed_kwargs, dict)):
        return "args must be a list, and kwargs a dict"
    if "args" in stored and (doubled := (stored.keys() - PACKED) & packed_kwargs.keys()):
        return f"multiple values for argument {min(doubled)!r}"
    return misfit(task, *split_arguments(task, stored), below_decorators=below_decorators)


def misfit(task: Any, args: Any, kwargs: Any, *, below_decorators: bool = True) -> str:
    """Return why a task's function does not take these arguments; "" if it does."""
    signature = _signature(task.func) if below_decorators else _outer_signature(task.func)
    context = [None] if task.takes_context else []
    try:
        signature.bind(*context, *args, **kwargs)
    except TypeError as error:
        return str(error)
    return ""


def is_decorated(task: Any) -> bool:
    """Tell whether a task's function wraps another, which may take other arguments."""
    return hasattr(task.func, "__wrapped__")


def was_refused(task: Any, error: BaseException) -> bool:
    """Tell whether Python has refused the call of the function below a task's decorators.

    Only the call shows that, because a decorator may add arguments or take some away.
    """
    function = inspect.unwrap(task.func)
    trace = error.__traceback__
    while trace is not None and trace.tb_frame.f_code is not getattr(function, "__code__", None):
        trace = trace.tb_next
    name = getattr(function, "__qualname__", "")
    return type(error) is TypeError and trace is None and str(error).startswith(f"{name}() ")


def parameters_text(task: Any) -> str:
    """Return a text that differs between two releases of a task if they take other calls."""
    return "; ".join(
        ", ".join(
            f"{parameter.name} "
            f"{parameter.kind.name}{'' if parameter.default is parameter.empty else ' optional'}"
            for parameter in signature.parameters.values()
        )
        for signature in (_outer_signature(task.func), _signature(task.func))
    ) + ("; with context" if task.takes_context else "")


@lru_cache(maxsize=4096)
def _outer_signature(function: Callable[..., object]) -> inspect.Signature:
    return signature_of(function, follow_wrapped=False)


def _parameters_of(task: Any) -> list[Parameter]:
    """Return the parameters that a caller fills: those of a decorator, if it names any."""
    outer = _outer_signature(task.func).parameters.values()
    passes_all_on = all(parameter.kind in _VARIADIC for parameter in outer)
    parameters = list(_signature(task.func).parameters.values() if passes_all_on else outer)
    return (
        parameters[1:] if task.takes_context and parameters[0].kind in _POSITIONAL else parameters
    )


def positional_names(task: Any) -> list[str]:
    """Return the names of the parameters that a caller can fill by position."""
    return [parameter.name for parameter in _parameters_of(task) if parameter.kind in _POSITIONAL]


def _can_be_named(parameter: Parameter) -> bool:
    takes_name = parameter.kind in (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)
    return parameter.kind is Parameter.VAR_KEYWORD or (takes_name and parameter.name not in PACKED)


def _storable(value: Any) -> Any:
    """Replace the subclasses that Django lets pass as JSON, such as a rendered template."""
    if type(value) is list:
        return [_storable(element) for element in value]
    if type(value) is dict:
        return {key: _storable(element) for key, element in value.items()}
    # An enum can be stored, and its value could give another unique key or order key.
    return value if type(value) in (str, int) or isinstance(value, Enum) else to_plain(value)
