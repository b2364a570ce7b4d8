"""The end of a quiet log is read again in small pages, and that of a busy one is left alone."""

import contextlib
from pathlib import Path

import pytest

from coord.wal.disk import RealDisk, RealFile
from coord.wal.log import LogEnd
from coord.wal.page_cache import PAGE_BYTES_MAX, QUIET_BYTES, PageSplitter
from coord.wal.record import Link
from coord.wal.segment import segment_name


def test_each_stretch_of_zeros_is_split_once_when_the_log_is_quiet(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    splits, split = [], RealFile.cache_in_small_pages

    def noting(file: RealFile, start: int, stop: int) -> None:
        split(file, start, stop)
        splits.append((start, stop))

    def look(segment: int, *offsets: int) -> None:
        for offset in offsets:
            splitter.look(LogEnd(segment, 0, offset, Link(1, 1, 0)))

    monkeypatch.setattr(RealFile, "cache_in_small_pages", noting)
    path, content = tmp_path / segment_name(1), b"log".ljust(PAGE_BYTES_MAX, b"\0")
    path.write_bytes(content)
    with contextlib.closing(RealDisk(str(tmp_path))) as disk:
        splitter = PageSplitter(disk)
        look(1, 100, 2 * QUIET_BYTES, 4 * QUIET_BYTES)
        assert splits == []
        look(1, 4 * QUIET_BYTES + 100, 4 * QUIET_BYTES + 200)
        assert splits == [(0, PAGE_BYTES_MAX)]
        path.write_bytes(2 * content)
        look(1, PAGE_BYTES_MAX + 100, PAGE_BYTES_MAX + 100)
        look(2, 100, 100)  # a missing file is for the check of the folder to report
    assert splits[1:] == [(PAGE_BYTES_MAX, 2 * PAGE_BYTES_MAX)]
    assert path.read_bytes() == 2 * content
