"""Finds misspelt names of limits in a strict application, where they would admit every job.

They are reported and not refused, because a rule can also be set outside the code.
"""

import difflib
from collections.abc import Collection

SIMILAR = 0.8


def rule_name(limit: str) -> str:
    """Return the name or pattern of a rule for the name or template of a limit; "" if unclear."""
    start, brace, _ = limit.partition("{")
    if not brace:
        return limit
    return start.rpartition(".")[0] + ".*" if "." in start else ""


def is_declared(name: str, declared: Collection[str]) -> bool:
    """Tell whether some limit of a name or pattern has one of the declared rules."""
    pairs = (pair for each in declared for pair in ((name, each), (each, name)))
    return any(a == b or (b.endswith(".*") and a.startswith(b[:-1])) for a, b in pairs)


def meant(name: str, declared: Collection[str]) -> str:
    """Return the declared rule of which a name looks like a misspelling; "" if there is none."""
    if not name or is_declared(name, declared):
        return ""
    close = difflib.get_close_matches(name, declared, 1, SIMILAR)
    return next(iter(close or [each for each in declared if _is_slip(name, each)]), "")


def _is_slip(name: str, other: str) -> bool:
    """Tell whether two letters are swapped or one is wrong, which a short name's ratio hides."""
    if len(name) != len(other):
        return False
    wrong = "".join(a + b for a, b in zip(name, other, strict=True) if a != b)
    is_swap = len(wrong) == 4 and wrong == wrong[::-1]
    return wrong.isalpha() and (is_swap or (len(wrong) == 2 and len(name) > 3))


def complaint(about: str, name: str, similar: str) -> str:
    """Return the words for a limit without a rule; `about` tells who names it, and where."""
    advice = f"did you mean {similar!r}?" if similar else "declare one with app.declare_limit"
    return (
        f"{about} names the limit {name!r}, which has no rule and therefore limits nothing; "
        f"{advice}"
    )
