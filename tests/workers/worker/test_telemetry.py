"""What a worker writes to standard error: whole lines in order, and nobody waits for its reader."""

import asyncio
import io
import json
import threading

import pytest
import structlog

from coord.process.echo import PIECES_MAX, Echo
from coord.workers.worker.telemetry import RepeatThrottle, configure_log


def test_text_logs_quote_values_with_spaces(capfd: pytest.CaptureFixture[str]) -> None:
    log = configure_log("info", "console")
    logger = structlog.get_logger("test").bind(worker="w")
    logger.debug("not told")
    logger.warning("attempt failed", cause="no money\nleft", attempt=2)
    log.finish(5)
    (line,) = capfd.readouterr().err.splitlines()
    assert line.endswith(r"Z [warning] attempt failed worker=w cause='no money\nleft' attempt=2")


def test_json_logs_are_objects_in_event_order(
    capfd: pytest.CaptureFixture[str],
) -> None:
    log = configure_log("info", "json")

    async def work() -> None:
        for number in range(100):
            structlog.get_logger("test").info("job done", number=number, key=b"k")

    asyncio.run(work())
    log.finish(5)
    lines = [json.loads(line) for line in capfd.readouterr().err.splitlines()]
    assert [line["number"] for line in lines] == list(range(100))
    assert {(line["event"], line["level"]) for line in lines} == {("job done", "info")}


class Slow(io.RawIOBase):
    """Takes nothing until it is let go."""

    def __init__(self) -> None:
        self.let_go = threading.Event()
        self.taken: list[bytes] = []
        self.has_all = threading.Event()

    def writable(self) -> bool:
        return True

    def write(self, data: object) -> int:
        self.let_go.wait(20)
        taken = bytes(data)  # type: ignore[call-overload]
        self.taken.append(taken)
        if taken == b"last":
            self.has_all.set()
        return len(taken)


class Stderr:
    """A standard error over some stream."""

    def __init__(self, buffer: io.RawIOBase) -> None:
        self.buffer = buffer


def test_a_stalled_log_reader_blocks_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    slow = Slow()
    monkeypatch.setattr("sys.stderr", Stderr(slow))
    echo = Echo()
    for _ in range(2 * PIECES_MAX):
        echo.write(b"piece")
    slow.let_go.set()
    while not slow.has_all.wait(0.01):
        echo.write(b"last")
    dropped = [data for data in slow.taken if b"dropped" in data]
    assert dropped
    assert PIECES_MAX <= slow.taken.count(b"piece") <= PIECES_MAX + 2


def test_an_error_that_lasts_is_logged_rarely_and_others_at_once() -> None:
    now_s = 0.0
    written = structlog.testing.LogCapture()
    log = structlog.wrap_logger(None, [RepeatThrottle(lambda: now_s), written])
    for retry in range(200):
        now_s = retry / 5
        log.warning("cluster unavailable", error=f"no space: {retry} bytes are free")
    log.warning("cluster unavailable", error="no leader")
    for job in ("a:1", "a:2"):
        log.warning("attempt failed", job=job)
    assert [each.get("repeats") for each in written.entries] == [None, 149, None, None, None]
