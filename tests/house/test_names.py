"""Names that say nothing, and modules that do not say what they are."""

import ast
import re
from itertools import dropwhile, takewhile
from pathlib import PurePosixPath
from typing import Any

EMPTY_WORDS = {"util", "utils", "helper", "helpers", "manager", "managers", "misc", "common"}
SHORT_TEST_NAME = re.compile(r"def test_[^\W_]*_?[^\W_]*\b")
MAP_ROW = re.compile(r"^ *(\w+/?(?:, \w+/?)*)  +\S", re.MULTILINE)


def test_no_module_has_a_vague_name(sources: list[Any]) -> None:
    found = [
        source.path
        for source in sources
        if set(re.split(r"[/_.]", source.path.removesuffix(".py"))) & EMPTY_WORDS
    ]
    assert found == []


def test_no_class_is_called_a_manager_or_helper(sources: list[Any]) -> None:
    found = [
        f"{source.path}:{node.lineno} {node.name}"
        for source in sources
        if re.search(r"class \w*(Manager|Helper|Util)", source.text)
        for node in ast.walk(source.tree)
        if isinstance(node, ast.ClassDef) and re.search(r"(Manager|Helper|Util)s?$", node.name)
    ]
    assert found == []


def test_every_module_opens_with_its_purpose(sources: list[Any]) -> None:
    silent = []
    for source in sources:
        if source.text.startswith('"""'):
            continue
        words = ast.get_docstring(source.tree)
        is_marker = PurePosixPath(source.path).name == "__init__.py" and not source.tree.body
        if words is None and not is_marker:
            silent.append(source.path)
    assert silent == []


def _mapped_names(docstring: str) -> set[str]:
    """Return the names in the first table, which may continue over several paragraphs."""
    paragraphs = map(MAP_ROW.findall, docstring.split("\n\n"))
    table = takewhile(bool, dropwhile(lambda rows: not rows, paragraphs))
    return {name for rows in table for row in rows for name in re.findall(r"\w+", row)}


def _modules_and_subfolders(folder: str, project_files: list[str]) -> set[str]:
    entry = re.compile(rf"{re.escape(folder)}(\w+)(?:/|\.py$)")
    return {match[1] for match in map(entry.match, project_files) if match}


def test_the_map_of_a_package_names_exactly_its_modules_and_subfolders(
    sources: list[Any], project_files: list[str]
) -> None:
    errors = []
    for source in sources:
        folder = source.path.removesuffix("__init__.py")
        if folder == source.path:
            continue
        if mapped := _mapped_names(ast.get_docstring(source.tree) or ""):
            present = _modules_and_subfolders(folder, project_files)
            omitted = present - mapped - {"__init__", "__main__"}
            errors += [f"{source.path} omits {name}" for name in sorted(omitted)]
            errors += [f"{source.path} has no {name}" for name in sorted(mapped - present)]
    assert not errors, "\n".join(errors)


def test_every_test_is_named_by_a_sentence(sources: list[Any]) -> None:
    short = [
        f"{source.path}:{node.lineno} {node.name}"
        for source in sources
        if source.path.startswith("tests/") and SHORT_TEST_NAME.search(source.text)
        for node in ast.walk(source.tree)
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        and node.name.startswith("test_")
        and node.name.count("_") < 3
    ]
    assert short == []
