"""What is indexed, and that two independent counts of it agree."""

from collections import Counter
from pathlib import Path

import pytest

from coord.demo.corpus import (
    FILE_BYTES_MAX,
    NotText,
    Reason,
    files_of,
    has_text,
    in_batches,
    read_text,
)
from coord.demo.count import count_directly
from coord.demo.full_text import IndexSize
from coord.demo.keys import Root
from coord.demo.partials import ParsedFile, parse_file
from coord.demo.texts import PICTURE, TEXTS


@pytest.fixture
def corpus(tmp_path: Path) -> Path:
    """A small corpus with what a real one has: packages, odd encodings, things to leave out."""
    (tmp_path / "a.py").write_text("def Foo_1(x):\n    return x + 42\n")
    (tmp_path / "b").mkdir()
    (tmp_path / "b" / "latin.py").write_bytes(b"name = 'caf\xe9 noir'\n")
    (tmp_path / "b" / "bad.py").write_bytes(b"\xff\xfe broken_\x80token\n")
    (tmp_path / "b" / "empty.py").write_bytes(b"")
    (tmp_path / "b" / "picture.py").write_bytes(PICTURE)
    (tmp_path / "notes.txt").write_text("not a source file")
    (tmp_path / "site-packages").mkdir()
    (tmp_path / "site-packages" / "other.py").write_text("installed = True")
    return tmp_path


def sources(corpus: Path) -> Root:
    """Return the corpus as a root of source files."""
    return Root(str(corpus), "*.py")


def test_files_are_listed_sorted_without_installed_packages(corpus: Path) -> None:
    names = ["a.py", "b/bad.py", "b/empty.py", "b/latin.py", "b/picture.py"]
    assert files_of(sources(corpus)) == names


def test_the_pattern_says_which_files_count(corpus: Path) -> None:
    assert files_of(Root(str(corpus), "*.txt")) == ["notes.txt"]
    assert files_of(Root(str(corpus), "b/l*.py")) == ["b/latin.py"]


def test_only_pictures_are_no_text_to_index(corpus: Path) -> None:
    assert has_text(sources(corpus))
    assert not has_text(Root(str(corpus), "picture.*"))


def test_a_file_that_is_left_out_has_a_reason(corpus: Path) -> None:
    with (corpus / "b" / "large.py").open("wb") as file:
        file.truncate(FILE_BYTES_MAX + 1)
    for name, reason in {
        "large.py": Reason.TOO_LARGE,
        "picture.py": Reason.BINARY,
        "latin.py": Reason.UNKNOWN_ENCODING,
    }.items():
        with pytest.raises(NotText) as refused:
            read_text(corpus / "b" / name)
        assert refused.value.reason is reason


def test_colours_of_a_terminal_are_no_part_of_a_word(tmp_path: Path) -> None:
    (tmp_path / "log").write_bytes(b"\x1b[32mok\x1b[0m 5 passed")
    assert read_text(tmp_path / "log") == "ok 5 passed"


@pytest.mark.parametrize("pattern", ["*.py", "*", "b/*.py"])
def test_the_direct_count_agrees_with_the_parser(corpus: Path, pattern: str) -> None:
    for text in TEXTS:
        (corpus / f"{text.name}.py").write_bytes(text.content)
    root = Root(str(corpus), pattern)
    parsed = [parse_file(root, file) for file in files_of(root)]
    words = [file.words.split() for file in parsed if isinstance(file, ParsedFile)]
    terms = Counter(word for each in words for word in each)
    assert count_directly([root]) == IndexSize(len(words), len(terms), terms.total())
    assert len(parsed) == len(words) + 3


def test_batches_hold_every_file_once_in_order_and_of_one_root_each(corpus: Path) -> None:
    roots = [sources(corpus), Root(str(corpus), "*.txt", "notes")]
    batches = in_batches("b1", roots, batch_bytes=25, batches_max=100)
    assert [file for batch in batches for file in batch.files] == [
        *files_of(roots[0]),
        *files_of(roots[1]),
    ]
    assert [batch.number for batch in batches] == list(range(len(batches)))
    assert len(batches) > 2
    assert batches[-1].root == roots[1]


def test_batches_grow_where_there_would_be_too_many(corpus: Path) -> None:
    few = in_batches("b1", [sources(corpus)], batch_bytes=1, batches_max=2)
    many = in_batches("b1", [sources(corpus)], batch_bytes=1, batches_max=1000)
    assert len(few) < len(many)


def test_no_files_make_no_batches(tmp_path: Path) -> None:
    assert in_batches("b1", [sources(tmp_path)], 100, 10) == []
