"""Lets the answers of a busy child collect, because waking for each costs more than a short job."""

import asyncio

from coord.workers.child_protocol import Tail

PAUSE_S = 0.001
PAUSE_JOBS_MIN = 32  # that the child has left to run meanwhile


class ReadPause:
    """One pause in reading a pipe; it ends by itself.

    Attributes:
        output: what the child has printed meanwhile, perhaps after the answers that were held up.
    """

    def __init__(self, answers: asyncio.ReadTransport) -> None:
        self.output: Tail | None = Tail()
        self._answers: asyncio.ReadTransport | None = answers
        answers.pause_reading()
        asyncio.get_running_loop().call_later(PAUSE_S, self.end)

    def end(self) -> None:
        """Read again; may be called more than once."""
        answers, self._answers = self._answers, None
        if answers is not None and not answers.is_closing():
            answers.resume_reading()
            asyncio.get_running_loop().call_later(PAUSE_S, self._forget_output)

    def _forget_output(self) -> None:
        self.output = None  # answers that come now were not held up
