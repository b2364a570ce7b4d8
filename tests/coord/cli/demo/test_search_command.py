"""`coord demo search` as it is typed."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from coord.cli.demo.command import demo
from coord.cli.main import CommandLine
from coord.demo.full_text import build_index
from coord.demo.keys import Root
from coord.demo.partials import Parsed, ParsedFile, parse_file, write_partial


class Line(CommandLine):
    """`coord` with the one command."""


def searched(*args: str) -> Result:
    line = Line(name="coord")
    line.add_command(demo)
    return CliRunner().invoke(line, ["demo", "search", *args], prog_name="coord")


@pytest.fixture
def kept(tmp_path: Path) -> str:
    """Return a folder with the index of one file."""
    (tmp_path / "a.txt").write_bytes("Tee\r\nfür zwei\r\n".encode("utf-16"))
    parsed = parse_file(Root(str(tmp_path), "*"), "a.txt")
    assert isinstance(parsed, ParsedFile)
    write_partial(tmp_path / "0.partial", Parsed([parsed]))
    build_index(tmp_path / "index-1.db", [tmp_path / "0.partial"], lambda done: None)
    return str(tmp_path)


def test_a_file_is_printed_with_its_line(kept: str) -> None:
    result = searched(kept, "FUR", "zwei")
    assert (result.stdout, result.exit_code) == ("a.txt:2: für zwei\n", 0)
    found = json.loads(searched(kept, "zwei", "-w", "json").stdout)
    assert found["query"] == "zwei"
    assert found["hits"][0] | {"score": 0} == {
        "path": "a.txt", "score": 0, "line": 2, "text": "für zwei",
    }  # fmt: skip


@pytest.mark.parametrize("words", [["drei"], ["zwei", "drei"], ['"zwei für"'], ["*"]])
def test_nothing_found_ends_with_1(kept: str, words: list[str]) -> None:
    result = searched(kept, *words)
    assert (result.stdout, result.exit_code) == ("", 1)
    assert ("no letters or digits" in result.stderr) == (words == ["*"])


def test_a_word_may_begin_with_a_dash(kept: str) -> None:
    assert searched(kept, "--zwei", "-5").exit_code == 1
    assert searched(kept, "--zwei").exit_code == 0
    assert searched(kept, "--", "-w").exit_code == 1


def test_missing_index_error_gives_the_cause(tmp_path: Path) -> None:
    result = searched(str(tmp_path), "a")
    assert (result.exit_code, "contains no index" in result.stderr) == (2, True)
