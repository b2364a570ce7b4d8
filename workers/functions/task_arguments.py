"""Reads the stored arguments of a Django task, for programs that need not have the task's code.

A task's job stores its arguments by name, or *packed* into `args` and `kwargs`. The names of the
task's positional parameters are enough to get the same keys from both forms.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from attrs import frozen

PACKED = ("args", "kwargs", "using")
"""The stored names of the packed form. `using` has the changes from `task.using`."""


def split_stored(
    positional: Sequence[str], stored: Mapping[str, Any]
) -> tuple[list[Any], dict[str, Any]]:
    """Return the `args` and `kwargs` of a call that is stored in either form.

    An operator's edit of `args` or `kwargs` alone replaces the named arguments that it covers.
    """
    args = stored.get("args")
    kwargs = stored.get("kwargs")
    named = {name: value for name, value in stored.items() if name not in PACKED}
    # A finished job keeps only a note in place of a large argument.
    args = args if isinstance(args, list) else []
    if named and kwargs is None:
        for name in positional[: len(args)]:
            named.pop(name, None)
    return args, named | (kwargs if isinstance(kwargs, dict) else {})


def name_stored(positional: Sequence[str], stored: Mapping[str, Any]) -> dict[str, object]:
    """Return what templates can use: each argument by name, and also `args` and `kwargs`."""
    args, kwargs = split_stored(positional, stored)
    return dict(zip(positional, args, strict=False)) | kwargs | {"args": args, "kwargs": kwargs}


@frozen(repr=False)
class AllArguments:
    """The key function of `Unique()` for a task.

    Attributes:
        positional: the parameters that give the same key by position and by name.
    """

    positional: tuple[str, ...]

    @classmethod
    def in_scope(cls, scope: str, positional: Sequence[str]) -> AllArguments:
        """Return the key for a scope of `Unique`. Other tasks have other names for a position."""
        return cls(tuple(positional) if scope == "job" else ())

    def __repr__(self) -> str:
        return repr("args")  # as declared, for the digest of a release

    def __call__(self, /, **arguments: Any) -> str:
        """Return the key for stored arguments, or for the result of `name_stored`."""
        args, kwargs = self._split(arguments)
        for name in self.positional[len(args) :]:
            if name not in kwargs:
                break
            args.append(kwargs.pop(name))
        return json.dumps([args, kwargs], sort_keys=True)

    def name_all(self, arguments: Mapping[str, Any]) -> dict[str, object] | None:
        """Return the same arguments by name; None if some have only a position."""
        args, kwargs = self._split(arguments)
        has_names = len(args) <= len(self.positional)
        return dict(zip(self.positional, args, strict=False)) | kwargs if has_names else None

    def _split(self, arguments: Mapping[str, Any]) -> tuple[list[Any], dict[str, Any]]:
        if {"args", "kwargs"} <= arguments.keys():
            return list(arguments["args"]), dict(arguments["kwargs"])
        args, kwargs = split_stored(self.positional, arguments)
        return list(args), kwargs


def is_key_function(key: object) -> bool:
    """Tell whether only the application's own code can compute a unique key."""
    return callable(key) and not isinstance(key, AllArguments)
