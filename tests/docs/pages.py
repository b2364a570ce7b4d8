"""Reads the code blocks of Markdown pages."""

import re
import textwrap
from pathlib import Path

import attrs

ROOT = Path(__file__).resolve().parents[2]
GUIDE = ROOT / "docs/guide"
CHAPTERS = [
    GUIDE / f"{name}.md"
    for name in (
        "jobs",
        "schedules",
        "pipelines",
        "durable-functions",
        "agents",
        "builds",
        "coordination",
    )
]
"""The chapters in which the reader writes and runs an application."""
TUTORIALS = [ROOT / "README.md", ROOT / "docs/recipes/tutorial.md", *CHAPTERS, GUIDE / "testing.md"]
_EXCERPT = re.compile(r"^<!-- from (\S+) -->\n```\w+\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_BLOCK = re.compile(
    r"^(?P<excuse> *<!-- (?:not run:|from) [^\n]+ -->\n)?"
    r" *```(?P<language>\w*)\n(?P<text>.*?)^ *```$",
    re.MULTILINE | re.DOTALL,
)


@attrs.frozen
class Block:
    """A fenced block, and the line of its opening fence."""

    language: str
    text: str
    line: int


def blocks(markdown: str) -> list[Block]:
    """Return all blocks but excerpts, and those after a comment `<!-- not run: REASON -->`."""
    return [
        Block(
            found["language"],
            textwrap.dedent(found["text"]),
            markdown.count("\n", 0, found.start("text")),
        )
        for found in _BLOCK.finditer(markdown)
        if not found["excuse"]
    ]


def excerpts(markdown: str) -> list[tuple[str, str]]:
    """Return the file and the text of each block after a comment `<!-- from FILE -->`."""
    return _EXCERPT.findall(markdown)


def shows(text: str, whole: str) -> bool:
    """Tell whether `text` is all of `whole`, where `...` stands for anything."""
    pattern = ".*".join(map(re.escape, re.split(r"^\.{3}\n|\.{3}", text, flags=re.MULTILINE)))
    return re.fullmatch(pattern, whole, re.DOTALL) is not None
