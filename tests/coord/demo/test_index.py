"""The index that is made of partials."""

from pathlib import Path

import pytest

from coord.demo.corpus import Reason
from coord.demo.files import digest_of
from coord.demo.full_text import (
    IndexSize,
    build_index,
    has_full_text,
    index_size,
    left_out,
)
from coord.demo.partials import LeftOut, Parsed, ParsedFile, write_partial

PICTURE = LeftOut("zoo.png", Reason.BINARY)
FILES = [
    ParsedFile("zoo.py", "lion tiger lion __init__"),
    ParsedFile("farm.py", "cow lion cow cow snake_case"),
    ParsedFile("empty.py", ""),
]


@pytest.fixture
def partials(tmp_path: Path) -> list[Path]:
    """Two partials."""
    paths = [tmp_path / "0.partial", tmp_path / "1.partial"]
    write_partial(paths[0], Parsed(FILES[:1], [PICTURE]))
    write_partial(paths[1], Parsed(FILES[1:]))
    return paths


def ignore(done: int) -> None:
    """Take no notice."""


def test_an_index_counts_files_terms_and_occurrences(tmp_path: Path, partials: list[Path]) -> None:
    build_index(tmp_path / "index", partials, ignore)
    assert index_size(tmp_path / "index") == IndexSize(files=3, terms=5, occurrences=9)


def test_an_index_knows_what_is_not_in_it(tmp_path: Path, partials: list[Path]) -> None:
    build_index(tmp_path / "index", partials, ignore)
    assert left_out(tmp_path / "index") == [PICTURE]


def test_progress_is_reported_per_partial(tmp_path: Path, partials: list[Path]) -> None:
    told: list[int] = []
    build_index(tmp_path / "index", partials, told.append)
    assert told == [1, 2]


def test_the_same_partials_give_the_same_index(tmp_path: Path, partials: list[Path]) -> None:
    build_index(tmp_path / "one", partials, ignore)
    build_index(tmp_path / "two", partials, ignore)
    assert digest_of(tmp_path / "one") == digest_of(tmp_path / "two")


def test_this_python_can_make_an_index() -> None:
    assert has_full_text()
