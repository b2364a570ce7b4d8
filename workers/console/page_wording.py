"""Rewords coord's refusals and warnings for a page, which has no flags or Python arguments.

The same messages serve commands, programs and pages. Advice is kept if a dialog has that choice,
and is otherwise dropped. A complete command in backticks stays, because it can be copied. So does
quoted text, which belongs to users.
"""

import re
from collections.abc import Mapping

_MESSAGE_FIELDS = frozenset({"error", "refusal", "warnings", "notes", "why", "reason"})
_USER_DATA_FIELDS = frozenset(
    {"args", "arguments", "before", "after", "params", "result", "value", "cells", "unended"}
)
_QUOTED = r"""`[^`]*`|“[^”]*”|"[^"]*"|\B'[^']*'"""
_PYTHON_ARGUMENT = r" \(\w+=(?:True|False|\[[^\]]*\])?\)"
_CHOICES = {
    r"pass --again(?=\.|;|$)": "choose to start from the beginning",
    r"--again restarts it": "“Rerun” restarts it",
    r"--force overrides this": "only a command can override this",
}
# Not those of `coord console` itself, which its operator needs to see.
_FLAG = re.compile(
    r"(?<![\w-])--(?:again|allow-outdated|due|force|format-level|hard|(?:nothing-)?removed"
    r"|one-batch|overlap|overwrite|param|period|skip-replaced|stage|undo)\b"
)
_CLAUSE_START = r"(?=\. [A-Z]|; |, or |, and add |, without )"


def for_page(answer: object, titles: Mapping[str, str], field: str = "") -> object:
    """Return JSON data with its messages reworded. `titles` are those of schedules, by name."""
    match answer:
        case dict() if field not in _USER_DATA_FIELDS:
            return {name: for_page(value, titles, name) for name, value in answer.items()}
        case list():
            return [for_page(element, titles, field) for element in answer]
        case str() if field in _MESSAGE_FIELDS:
            return reword(answer, titles)
    return answer


def reword(message: str, titles: Mapping[str, str]) -> str:
    """Return a message without flags and Python arguments, and with titles instead of names."""
    for pattern, words in {_PYTHON_ARGUMENT: "", **_CHOICES}.items():
        message = _replace_unquoted(pattern, words, message)
    problem, *advice = _replace_unquoted(_CLAUSE_START, "\0", message).split("\0")
    message = problem
    is_dropped = False
    for clause in advice:
        is_continuation = is_dropped and clause.startswith(",")
        is_dropped = is_continuation or _FLAG.search(re.sub(_QUOTED, "", clause)) is not None
        message += "" if is_dropped else clause
    for name, title in titles.items():
        mention = rf"schedule (?:'{re.escape(name)}'|{re.escape(name)}(?![\w@-]|\.\w))"
        message = _replace_unquoted(mention, f"“{title}”", message)
    return message


def _replace_unquoted(pattern: str, replacement: str, text: str) -> str:
    return re.sub(
        f"({_QUOTED})|{pattern}", lambda match: replacement if match[1] is None else match[1], text
    )
