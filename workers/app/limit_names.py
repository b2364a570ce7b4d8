"""Finds misspelt names of limits, which would admit every job.

By default, they are reported and not refused, because a rule can also be set outside the code.

A worker checks limit names at startup. It warns if a function uses a limit
that has no declared or stored rule. A template does not need a rule, so the worker warns about a
template only if it is similar to a declared pattern.

The test kit and `options(limits=...)` issue a Python warning for a name that is similar to a
declared name. The kit and strict applications also refuse to enqueue such a job, unless the store
has a rule for that name.
"""

import re
from collections.abc import Collection
lazy import difflib

SIMILARITY_MIN = 0.8
_NUMBER = re.compile(r"[0-9]+")


def rule_name(limit: str) -> str:
    """Return the rule name for a limit, such as "user.*" for "user.{id}"; "" if unclear."""
    start, brace, _ = limit.partition("{")
    if not brace:
        return limit
    return start.rpartition(".")[0] + ".*" if "." in start else ""


def is_declared(name: str, declared: Collection[str]) -> bool:
    """Return whether a limit name or pattern overlaps with any declared rule."""
    return any(_covers(rule, name) or _covers(name, rule) for rule in declared)


def _covers(pattern: str, name: str) -> bool:
    return name == pattern or (pattern.endswith(".*") and name.startswith(pattern[:-1]))


def suggest_rule(name: str, declared: Collection[str]) -> str:
    """Return the declared rule of which a name looks like a misspelling; "" if there is none."""
    if not name or is_declared(name, declared):
        return ""
    # "customer.12" and "customer.13" are different names.
    rules = [rule for rule in declared if _NUMBER.split(rule) != _NUMBER.split(name)]
    close_matches = difflib.get_close_matches(name, rules, 1, SIMILARITY_MIN)
    return next(iter(close_matches or [rule for rule in rules if _is_typo(name, rule)]), "")


def _is_typo(name: str, other: str) -> bool:
    """Return whether two names differ only by two swapped letters or one wrong letter.

    The similarity ratio misses such typos in short names.
    """
    if len(name) != len(other):
        return False
    differences = [(own, theirs) for own, theirs in zip(name, other, strict=True) if own != theirs]
    if not all(own.isalpha() and theirs.isalpha() for own, theirs in differences):
        return False  # "gpu1" and "gpu2" are different names
    is_swap = len(differences) == 2 and differences[0] == differences[1][::-1]
    is_one_wrong_letter = len(differences) == 1 and len(name) > 3
    return is_swap or is_one_wrong_letter


def format_refusal(job: str, name: str, similar: str) -> str:
    """Return the error for a job whose limit has no rule, and resembles a declared one."""
    problem = format_missing_rule(f"job {job}", name, similar)
    return f"{problem} If not, declare it with app.declare_limit. Nothing was enqueued"


def format_missing_rule(about: str, name: str, similar: str) -> str:
    """Return the warning for a limit without a rule; `about` names the job that uses it."""
    advice = f"did you mean {similar!r}?" if similar else "declare one with app.declare_limit"
    return (
        f"{about} names the limit {name!r}, which has no rule and therefore limits nothing; "
        f"{advice}"
    )
