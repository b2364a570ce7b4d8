"""A confirmed action does no more than its dialog has shown."""

import asyncio

import pytest

from coord.workers import Cron, Schedule, State
from coord.workers.gates.conditions import AnyOf, Approval, RunTime
from coord.workers.jobs.job import Job
from tests.dates import far_cron
from tests.workers.console.api.test_plan_histories import open_office


async def show(office, path, body):
    return (await office.post(path, body, preview=True)).json()


async def is_asked_again(office, path, body, meanwhile):
    """Open a dialog, let something happen, and confirm. Then confirm the new plan, if any."""
    plan = await show(office, path, body)
    assert not plan["refusal"]
    await meanwhile()
    reply = await office.post(path, body, expect=plan["token"])
    if reply.status_code == 200:
        return False
    new_plan = reply.json()["plan"]
    assert "Approved work may have begun" in new_plan["warnings"][-1]
    if "/jobs/" not in path:
        await office.kit.advance(seconds=1)  # the approved stage opens
    assert (await office.post(path, body, expect=new_plan["token"])).status_code == 200
    return True


@pytest.mark.parametrize(
    ("path", "body", "ends_work"),
    [
        ("/pipelines/{}/cancel", {}, True),
        ("/schedules/wages/stop-runs", {}, True),
        ("/schedules/wages/pause", {"stop_runs": True}, True),
        ("/schedules/wages/remove", {"stop_runs": True}, True),
        ("/bulk/schedules", {"action": "pause", "names": ["wages"], "stop_runs": True}, True),
        ("/schedules/wages/pause", {}, False),
    ],
)
def test_a_stop_asks_again_if_its_run_was_approved_meanwhile(path, body, ends_work):
    async def play():
        async with open_office() as office:
            kit = office.kit
            spec = await kit.pipelines.spec(office.pipeline)
            await kit.schedules.set(Schedule.of_pipeline("wages", spec, Cron(far_cron(9))))
            run = str(await kit.schedules.run("wages"))
            await kit.run()
            return await is_asked_again(
                office, path.format(run), body, lambda: kit.pipelines.signal(run, "ok", by="ben")
            )

    assert asyncio.run(play()) == ends_work


def test_a_stop_asks_again_if_a_deadline_has_released_its_run():
    async def play():
        async with open_office() as office:
            await office.start_pipeline(AnyOf((Approval("ok"), RunTime("1m"))))
            await office.kit.run()
            path = f"/pipelines/{office.pipeline}/cancel"
            return await is_asked_again(office, path, {}, lambda: office.kit.advance(seconds=90))

    assert asyncio.run(play())


@pytest.mark.parametrize("is_read", [False, True])
def test_cancelling_a_function_asks_again_after_an_answer(is_read):
    async def play():
        async with open_office() as office:
            store = office.kit.store
            ids = [await store.enqueue("default", Job("order", {"number": n})) for n in (20, 21)]
            await office.kit.run()

            async def send(job_id, name, value):
                await store.signal(job_id, name, value)
                if is_read:
                    await office.kit.run()

            answer = await show(
                office, f"/jobs/{ids[1]}/signals", {"name": "approved", "value": True}
            )
            assert answer["rows"][-1]["after"] == "order number=21"
            await store.signal(ids[1], "approved", True)
            await office.kit.run()
            return [
                await is_asked_again(
                    office, f"/jobs/{ids[0]}/cancel", {}, lambda: send(ids[0], "approved", True)
                ),
                await is_asked_again(
                    office, f"/jobs/{ids[1]}/cancel", {}, lambda: send(ids[1], "shipped", "today")
                ),
            ]

    assert asyncio.run(play()) == [True, True]


@pytest.mark.parametrize("is_read", [False, True])
@pytest.mark.parametrize("uses_first", [False, True])
@pytest.mark.parametrize(
    ("earlier", "value", "is_answer"),
    [([], "yes", True), (["hello"], True, True), (["hello"], "more text", False)],
)
def test_a_signal_of_any_type_is_an_answer_unless_it_is_repeated_input(
    is_read, uses_first, earlier, value, is_answer
):
    async def play():
        async with open_office() as office:
            store = office.kit.store
            job_id = await store.enqueue("default", Job("chat", {"uses_first": uses_first}))
            for text in earlier:
                await store.signal(job_id, "message", text)
            await office.kit.run()

            async def send():
                await store.signal(job_id, "message", value)
                if is_read:
                    await office.kit.run()

            return await is_asked_again(office, f"/jobs/{job_id}/cancel", {}, send)

    assert asyncio.run(play()) == is_answer


def test_opening_a_gate_for_one_batch_releases_only_the_jobs_that_were_counted():
    async def play():
        async with open_office() as office:

            async def enqueue(count):
                for _ in range(count):
                    await office.kit.store.enqueue("cargo", Job("work"))

            await enqueue(4)
            path, body = "/gates/truck/open", {"one_batch": True}
            assert not await is_asked_again(office, path, body, lambda: enqueue(3))
            await office.kit.advance(seconds=60)
            first = await office.kit.store.counts("cargo")
            await office.kit.gates.signal("truck", "go")
            await office.kit.advance(seconds=60)
            second = await office.kit.store.counts("cargo")
            return [(counts[State.DONE], counts[State.READY]) for counts in (first, second)]

    assert asyncio.run(play()) == [(4, 3), (7, 0)]
