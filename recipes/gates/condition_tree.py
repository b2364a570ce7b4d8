"""Conditions made of other conditions: any of them, or all. Pure functions.

The gates of recipes and those of jobs use the same trees. They differ in the leaves: the conditions
that are not made of others. So each has its own types for "any" and "all", based on Combination.
"""

from collections.abc import Sequence
from typing import Any

import msgspec

from coord.errors import Misuse

DEPTH_MAX = 8  # combinations inside each other
_NAMESAKES = ("AllOf", "AnyOf", "Gate", "Signal", "Size", "Time")


class Combination(msgspec.Struct, frozen=True):
    """Several conditions. The tag of the subclass says whether any or all of them must be met."""

    of: tuple[Any, ...]

    @property
    def kind(self) -> str:
        """The word "any" or "all"."""
        return str(self.__struct_config__.tag)

    @property
    def needed(self) -> int:
        """How many of the conditions must be met."""
        return 1 if self.kind == "any" else len(self.of)

    def met_at[T](self, moments: Sequence[T]) -> T | None:
        """Return the moment at which enough of the conditions were met; None if too few were.

        Args:
            moments: the moment of each condition that was met, earliest first.
        """
        needed = self.needed
        return moments[needed - 1] if 0 < needed <= len(moments) else None


def leaves(condition: object) -> tuple[Any, ...]:
    """Return the conditions that are not made of others, in order."""
    if isinstance(condition, Combination):
        return tuple(*leaves(part) for part in condition.of)
    return (condition,)


def shape_error(condition: object, leaves_max: int) -> str:
    """Return what is wrong with a tree, whatever its leaves are; "" if it is valid."""
    level = [condition]
    depth = 0
    while inner := [node for node in level if isinstance(node, Combination)]:
        depth += 1
        if depth > DEPTH_MAX:
            return f"conditions nested deeper than {DEPTH_MAX}"
        for combination in inner:
            if not combination.of:
                return f"an {combination.kind!r} condition must not be empty"
        level = [*combination.of for combination in inner]
    count = len(leaves(condition))
    return f"{count} conditions; the maximum is {leaves_max}" if count > leaves_max else ""


def refuse_namesakes(value: object, package: str) -> None:
    """Refuse a gate or condition of the other package: the same names mean other things there.

    Args:
        value: a gate, or a condition with all its parts.
        package: where it has to come from: "coord.recipes" or "coord.workers".

    Raises:
        Misuse: the message names the right import.
    """
    other = "coord.workers" if package == "coord.recipes" else "coord.recipes"
    level = [value]
    for _ in range(DEPTH_MAX + 1):
        for kind in map(type, level):
            if kind.__module__.startswith(f"{other}.gates."):
                name = kind.__name__
                right = f"from {package} import {name}" if name in _NAMESAKES else f"see {package}"
                detail = f"{name} from {other} does not work here: {right}"
                raise Misuse(detail)
        parts: list[object] = [node.of for node in level if isinstance(node, Combination)]
        level = [*of for of in parts if isinstance(of, Sequence)]
