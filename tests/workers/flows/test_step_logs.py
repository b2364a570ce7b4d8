"""Each step keeps the end of its own output."""

import asyncio
import base64
from pathlib import Path

import pytest

from coord.workers import App, AsyncFlow, Encryption, Flow, Kit
from coord.workers.child.capture import JobLogs
from coord.workers.flows.records import STEP_LOG_BYTES_MAX, Kind, Record, Status, decode_record

KEY = base64.b64encode(bytes(32)).decode()


def write(text: str) -> None:
    """Print as in the child process of a worker."""
    JobLogs().write(text.encode())


def logs_of(function, app=None):
    app = app or App()
    job = app.job(name="job")(function)
    with Kit(app) as kit:
        handle = job.enqueue()
        kit.advance(hours=1)
        handle.result()
        stored = b"".join(kv.value for kv in kit.client.get("coord/", prefix=True).kvs)
        return [each.log for each in app.flows.history(handle.id)], stored


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_a_log_has_all_attempts_of_its_step_and_nothing_else(is_encrypted):
    def charge(flow):
        write(f"charging {flow.attempt}\n")
        if flow.attempt == 1:
            raise OSError

    def order(flow: Flow):
        write("body\n")
        flow.step(charge, flow)
        flow.step(abs, 1)

    logs, stored = logs_of(
        order, App(codecs=[Encryption({1: KEY}, covers_output=True)] * is_encrypted)
    )
    assert logs == ["charging 1\ncharging 2\n", ""]
    assert (b"charging" in stored) is not is_encrypted


def test_concurrent_steps_do_not_mix():
    async def spell(word):
        for letter in word:
            write(letter)
            await asyncio.sleep(0)

    async def order(flow: AsyncFlow):
        await asyncio.gather(
            flow.step(spell, "abc"), flow.step(spell, "xyz"), flow.step(write, "t")
        )

    assert sorted(logs_of(order)[0]) == ["abc", "t", "xyz"]


def test_long_and_many_logs_do_not_stop_the_function():
    def order(flow: Flow):
        for _ in range(300):
            flow.step(write, "é" * 50_000 + "end")

    logs, _ = logs_of(order)
    assert logs[0] == "…" + "é" * (STEP_LOG_BYTES_MAX // 2 - 2) + "end"
    assert logs[256:] == ["(not stored: the step logs are full)"] * 44


def test_a_stored_log_stays_readable():
    stored = bytes.fromhex((Path(__file__).parents[2] / "golden/step-log-1.txt").read_text())
    assert decode_record(stored) == Record(Kind.STEP, Status.DONE, attempts=1, log="paid 5 €\n")
