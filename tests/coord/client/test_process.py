"""The id of the process, as kept for noticing forks."""

import os

import pytest

from coord.process import forks as process


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_fork_has_its_own_id():
    reader, writer = os.pipe()
    child = os.fork()
    if child == 0:
        os.write(writer, b"%d %d" % (process.pid, os.getpid()))
        os._exit(0)
    os.waitpid(child, 0)
    noted, real = os.read(reader, 100).split()
    os.close(reader)
    os.close(writer)
    assert noted == real == b"%d" % child
    assert process.pid == os.getpid()
