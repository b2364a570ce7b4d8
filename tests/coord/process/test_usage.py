"""The memory of a process includes what it has allocated, but not the files that it has mapped."""

import mmap
import os
import sys
import tempfile
from pathlib import Path

import pytest

from coord.process.usage import proportional_bytes, resident_bytes

SIZE = 32 << 20

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="this machine has no Linux"),
    pytest.mark.parametrize("measure", [resident_bytes, proportional_bytes]),
]


def test_a_mapped_file_does_not_count(measure):
    with tempfile.TemporaryFile(dir=Path(__file__).parent) as file:  # /tmp may be in memory
        file.truncate(SIZE)
        before = measure(os.getpid())
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as mapped:
            mapped.find(b"absent")
            assert measure(os.getpid()) - before < SIZE / 2


@pytest.mark.parametrize("flags", [mmap.MAP_PRIVATE, mmap.MAP_SHARED])
def test_memory_without_a_file_counts(measure, flags):
    before = measure(os.getpid())
    with mmap.mmap(-1, SIZE, flags) as mapped:
        mapped[:: mmap.PAGESIZE] = bytes(SIZE // mmap.PAGESIZE)
        assert measure(os.getpid()) - before > SIZE / 2
