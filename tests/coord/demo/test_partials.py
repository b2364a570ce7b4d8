"""What jobs hand to each other by files."""

import os
from pathlib import Path

from coord.demo.corpus import Reason
from coord.demo.keys import Root
from coord.demo.partials import (
    LeftOut,
    Parsed,
    ParsedFile,
    parse_file,
    read_list,
    read_partial,
    write_list,
    write_partial,
)


def test_a_partial_reads_back_as_written(tmp_path: Path) -> None:
    parsed = Parsed([ParsedFile("a", "x y", b"z")], [LeftOut("b", Reason.BINARY)])
    write_partial(tmp_path / "p", parsed)
    assert read_partial(tmp_path / "p") == parsed


def test_names_of_files_may_hold_any_bytes(tmp_path: Path) -> None:
    name = os.fsdecode(b"caf\xe9.txt")
    write_list(tmp_path / "list", [name, "b"])
    assert read_list(tmp_path / "list") == [name, "b"]
    (tmp_path / name).write_text("noir")
    parsed = parse_file(Root(str(tmp_path), "*", "menu"), name)
    assert isinstance(parsed, ParsedFile)
    assert (parsed.path, parsed.words) == ("menu/caf\\xe9.txt", "noir")


def test_a_file_that_is_no_text_or_cannot_be_read_is_left_out_with_the_reason(
    tmp_path: Path,
) -> None:
    (tmp_path / "a.gif").write_bytes(b"GIF89a\1\0\1\0\0\0\0;")
    root = Root(str(tmp_path), "*")
    assert parse_file(root, "a.gif") == LeftOut("a.gif", Reason.BINARY)
    assert parse_file(root, "gone") == LeftOut(
        "gone", Reason.UNREADABLE, "No such file or directory"
    )
    assert parse_file(root, ".") == LeftOut(
        ".", Reason.UNREADABLE, "a folder that cannot be listed"
    )
