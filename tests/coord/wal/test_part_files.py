"""Reading part files for a snapshot transfer."""

import errno
from unittest.mock import Mock

import pytest

from coord.errors import Corruption
from coord.wal.part_files import OpenPartFile


def test_an_unreadable_part_file_is_named_as_damaged():
    file = Mock(read=Mock(side_effect=OSError(errno.EIO, "Input/output error")))
    with pytest.raises(Corruption, match=r"parts-0+7: cannot be read: Input/output error"):
        OpenPartFile(file, 7, 100).read_raw(0, 100)
