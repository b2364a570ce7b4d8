"""Ten tasks of marketing and ten of the engineer on call, with a real worker and axe-core."""

import time
from datetime import UTC, datetime, timedelta

import pytest

import coord
from coord.recipes.blocking import Config
from coord.workers import Approval, Backoff, Cron, Job, Pipeline, Schedule, Signal, Stage, State
from coord.workers.jobs.job import DAY_MS
from coord.workers.pipelines import JobTemplate
from tests.waiting import until
from tests.workers.console.chromium import chromium
from tests.workers.console.daily_app import APP
from tests.workers.console.gallery import SIZES
from tests.workers.console.served import IN_BROWSER
from tests.workers.console.shop import running_worker
from tests.workers.console.test_accessible import OVERFLOWS, axe, faults  # noqa: F401
from tests.workers.console.test_day_and_sheet_pages import choose_file, do
from tests.workers.console.test_occurrence_pages import prepare
from tests.workers.console.test_whole_log import IS_MATCH_IN_VIEW

pytestmark = [*IN_BROWSER, pytest.mark.campaign, pytest.mark.timeout(900)]
CATCH_DOWNLOADS = """window.saved = null;
    URL.createObjectURL = (blob) => (blob.text().then((text) => (window.saved = text)), "#");
    HTMLAnchorElement.prototype.click = () => {};"""
CALLS = (JobTemplate("push", {"text": "report"}, queue="ops"),)


class User:
    """A person at the console. `see` saves a screenshot in the test's folder."""

    def __init__(self, page, served, axe_source, folder):
        self.page = page
        self.served = served
        self.today = datetime.now(UTC).date()
        self._axe_source = axe_source
        self._pictures = (folder / f"{number:02}.png" for number in range(100))

    def day(self, offset):
        return self.today + timedelta(offset)

    def open(self, path):
        self.page.open(f"{self.served.address}/{path}")

    def open_day(self, offset, query=""):
        self.open(f"schedules?view=day&zone=UTC&day={self.day(offset)}&{query}")

    def see(self, selector, text):
        self.page.wait_for(selector, text)
        self.page.whole_picture(next(self._pictures))
        assert (faults(self.page, self._axe_source), self.page.run(OVERFLOWS)) == ([], False)

    def download(self, label):
        self.page.run(CATCH_DOWNLOADS)
        self.page.click("button", label)

    def saved(self):
        return until(lambda: self.page.run("return window.saved"))

    def choose(self, name, text):
        self.open("schedules?view=import")
        choose_file(self.page, text.encode(), name)
        self.page.wait_for(".sending")

    def apply(self):
        self.page.click("button", "Apply to")
        self.page.wait_for(".changes h2", "Done")

    def act_on_all(self, count, label):
        self.page.click("button:enabled", f"Select all {count}")
        self.page.click(".bulk button:enabled", label)

    def agree(self, question, label):
        self.page.wait_for("dialog > p:first-child", question)
        self.page.click("dialog button.strong", label)

    def planned(self, offset, text=""):
        page = do(self.served, lambda store: store.day(self.day(offset), text=text))
        return [line for line in page.due_times if line.outcome == "planned"]

    def count(self, queue, state):
        return self.served.do(lambda jobs: jobs.counts(queue))[state]

    def enqueue(self, name, attempts=1, **args):
        job = Job(name, args, attempts_max=attempts, backoff=Backoff(base_ms=1))
        return self.served.do(lambda jobs: jobs.enqueue("ops", job))


@pytest.fixture(params=SIZES)
def user(request, served, axe, tmp_path):  # noqa: F811
    outage_unix_ms = int(time.time() * 1000) // DAY_MS * DAY_MS - DAY_MS // 2
    served.do(lambda jobs: prepare(jobs, outage_unix_ms, 5, 5))
    with (
        running_worker(served.endpoints, served.space, APP, "push,ops"),
        chromium(tmp_path, phone=request.param == "phone") as page,
    ):
        if request.param == "desktop":
            page.emulate(*SIZES["desktop"])
        job_id = served.do(lambda jobs: jobs.enqueue("ops", Job("push", {"text": "ready?"})))
        until(lambda: served.do(lambda jobs: jobs.find(job_id)).ending)
        yield User(page, served, axe, tmp_path)
        assert page.complaints() == []


def test_a_marketing_team_does_its_daily_tasks(user):
    template, plan = fill_in_the_template(user)
    see_the_coming_days(user)
    import_a_second_download(user, plan)
    import_the_template_of_a_colleague(user, template)
    delay_eight_pushes(user)
    shift_two_holidays_and_skip_the_rest(user)
    correct_a_price(user)
    send_once(user)
    resend_after_an_outage_and_stop_one(user)
    edit_two_exports(user)


def test_an_engineer_on_call_does_the_daily_tasks(user):
    see_what_is_wrong(user)
    retry_one_kind_of_error(user)
    read_the_log_of_a_dead_job(user)
    find_the_cause_in_the_log(user)
    cancel_a_job_and_pause_a_queue(user)
    find_the_job_of_a_customer(user)
    approve_four_nights(user)
    recompute_corrected_nights(user)
    undo_a_setting(user)
    see_who_changed_what(user)


def row(name, day, clock, text, paused="no"):
    return f"{name},,push,{day:%a},,{clock},UTC,{text},{paused},\r\n"


def fill_in_the_template(user):
    user.open("schedules?view=import")
    user.download("Download a template")
    user.page.click("button", "for push")
    template = user.saved()
    plan = template + row("sale", user.day(2), "18:00", "January sale", paused="yes")
    plan += row("gone", user.day(2), "19:00", "Old offer")
    for club in range(8):
        plan += row(f"yoga-{club}", user.day(2), "09:00", f"Yoga for 3.90 in <b>club</b> {club}")
    for club in range(2):
        plan += row(f"swim-{club}", user.day(3), "10:00", "Swim in your club for 3.90")
    user.choose("template.csv", plan)
    user.see("td.cells > bdi", "January sale")
    user.apply()
    return template, plan


def see_the_coming_days(user):
    pipeline = Pipeline("nightly", (Stage("report", CALLS),))
    nightly = Schedule.of_pipeline("nightly", pipeline, Cron(f"0 3 * * {user.day(2):%w}"))
    do(user.served, lambda store: store.set(nightly))
    user.open_day(2)
    user.page.wait_for("td", "nightly")
    user.page.click("[name=pipelines]")
    user.page.wait_for(".outcomes a", "9 planned")
    user.page.until("document.querySelector('.week').textContent.includes('Yoga')")
    user.see(".texts", "Yoga for 3.90 in <b>club</b> 7")
    assert not user.page.shows("td", "nightly")


def import_a_second_download(user, plan):
    plan = plan.replace("sale,yes", "sale,no").replace(
        row("gone", user.day(2), "19:00", "Old offer"), ""
    )
    user.choose("template (1).csv", plan.replace("January", "Winter"))
    user.see("#absent", "1 row was deleted from template.csv")
    assert not user.page.shows("#conflicts")
    user.apply()
    assert [line.text for line in user.planned(2, "sale")] == ["Winter sale"]
    user.choose("template (2).csv", plan)
    assert user.page.shows("#absent", "Old offer")


def import_the_template_of_a_colleague(user, template):
    user.choose("template.csv", template + row("quiz", user.day(3), "20:00", "Quiz night"))
    assert not user.page.shows("button", "Remove")
    user.apply()


def delay_eight_pushes(user):
    user.open_day(2, "search=yoga")
    user.act_on_all(8, "Move…")
    user.page.choose("dialog [name=time]", "15:00")
    user.see("dialog .effect", "15:00 UTC")
    user.page.type("dialog [name=why]", "the teacher is late")
    user.page.press("Enter")
    user.page.wait_for("#message", "8 runs moved")
    assert [line.at_unix_ms % DAY_MS for line in user.planned(2, "yoga")] == [15 * 3_600_000] * 8


def shift_two_holidays_and_skip_the_rest(user):
    user.open_day(2, f"last_day={user.day(3)}&search=club")
    user.act_on_all(10, "Move…")
    user.page.choose("dialog [name=day]", str(user.day(4)))
    user.see("dialog", "the same number of days")
    user.page.wait_for("dialog .effect", "New times:")
    user.agree("Move 10 runs", "Move")
    user.page.wait_for("#message", "10 runs moved")
    user.open_day(2, f"last_day={user.day(3)}&outcome=planned")
    user.act_on_all(3, "Skip")
    user.page.type("dialog [name=why]", "holiday")
    user.page.press("Enter")
    user.page.wait_for("#message", "3 runs skipped")
    assert [len(user.planned(offset)) for offset in (2, 3, 4, 5)] == [1, 0, 8, 2]


def correct_a_price(user):
    user.open("schedules?search=3.90")
    user.act_on_all(10, "Edit…")
    user.page.type("[name=old]", "3.90")
    user.page.type("[name=new]", "4.20")
    user.page.press("Enter")
    user.apply()
    assert len(do(user.served, lambda store: store.names("4.20"))) == 10


def send_once(user):
    user.open("schedules/new?once")
    user.page.choose("[name=job]", "push")
    user.page.type("[name='args.text']", "The pool is closed")
    user.page.click("form button", "Send")
    user.see("dialog", "The pool is closed")
    user.page.click("dialog button.strong")
    until(lambda: user.count("push", State.DONE) == 1)


def resend_after_an_outage_and_stop_one(user):
    user.open("")
    user.page.click(".needs a", "Show the runs to send")
    user.act_on_all(5, "Send now")
    user.see("dialog", "Bins in street 4")
    user.agree("Send 5 runs", "Send")
    user.page.wait_for("#message", "5 runs queued")
    user.open("schedules?search=p0")
    user.page.confirm("td button", "Pause")
    user.page.wait_for("#message", "Pause: done")
    assert (user.count("mail", State.READY), user.count("mail", State.DEAD)) == (4, 0)


def edit_two_exports(user):
    for search in ("yoga", "swim"):
        user.open(f"schedules?search={search}")
        user.download("Export")
        user.choose("schedules.csv", user.saved().replace("4.20", "4.50"))
        assert not user.page.shows("button", "Remove")
        user.see(".sheet-question", "do not count as deleted")
        user.apply()
    assert len(do(user.served, lambda store: store.names("4.50"))) == 10


def see_what_is_wrong(user):
    for customer in ("ann", "bob", "zoe"):
        user.enqueue("receipt", customer=customer)
    user.open("")
    user.see(".needs", "KeyError: 'currency'")


def retry_one_kind_of_error(user):
    user.open("errors?queue=ops")
    user.see("h2", "KeyError: 'currency'")
    user.page.click("summary", "KeyError")
    assert user.page.shows(".ends", ":")
    user.page.click("button", "Retry these 3")
    user.see("dialog", "3 receipt jobs")
    user.page.click("dialog button", "Retry these 3")
    user.page.wait_for("#message", "Retry: 3 jobs")


def read_the_log_of_a_dead_job(user):
    user.open(f"jobs/{user.enqueue('import_prices', attempts=2, rows=20_000)}")
    user.page.wait_for("h1", "dead")
    user.see(".log pre", "3.90\nupload 100%")


def find_the_cause_in_the_log(user):
    user.page.type(".log input", "rejected")
    user.see(".log pre", "could not convert string to float: 'n/a'")
    assert user.page.run(IS_MATCH_IN_VIEW)


def cancel_a_job_and_pause_a_queue(user):
    job_id = user.enqueue("hang")
    user.open("jobs?state=held")
    user.page.wait_for("[data-label=duration]", "s")
    user.page.confirm("td button", "Cancel")
    until(lambda: user.served.do(lambda jobs: jobs.find(job_id)).state is State.CANCELLED)
    user.open("queues/mail")
    user.page.confirm("button", "Pause")
    user.page.wait_for("button", "Resume")


def find_the_job_of_a_customer(user):
    user.open("jobs?text=zoe")
    user.see("td", "customer=zoe")
    assert user.page.shows("[data-label=duration]", "s")


def send_data(user):
    async def send(store):
        for offset in range(-5, -1):
            await store.signal("wages", "data", user.day(offset))

    do(user.served, send)


def approve_four_nights(user):
    async def start(store):
        stages = (
            Stage("sum", CALLS, gate=Signal("data")),
            Stage("pay", CALLS, after=("sum",), gate=Approval("payout")),
        )
        days = [user.day(offset) for offset in range(-5, -1)]
        rule = Cron(f"0 3 {','.join(str(day.day) for day in days)} * *")
        await store.set(Schedule.of_pipeline("wages", Pipeline("payroll", stages), rule))
        return [await store.run("wages", due=day, overlap=True) for day in days]

    run_ids = do(user.served, start)
    send_data(user)
    user.open("schedules/wages")
    user.see(".run-grid a[data-state=approval]", "?")
    for run_id in run_ids:
        user.open(f"pipelines/{run_id}")
        user.page.confirm("button", "Approve payout")
        user.page.wait_for("h1", "done")


def recompute_corrected_nights(user):
    send_data(user)
    user.open("schedules/wages")
    user.page.click("button", "Recompute wages")
    user.page.wait_for("dialog", "wages: 4 runs")
    user.page.click("dialog button.strong")
    user.page.until("document.querySelectorAll('.run-grid a[data-state=approval]').length === 4")


def undo_a_setting(user):
    prefix = f"config/{user.served.space}"
    with coord.connect(user.served.endpoints) as client:
        for rate in (50, 50_000):
            Config(client, prefix).set("rate", rate)
        user.open("search?text=rate")
        user.page.click("a", f"{prefix}rate")
        user.page.confirm("button", "Undo")
        user.see("h3", "Version 3")
        assert client.get(f"{prefix}rate").kvs[0].value == b"50"


def see_who_changed_what(user):
    user.open("activity")
    user.see("td", "Undid a change of setting")
    for change in ("Retried job", "Cancelled job", "Paused queue", "Started a backfill of"):
        assert user.page.shows("td", change)
    user.open("activity?text=wages")
    user.page.wait_for("td", "Approved pipeline payroll of")
