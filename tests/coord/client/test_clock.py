"""Leases are counted by a clock that a suspended machine does not stop."""

import asyncio
import random
import signal
import threading
import time

import pytest

from coord.client.client import Client
from coord.client.clock import Alarm, boot_s
from coord.client.concurrency.portal import Portal
from coord.client.config.settings import Settings
from coord.client.sans_io.leases import LeaseKeeper
from coord.recipes.latch import Latch
from simulation.cluster.harness.instant_node import InstantDialer, InstantNode

NODE = "tcp://node:1"


def test_a_client_lives_by_the_clock_that_counts_suspensions() -> None:
    assert Settings(draw=random.randint).clock_s is boot_s
    clock = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC_RAW)
    assert abs(boot_s() - time.clock_gettime(clock)) < 5


@pytest.mark.parametrize("in_s", [0.05, -1.0])
def test_an_alarm_rings_by_itself_and_at_once_when_its_time_has_passed(in_s: float) -> None:
    async def main() -> None:
        rung = asyncio.Event()
        alarm = Alarm(asyncio.get_running_loop(), rung.set)
        alarm.set(boot_s() + 3_600)
        alarm.set(boot_s() + in_s)
        await asyncio.wait_for(rung.wait(), 10)
        alarm.close()

    asyncio.run(main())


def test_session_loss_after_a_suspend_is_visible_before_the_loop_runs() -> None:
    async def main() -> None:
        loop, slept_s = asyncio.get_running_loop(), 0.0
        node = InstantNode(lambda: loop.time() * 1000.0)
        settings = Settings(
            endpoints=(NODE,),
            make_dialer=lambda: InstantDialer({NODE: node}),
            draw=random.Random(7).randint,
            clock_s=lambda: loop.time() + slept_s,
        )
        async with (
            Client(settings) as client,
            client.session(ttl=60) as session,
            Latch(client, "office/", ttl=60) as latch,
        ):
            await latch.wait()
            assert not session.lost.is_set()
            slept_s = 61.0
            assert session.lost.is_set()
            assert latch.leadership is None

    asyncio.run(main())


def test_a_late_answer_does_not_revive_a_lease_that_was_said_to_be_over() -> None:
    lost: list[int] = []
    keeper = LeaseKeeper(lambda *_: None)
    keeper.start_renewing(7, 1_000.0, 0.0, lambda: lost.append(7))
    keeper.tick(400.0)
    kept = keeper._kept[7]
    assert not keeper.has_ended(7, 999.0)
    assert keeper.has_ended(7, 1_000.0)
    keeper.renewed(kept, 400.0, 1_000.0)
    assert lost == [7]


# At times the signal comes before the wait has begun.
@pytest.mark.filterwarnings("ignore:coroutine .*:RuntimeWarning")
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_an_exception_of_a_signal_handler_ends_a_blocking_wait() -> None:
    class Enough(Exception):
        pass

    def stop(*_: object) -> None:
        raise Enough

    portal, luck = Portal(), random.Random(5)

    def wait() -> None:
        signal.setitimer(signal.ITIMER_REAL, luck.uniform(0.000_01, 0.000_3))
        portal.run(asyncio.Event().wait())

    before = signal.signal(signal.SIGALRM, stop)
    try:
        assert threading.current_thread() is threading.main_thread()
        for _ in range(200):
            began_s = time.monotonic()
            with pytest.raises(Enough):
                wait()
            assert time.monotonic() - began_s < 10
    finally:
        signal.signal(signal.SIGALRM, before)
        portal.stop()
