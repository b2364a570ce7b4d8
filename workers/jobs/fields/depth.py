"""The limit on how deeply the lists and objects of a value may be nested.

Values are checked where they enter, so that the code that converts and shows them can recurse.
"""

import gc
from itertools import compress
from typing import Any

DEPTH_MAX = 100
DOCUMENT_DEPTH_MAX = DEPTH_MAX + 20  # for a request or a file, which has such values within it
TOO_DEEP = f"its lists and objects are nested too deeply; the maximum is {DEPTH_MAX} levels"
_CONTAINERS = frozenset({dict, list, tuple})


def is_too_deep(plain: object, depth_max: int = DEPTH_MAX) -> bool:
    """Tell whether a value has more than `depth_max` levels of dicts, lists and tuples."""
    level: list[Any] = [plain]
    for _ in range(depth_max + 1):
        containers = [*compress(level, map(_CONTAINERS.__contains__, map(type, level)))]
        if not containers:
            return False
        # By identity, because a YAML alias can put one list in many places, or within itself.
        distinct = dict(zip(map(id, containers), containers, strict=True)).values()
        level = gc.get_referents(*distinct)  # their items, without a loop in Python
    return True


def check_depth(plain: object, depth_max: int = DEPTH_MAX) -> None:
    """Raise ValueError if a value is nested too deeply."""
    if is_too_deep(plain, depth_max):
        raise ValueError(TOO_DEEP)
