"""The progress of a member that catches up."""

from coord.node.state.catch_up import CatchUp
from coord.protocol.frames import ReadFrame
from coord.protocol.requests import CatchUpStatus, Status
from coord.raft.messages import Append, Entry, EntryKind
from tests.coord.node.one_of_three import ROUTE, Follower


def test_the_time_left_allows_for_new_writes():
    progress = CatchUp()
    progress.record(1_000, 11_000, 0.0)
    assert progress.status == CatchUpStatus(0, 10_000, -1)
    progress.record(4_000, 12_000, 2_000.0)
    assert progress.status == CatchUpStatus(3_000, 8_000, 8_000)


def test_a_member_that_does_not_gain_has_no_estimate():
    progress = CatchUp()
    progress.record(0, 100, 0.0)
    progress.record(50, 200, 2_000.0)
    assert progress.status.left_ms == -1


def test_a_follower_reports_its_progress_until_it_has_caught_up():
    follower = Follower()

    def receive(first, last):
        entries = tuple(Entry(index, 1, EntryKind.NOOP, b"") for index in range(first, last + 1))
        follower.hear(Append(7, 1, 2, 1, first - 1, min(first - 1, 1), 40, entries))
        for _ in range(5):
            follower.clock.advance(follower.settings.tick_ms)
            follower.node.turn()
        follower.send(ReadFrame(1, True, (Status(),)))
        return follower.clients.take(ROUTE)[-1].replies[0].catch_up

    assert receive(1, 10).left_entries == 30
    assert receive(11, 25) == CatchUpStatus(15, 15, -1)
    assert receive(26, 40) is None
