"""The detailed rules: a searchable page for each module whose docstring has such rules."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = ("workers", "recipes", "coord", "transport")
WORDS_MIN = 100  # a shorter docstring only says what its module does
# The search prefers titles, so hundreds of these pages would otherwise come before the manual.
_FRONT_MATTER = "---\nsearch: {boost: 0.1}\n---\n"
_UNLISTED = re.compile(r"/(__init__\.py|proto/)")
_DOCSTRING = re.compile(r'r?""".*?"""', re.DOTALL)
_CODE_OR_MARKUP = re.compile(r"(``.*?``|`[^`]*`|^    .*$)|[<\[*]", re.MULTILINE)


def has_rules_page(path: str) -> bool:
    """Return whether a link to a file leads to its docstring, instead of its source."""
    return path.endswith(".py") and path.split("/")[0] in PACKAGES and bool(_read_docstring(path))


def rules_page(path: str) -> str:
    """Return the Markdown for a module. Its summary is the title."""
    docstring = _CODE_OR_MARKUP.sub(_escape, _read_docstring(path))
    summary, _, rules = docstring.partition("\n")
    return f"{_FRONT_MATTER}# {summary.removesuffix('.')}\n\nThe rules of `{path}`:\n{rules}\n"


def rules_index(prefix: str) -> str:
    """Return a list of the modules with rules; `prefix` leads from its page to the root."""
    return "".join(
        f"- [`{path}`]({prefix}{path}): {_CODE_OR_MARKUP.sub(_escape, summary)}\n"
        for path, summary in _find_modules()
    )


def _find_modules() -> Iterator[tuple[str, str]]:
    for package in PACKAGES:
        for file in sorted((ROOT / package).rglob("*.py")):
            path = file.relative_to(ROOT).as_posix()
            docstring = "" if _UNLISTED.search(path) else _read_docstring(path)
            if len(docstring.split()) >= WORDS_MIN:
                yield path, docstring.partition("\n")[0]


def _read_docstring(path: str) -> str:
    literal = _DOCSTRING.match((ROOT / path).read_text())  # parsing every module would be slow
    return ast.literal_eval(literal[0]) if literal else ""


def _escape(match: re.Match[str]) -> str:
    return match[1] or f"&#{ord(match[0])};"
