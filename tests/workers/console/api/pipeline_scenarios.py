"""Scenarios for pipelines and their stages."""

import asyncio
from contextlib import suppress

from coord.workers.gates.conditions import Approval, Signal
from coord.workers.jobs.states import State
from coord.workers.pipelines.chore import PipelineChore
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.pipelines.store import PipelineStore
from coord.workers.steward.steward import Steward
from simulation.jobs.harness.hand_worker import HandWorker
from tests.waiting import until
from tests.workers.console.api.scenario import Case, scenario


class Wages:
    """A pipeline whose stage `pay` follows `sum`. It only advances during `work_until`."""

    def __init__(self, browser, gate=None, fails=False):
        self.browser = browser
        self.fails = fails
        self.store = PipelineStore(browser.jobs.job_space)
        calls = (JobTemplate("total", {}),)
        stages = (Stage("sum", calls), Stage("pay", calls, after=("sum",), gate=gate))
        self.id = browser.call(lambda: self.store.start(Pipeline("wages", stages)))
        self.path = f"/pipelines/{self.id}"
        self.settle()

    @property
    def run(self):
        return self.browser.get(f"/api/v1{self.path}/details")

    def stage(self, name):
        return next(stage for stage in self.run["stages"] if stage["name"] == name)

    def post(self, action, **body):
        return self.browser.post(f"/api/v1{self.path}/{action}", **body)

    def settle(self):
        self.work_until(
            lambda: self.run["state"] == "failed" if self.fails else self.stage("pay")["is_at_gate"]
        )

    def repeat(self):
        """Repair the run, and let it get to the same point again."""
        self.post("retry", stage="sum", again=not self.fails)
        self.settle()

    def work_until(self, condition):
        jobs = self.browser.jobs
        portal = self.browser.http.portal
        timer = jobs.job_space.timer

        async def start_steward():
            steward = Steward(jobs.client, session, jobs.places, timer, [PipelineChore(timer)])
            return asyncio.create_task(steward.run())

        async def stop_steward():
            steward.cancel()
            with suppress(asyncio.CancelledError):
                await steward

        async def work():
            worker = HandWorker(jobs.client, session.lease, jobs.places)
            for held in await worker.take():
                await (worker.bury(held) if self.fails else worker.complete(held))

        with portal.wrap_async_context_manager(portal.call(jobs.client.session)) as session:
            steward = portal.call(start_steward)
            try:
                until(lambda: portal.call(work) or condition())
            finally:
                portal.call(stop_steward)


@scenario("start_pipeline")
def start_a_pipeline(browser):
    yield Case(
        path="/pipelines",
        body={"pipeline": {"name": "report", "stages": [{"name": "sum", "jobs": [{"name": "f"}]}]}},
        shows=("Start pipeline report?", "Stage sum"),
        is_done=lambda: browser.get("/api/v1/pipelines")["pipelines"],
        meanwhile=None,
    )


@scenario("signal_pipeline")
def approve_results(browser):
    wages = Wages(browser, Approval("payout"))
    yield Case(
        path=f"{wages.path}/signals",
        body={"name": "payout"},
        shows=("Approve payout for wages?", "Stage pay starts"),
        is_done=lambda: not wages.stage("pay")["signals"],
        meanwhile=wages.repeat,
    )


@scenario("reject_pipeline")
def reject_results(browser):
    wages = Wages(browser, Approval("payout"))
    yield Case(
        path=f"{wages.path}/reject",
        body={"name": "payout", "reason": "too high"},
        shows=("Stage pay and the stages that need it do not run.",),
        is_done=lambda: wages.stage("pay")["cause_code"] == "rejected",
        meanwhile=wages.repeat,
    )


@scenario("retry_pipeline")
def retry_a_failed_pipeline(browser):
    wages = Wages(browser, fails=True)
    yield Case(
        path=f"{wages.path}/retry",
        shows=("Retry wages?", "runs its failed and stopped jobs"),
        is_done=lambda: wages.stage("sum")["reviving"],
        meanwhile=wages.repeat,
    )


@scenario("retry_pipeline")
def ask_for_approval_again(browser):
    wages = Wages(browser, Approval("payout"))
    wages.post("reject", name="payout", reason="too high")
    wages.work_until(lambda: wages.run["state"] == "cancelled")
    found = browser.get("/api/v1/pipelines?ended=true&text=rejected")["pipelines"]
    assert [run["is_rejected"] for run in found] == [True]
    yield Case(
        path=f"{wages.path}/retry",
        shows=("Ask again for the approval of wages?", "waits for the approval payout"),
        is_done=lambda: wages.stage("pay")["approvals"] == ["payout"],
        meanwhile=lambda: wages.post("retry"),
    )


@scenario("mark_stage_done")
def mark_a_failed_stage_as_done(browser):
    wages = Wages(browser, fails=True)
    yield Case(
        path=f"{wages.path}/stages/sum/mark-done",
        body={"reason": "done by hand"},
        shows=("Mark stage sum of wages as done?", "Stage pay"),
        is_done=lambda: wages.stage("sum")["state"] == "done",
        meanwhile=wages.repeat,
    )


@scenario("open_stage_gate")
def open_the_gate_of_a_stage(browser):
    wages = Wages(browser, Signal("files"))
    yield Case(
        path=f"{wages.path}/stages/pay/open-gate",
        body={"reason": "enough has arrived"},
        shows=("Gate of stage pay",),
        is_done=lambda: wages.stage("pay")["gate_override"],
        meanwhile=lambda: wages.post("stages/pay/open-gate", reason="first"),
    )


@scenario("give_up_job")
def skip_a_failed_job(browser):
    wages = Wages(browser, fails=True)
    (job,) = wages.stage("sum")["failed"]
    yield Case(
        path=f"/jobs/{job}/give-up",
        body={"reason": "the shop is closed"},
        shows=("Skip total", "The later stages run without its result."),
        is_done=lambda: not browser.call(lambda: browser.jobs.counts("default"))[State.DEAD],
        meanwhile=wages.repeat,
    )


@scenario("cancel_pipeline")
def cancel_a_pipeline(browser):
    wages = Wages(browser, Signal("files"))
    key = wages.store.places.soft_cancel(wages.id)
    yield Case(
        path=f"{wages.path}/cancel",
        shows=("Stage pay", "cancelled"),
        is_done=lambda: browser.call(lambda: browser.jobs.client.get(key)).kvs,
        meanwhile=None,
        only_stops=True,
    )
