"""Each guarantee names a test that exists, and that a complete run cannot leave out."""

import ast
import re

import pytest

from tests.tiers import HERE

DOCS = HERE.parent / "docs" / "reference"
STATEMENTS = re.findall(
    r"^- \*\*\w+\.\*\* .*(?:\n  .*)*", (DOCS / "guarantees.md").read_text(), re.MULTILINE
)


def test_every_item_below_a_heading_is_a_statement():
    sections = (DOCS / "guarantees.md").read_text().partition("\n## ")[2]
    assert len(STATEMENTS) == sections.count("\n- ") > 0


@pytest.mark.parametrize("statement", STATEMENTS, ids=lambda each: each[2:60])
def test_a_statement_names_tests_that_run(statement):
    named = re.findall(r"\[`(test_\w+)`\]\((\.\./\.\./tests/[\w/]+/test_\w+\.py)\)", statement)
    assert len(named) == statement.count("`test_") > 0
    for name, path in named:
        body = ast.parse((DOCS / path).read_bytes()).body
        tests = {getattr(each, "name", None): each for each in body}
        assert name in tests, f"{path} has no {name}"
        # --no-skips lets these two pass; test_tiers checks that every test is collected.
        assert not re.search("xfail|this machine ", ast.unparse(tests[name]))
