"""If the storage refuses a result for a while, only the storing is repeated."""

import pytest

from coord.workers import App, Kit, LargeValues
from coord.workers.codecs.codec import StorageUnavailable
from coord.workers.functions import runnable


@pytest.mark.parametrize("is_async", [False, True])
def test_a_job_that_has_succeeded_does_not_run_again(tmp_path, monkeypatch, is_async):
    codec, runs, refusals = LargeValues(tmp_path, above_bytes=100, create=True), [], [1, 2, 3]
    app, encode = App(codecs=[codec]), LargeValues.encode

    def refusing(self, data, *args):
        if len(data) > 100 and refusals and refusals.pop():
            raise StorageUnavailable("the bucket answers with 500")
        return encode(self, data, *args)

    def invoice() -> str:
        runs.append(1)
        return "x" * 1000

    async def invoice_async() -> str:
        return invoice()

    job = app.job(max_attempts=1)(invoice_async if is_async else invoice)
    monkeypatch.setattr(LargeValues, "encode", refusing)
    monkeypatch.setattr(runnable, "STORAGE_STEP_MS", 0)
    with Kit(app) as kit:
        handle = job.enqueue()
        kit.advance(minutes=1)
        assert handle.result() == "x" * 1000
    assert (runs, refusals) == ([1], [])
