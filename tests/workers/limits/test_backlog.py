"""A debounced job and its replacement have the same number, and the backlog tells them apart."""

import pytest

from coord.workers.limits.backlog import Backlog

NUMBER = b"00000000000000090000"
RUNNING_NUMBER = b"00000000000000010000"
OLD, NEW = b"5" + NUMBER + b"index", b"1" + NUMBER + b"index"
LIMIT = "@debounce.key"


@pytest.mark.parametrize("is_put_back", [False, True])
def test_a_job_that_is_replaced_during_a_round_leaves_its_replacement_in_line(is_put_back):
    backlog = Backlog()
    backlog.set_access("index", 1000)
    backlog.enter_line(LIMIT, RUNNING_NUMBER)
    backlog.arrive(OLD, [LIMIT])
    with backlog.choosing():
        backlog.remove(OLD)
        backlog.arrive(NEW, [LIMIT])
        if is_put_back:
            backlog.put_back(OLD, [LIMIT])
    assert NEW not in backlog.lanes
    backlog.leave_line(LIMIT, RUNNING_NUMBER)
    assert NEW in backlog.lanes
    assert OLD not in backlog.lanes
