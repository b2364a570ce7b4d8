"""A worker's clock against a member's, whatever the question took."""

import asyncio

import pytest

from coord.errors import CoordError, Unavailable
from coord.protocol.requests import StatusReply
from coord.recipes.parts.timer import SteadyTimer, WallTimer
from coord.testing.local import LocalCluster, in_loop, settle
from coord.workers.testing.hand_timer import HandTimer
from coord.workers.worker.membership.clock_check import ClockCheck
from simulation.jobs.harness.samples import status

HOURS_MS = 8 * 3_600_000


class _Member:
    """Its clock shows `ahead_ms` less than the worker's, and an answer takes two seconds."""

    def __init__(self, timer: HandTimer, ahead_ms: int) -> None:
        self.timer = timer
        self.ahead_ms = ahead_ms

    async def status(
        self, endpoint: str | None = None, *, timeout: float | None = None
    ) -> StatusReply:
        self.timer.advance(1_000)
        unix_ms = self.timer.now_unix_ms() - self.ahead_ms
        self.timer.advance(1_000)
        return status(unix_ms=unix_ms)


@pytest.mark.parametrize(
    ("ahead_ms", "told_ms"), [(0, 0), (900, 0), (-900, 0), (9_500, 8_000), (-9_500, -8_000)]
)
@in_loop
async def test_only_a_certain_clock_skew_is_reported(ahead_ms: int, told_ms: int) -> None:
    timer = HandTimer()
    check = ClockCheck(_Member(timer, ahead_ms), timer)
    keeping = asyncio.create_task(check.run())
    await settle()
    keeping.cancel()
    assert check.ahead_ms == told_ms


class _Members:
    """Members whose clocks show other times than the worker's."""

    def __init__(self, timer: HandTimer, *ahead_ms: int) -> None:
        self.timer = timer
        self.ahead_ms = ahead_ms

    async def status(
        self, endpoint: str | None = None, *, timeout: float | None = None
    ) -> StatusReply:
        raise AssertionError

    async def statuses(
        self, *, timeout: float | None = None
    ) -> dict[str, StatusReply | CoordError]:
        now = self.timer.now_unix_ms()
        answers = {str(n): status(unix_ms=now - ahead) for n, ahead in enumerate(self.ahead_ms)}
        return {**answers, "down": Unavailable("down")}


@pytest.mark.parametrize(
    ("ahead_ms", "told_ms"),
    [
        ((HOURS_MS,), HOURS_MS),
        ((0, HOURS_MS), 0),
        ((0, -HOURS_MS), 0),
        ((HOURS_MS, 0, HOURS_MS), HOURS_MS),
        ((0, HOURS_MS, 500), 0),
    ],
)
@in_loop
async def test_the_majority_of_members_decides_the_clock_skew(
    ahead_ms: tuple[int, ...], told_ms: int
) -> None:
    timer, steady = HandTimer(), SteadyTimer()
    check = ClockCheck(_Members(timer, *ahead_ms), timer, steady)
    keeping = asyncio.create_task(check.run())
    await check.compared.wait()
    keeping.cancel()
    assert check.ahead_ms == told_ms
    off_ms = WallTimer().now_unix_ms() - told_ms - steady.now_unix_ms()
    assert abs(off_ms) < 10_000


@in_loop
async def test_a_client_without_members_is_not_asked() -> None:
    check = ClockCheck(LocalCluster().client(), HandTimer())
    await check.run()
    assert check.ahead_ms == 0
