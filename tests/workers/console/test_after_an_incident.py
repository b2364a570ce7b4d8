"""Dead pushes and an old export after a price was corrected, in a browser."""

import pytest

from coord.workers import Cron, Job, Schedule, State
from tests.dates import far_cron
from tests.workers.console.served import IN_BROWSER, bury, serving
from tests.workers.console.test_day_and_sheet_pages import choose_file, do

pytestmark = IN_BROWSER


@pytest.mark.parametrize("options", [[], ["--app", "examples.push_service.pushes"]])
def test_a_run_with_outdated_arguments_is_sent_only_after_confirmation(
    endpoints, tmp_path, page, options
):
    async def fill(store):
        for name in ("coffee", "tea"):
            job = Job("push", {"text": f"{name} for 0.39"})
            await store.set(Schedule(name, job, Cron(far_cron(9)), queue="push"))
            await store.run(name)

    def counts():
        found = served.do(lambda jobs: jobs.counts("push"))
        return found[State.DEAD], found[State.READY]

    with serving(endpoints, tmp_path, options=options) as served:
        do(served, fill)
        served.do(lambda jobs: bury(jobs, "ConnectionError: 503", "push"))
        file = do(served, lambda it: it.export_csv())
        do(served, lambda it: it.edit("coffee", args={"text": "3.90"}, by="bob", why="price"))

        page.open(served.address)
        page.click(".need button", "Retry 2 dead")
        page.wait_for("dialog", "its schedule coffee was corrected (price)")
        page.click("dialog button", "Retry 2 dead")
        page.wait_for("#message .bad", "its schedule coffee was corrected (price)")
        assert counts() == (1, 1)

        page.open(f"{served.address}/schedules?view=import")
        choose_file(page, file.replace(b"0.39", b"2.50"))
        page.wait_for("#conflicts", "bob has edited it (price) since the export")
        page.wait_for(".changes p", "1 unfinished run will continue")
        page.click("[name=stop_runs]")
        page.wait_for(".changes p", "1 unfinished run will be stopped")
        page.run("document.querySelector('.changes').dataset.stale = ''")
        page.run("dispatchEvent(new PopStateEvent('popstate'))")  # drawn again, as after any news
        page.until("!document.querySelector('[data-stale]')")
        page.type("[name=why]", "new price")
        page.run("document.querySelector('.changes').dataset.stale = ''")
        page.click("#conflicts button", "Keep current")  # another preview takes its place
        page.until("!document.querySelector('[data-stale]')")
        page.wait_for("[name=why]")
        assert page.run("return document.forms.apply.why.value") == "new price"
        page.click("button", "Apply to 1 schedule")
        page.wait_for(".changes h2", "1 changed")
        assert (counts(), do(served, lambda it: it.names("3.90"))) == ((1, 0), ("coffee",))

        page.open(f"{served.address}/jobs/{do(served, lambda it: it.runs('coffee'))[0].id}")
        page.click("button", "Retry")
        page.wait_for(
            "dialog .bad", "The job will run even though its schedule coffee was corrected"
        )
        page.click("dialog button", "Retry")
        page.wait_for("#message", "Retry: done")
        assert counts() == (0, 1)
        assert page.complaints() == []
