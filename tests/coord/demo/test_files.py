"""Files that appear whole or not at all."""

from pathlib import Path

import pytest

from coord.demo.files import copy_file, digest_of, publish_file


def test_publishing_replaces_the_old_file_and_leaves_no_temporary_file(tmp_path: Path) -> None:
    target = tmp_path / "out"
    target.write_text("old")
    publish_file(target, lambda aside: aside.write_text("new"))
    assert target.read_text() == "new"
    assert [path.name for path in tmp_path.iterdir()] == ["out"]


def test_a_writer_that_fails_leaves_the_old_content(tmp_path: Path) -> None:
    target = tmp_path / "out"
    target.write_text("old")

    def fail(aside: Path) -> None:
        aside.write_text("half")
        raise RuntimeError("disk full")

    with pytest.raises(RuntimeError):
        publish_file(target, fail)
    assert target.read_text() == "old"
    assert [path.name for path in tmp_path.iterdir()] == ["out"]


def test_temporary_file_of_a_killed_writer_does_not_block_publishing(tmp_path: Path) -> None:
    def leave_behind(aside: Path) -> None:
        aside.write_text("whole")
        aside.with_name(".out.1.tmp").write_text("of another process")

    publish_file(tmp_path / "out", leave_behind)
    publish_file(tmp_path / "out", leave_behind)
    assert (tmp_path / "out").read_text() == "whole"


def test_a_copy_has_the_digest_of_its_source(tmp_path: Path) -> None:
    (tmp_path / "a").write_bytes(b"content")
    copy_file(tmp_path / "a", tmp_path / "b")
    assert digest_of(tmp_path / "b") == digest_of(tmp_path / "a")
    (tmp_path / "b").write_bytes(b"Content")
    assert digest_of(tmp_path / "b") != digest_of(tmp_path / "a")
