"""Reaches for what another library does not promise to keep."""

from typing import Any

from coord.errors import ErrorCode, Misuse


def foreign(owner: object, *names: str) -> Any:
    """Return the first of some attributes that an object, class or module of a library has.

    Raises:
        Misuse: it has none, because the library has changed.
    """
    for name in names:
        if hasattr(owner, name):
            return getattr(owner, name)
    kind = owner if hasattr(owner, "__name__") else type(owner)
    where = ".".join(filter(None, (getattr(kind, part, "") for part in ("__module__", "__name__"))))
    raise Misuse(
        f"coord needs {where}.{names[0]}, which this version of that library lacks; upgrade coord, "
        "or install an earlier version of the library",
        ErrorCode.NOT_SUPPORTED,
    )
