"""The guide stays short, and agrees with the README and the examples."""

import re

import pytest

from tests.docs.pages import GUIDE, ROOT, excerpts, shows

PAGES = {path.name: path.read_text() for path in sorted(GUIDE.glob("*.md"))}


def is_excerpt(text: str, source: str) -> bool:
    """Tell whether the lines are in the source, in this order and however they are indented."""
    text, source = (re.sub(r"(?m)^ +", "", each) for each in (text, source))
    return shows(f"...\n{text}...", source)


def test_excerpts_are_from_the_examples_that_the_tests_run() -> None:
    found = [each for text in PAGES.values() for each in excerpts(text)]
    assert len(found) == "".join(PAGES.values()).count("<!-- from examples/") > 0
    assert [file for file, text in found if not is_excerpt(text, (ROOT / file).read_text())] == []


@pytest.mark.parametrize("text", ["a\nc\n", "c\n...\na\n", "a\n...\nd\n"])
def test_a_wrong_excerpt_is_noticed(text: str) -> None:
    assert is_excerpt("a\n...\nc\n", "a\n    b\nc\n")
    assert not is_excerpt(text, "a\n    b\nc\n")


def test_every_application_for_newcomers_needs_no_option_to_be_safe() -> None:
    patterns = ("README.md", "docs/guide/*.md", "docs/coming-from/*.md", "examples/**/*.py")
    strict = [
        f"{path.name}: {line}"
        for pattern in patterns
        for path in ROOT.glob(pattern)
        for line in re.findall(r"= App\(.*", path.read_text())
        if "strict" in line
    ]
    assert strict == []
