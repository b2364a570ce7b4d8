"""Calls that have no effect are reported."""

import gc

import pytest

from coord.workers import App, AsyncFlow, Kit


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("is_awaited", [False, True])
def test_a_step_that_is_never_awaited_is_reported(caplog, is_awaited):
    app = App()

    @app.job
    async def forgetful(flow: AsyncFlow) -> None:
        result = flow.step(dict)
        await flow.sleep(seconds=1)
        if is_awaited:
            await result

    with Kit(app) as kit:
        handle = forgetful.enqueue()
        kit.advance(seconds=2)
        handle.result()
        gc.collect()  # lets Python's own warning appear in this test
    line = forgetful.function.__code__.co_firstlineno + 2
    assert caplog.text.count(f"test_ignored.py:{line} was never awaited") == (not is_awaited)
