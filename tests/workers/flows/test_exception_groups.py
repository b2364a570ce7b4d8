"""Exception groups have the effect that they have in plain Python, in jobs, bodies and steps."""

import asyncio

import pytest

from coord.workers import App, AsyncFlow, Kit, Retry, Skip, Snooze, State, StepFailed


class Declined(Exception):
    def __init__(self, card):
        super().__init__(card)
        self.card = card


class Expired(Exception):
    pass


async def raise_in_tasks(*errors):
    async def fail(error):
        raise error

    async with asyncio.TaskGroup() as group:
        for error in errors:
            group.create_task(fail(error))


@pytest.mark.parametrize("where", ["job", "step", "body"])
@pytest.mark.parametrize(
    ("errors", "state", "runs"),
    [
        (lambda: [Skip()], State.DONE, 1),
        (lambda: [Snooze(after="1h")], State.LATER, 1),
        (lambda: [Retry(after="1h")], State.LATER, 1),
        (lambda: [Skip(), Snooze(after="1m"), ExceptionGroup("", [Snooze("1h")])], State.LATER, 1),
        (lambda: [Snooze(after="1h"), OSError()], State.DEAD, 3),
    ],
    ids=["skip", "snooze", "retry", "longest wait", "other error"],
)
def test_a_group_of_requests_counts_as_one_request(where, errors, state, runs):
    app = App()
    starts = []

    async def work() -> None:
        starts.append(1)
        await raise_in_tasks(*errors())

    async def durable(flow: AsyncFlow) -> None:
        await (flow.step(work) if where == "step" else work())

    job = app.job(max_attempts=3)(work if where == "job" else durable)
    with Kit(app, check_flows=False, check_failures=False) as kit:
        handle = job.enqueue()
        kit.advance(minutes=50)
        assert (handle.status().state, len(starts)) == (state, runs)


def test_except_star_catches_the_errors_of_a_step_in_every_replay():
    app = App()
    ledger = []

    def book(line: str) -> None:
        ledger.append(line)

    async def charge() -> None:
        await raise_in_tasks(Declined("a"), ExceptionGroup("", [Declined("b")]), Expired())

    @app.job
    async def buy(flow: AsyncFlow) -> None:
        flow.undo(book, "refunded")
        try:
            await flow.step(charge)
        except* Declined as declined:
            await flow.step(book, " ".join(error.card for error in declined.exceptions))
        except* Expired:
            await flow.step(book, "expired")
        await flow.sleep(60)
        try:
            await flow.options(max_attempts=1).step(charge)
        except StepFailed as error:
            await flow.step(book, error.kind)

    with Kit(app) as kit:
        handle = buy.enqueue()
        kit.advance(minutes=7)
        assert handle.status().state is State.DONE
    assert ledger == ["a b", "expired", "ExceptionGroup"]


def test_the_rest_of_a_group_undoes_the_function():
    app = App()
    ledger = []

    def book(line: str) -> None:
        ledger.append(line)

    async def charge() -> None:
        await raise_in_tasks(Declined("a"), Expired())

    @app.job
    async def buy(flow: AsyncFlow) -> None:
        flow.undo(book, "refunded")
        try:
            await flow.step(charge)
        except* Declined:
            await flow.step(book, "declined")

    with Kit(app, check_failures=False) as kit:
        handle = buy.enqueue()
        kit.advance(minutes=361)
        assert "failed: Expired" in handle.wait().cause
    assert ledger == ["declined", "refunded"]
