"""Reads the code blocks of Markdown pages."""

import re
import textwrap
from pathlib import Path

import attrs

ROOT = Path(__file__).resolve().parents[2]
ESSENTIALS = ROOT / "docs/essentials.md"
TUTORIALS = [ROOT / "README.md", ESSENTIALS, *sorted(ROOT.glob("docs/tutorials/*.md"))]
_BLOCK = re.compile(
    r"^(?P<excuse> *<!-- not run: [^\n]+ -->\n)? *```(?P<language>\w*)\n(?P<text>.*?)^ *```$",
    re.MULTILINE | re.DOTALL,
)


@attrs.frozen
class Block:
    """A fenced block, and the line of its opening fence."""

    language: str
    text: str
    line: int


def blocks(markdown: str) -> list[Block]:
    """Return all blocks but those after a comment `<!-- not run: REASON -->`."""
    return [
        Block(
            found["language"],
            textwrap.dedent(found["text"]),
            markdown.count("\n", 0, found.start("text")),
        )
        for found in _BLOCK.finditer(markdown)
        if not found["excuse"]
    ]
