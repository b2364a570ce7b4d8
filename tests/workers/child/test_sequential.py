"""A child that runs one job after another."""

from typing import Any
from unittest.mock import Mock

from coord.workers.child import sequential
from coord.workers.child.sequential import SequentialRunner
from coord.workers.child_protocol import Configure, Recall, Recalled, RunJob


class Sent:
    """A channel that keeps what is sent."""

    def __init__(self):
        self.messages = []

    def send(self, message):
        self.messages.append(message)


def test_each_of_several_recalls_read_together_is_answered(monkeypatch):
    monkeypatch.setattr(sequential, "Listener", Mock())
    channel: Any = Sent()
    unused: Any = None
    runner = SequentialRunner(unused, channel, Configure(False), unused)
    runner._take(
        [RunJob(1, "a", 1, b""), RunJob(2, "b", 1, b""), Recall(), RunJob(3, "c", 1, b""), Recall()]
    )
    assert channel.messages == [Recalled((1, 2), (), 2), Recalled((3,), (), 3)]


def test_jobs_that_waited_long_for_a_stalled_worker_do_not_start(monkeypatch):
    monkeypatch.setattr(sequential, "Listener", Mock())
    channel, begun, now_s = Mock(has_requested_replacement=False), [], [0.0]
    unused: Any = None
    runner = SequentialRunner(unused, channel, Configure(False), Mock())

    def run(job):
        begun.append(job.id)
        now_s[0] += 0.3

    monkeypatch.setattr(sequential, "time", Mock(monotonic=lambda: now_s[0]))
    monkeypatch.setattr(sequential, "signal", Mock())
    monkeypatch.setattr(runner, "_run", run)
    runner._take([RunJob(number, name, 1, b"") for number, name in enumerate("abcd", 1)])
    runner._take(None)
    runner.serve()
    assert begun == ["a", "b"]
    channel.send.assert_called_once_with(Recalled((3, 4), (), 4))
