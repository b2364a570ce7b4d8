"""No thread wakes an event loop that may be closed."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from unittest.mock import Mock

from coord.client.concurrency.loop_caller import LoopCaller
from tests.waiting import TIMEOUT_S


def test_closing_waits_for_a_call_in_progress_and_refuses_later_ones() -> None:
    begun, may_end = threading.Event(), threading.Event()

    def wake(_: object) -> None:
        begun.set()
        may_end.wait(TIMEOUT_S)

    caller = LoopCaller(Mock(call_soon_threadsafe=wake, is_closed=lambda: False))
    with ThreadPoolExecutor(2) as threads:
        called = threads.submit(caller.call_soon, print)
        assert begun.wait(TIMEOUT_S)
        assert wait([threads.submit(caller.close)], timeout=0.05).not_done
        may_end.set()
    assert called.result()
    assert not caller.call_soon(print)


def test_a_coroutine_runs_on_the_loop_only_until_the_caller_is_closed() -> None:
    async def main() -> None:
        caller = LoopCaller(asyncio.get_running_loop())
        submitted = caller.submit(asyncio.sleep(0, "ran"))
        assert submitted is not None
        assert await asyncio.wrap_future(submitted) == "ran"
        caller.close()
        assert caller.submit(asyncio.sleep(0)) is None

    asyncio.run(main())
