"""Options and calls that have no effect are reported."""

import gc

import pytest

from coord.workers import App, AsyncFlow, Flow, Kit, Limit


def warnings_of_step(caplog, name, job_options, step_options=None, *, strict=True):
    app = App(strict=strict)
    app.declare_limit("bank", Limit(rate=1, period=60))
    job = app.job(name=name, **job_options)(lambda: None)

    @app.job(undo_for=[])
    def caller(flow: Flow) -> None:
        for _ in range(2):
            flow.options(key="call", **step_options or {}).step(job)

    with Kit(app):
        caller.enqueue().result()
    return [message for message in caplog.messages if name in message]


@pytest.mark.parametrize(
    ("option", "value", "ignored"),
    [
        ("limits", ["bank"], "limits"),
        ("max_attempts", 1, "attempts"),
        ("retry_for", 60, "attempts"),
    ],
)
def test_a_job_as_a_step_warns_once_of_its_options(caplog, option, value, ignored):
    (warning,) = warnings_of_step(caplog, f"with_{option}", {option: value})
    assert f"ignores the job's {ignored}; enqueue it as a child job" in warning


def test_there_is_no_warning_if_nothing_is_ignored_or_the_application_is_not_strict(caplog):
    assert warnings_of_step(caplog, "ordinary", {}) == []
    assert warnings_of_step(caplog, "repeated", {"max_attempts": 1}, {"max_attempts": 1}) == []
    assert warnings_of_step(caplog, "relaxed", {"max_attempts": 1}, strict=False) == []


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
