"""Completing a push that has reached only some phones, in a browser and with a real worker."""

from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest

from coord.workers import Job, Once, Schedule
from tests.waiting import until
from tests.workers.console.push_app import APP, PHONES
from tests.workers.console.served import IN_BROWSER
from tests.workers.console.shop import running_worker
from tests.workers.console.test_stop_pages import do

pytestmark = [*IN_BROWSER, pytest.mark.timeout(300)]
LATER_DAY = (datetime.now(UTC) + timedelta(days=3)).date()
REST = "only to the rest, and not to the 2 recipients"
REMEDIES = ("Continue", "Retry failed", "Send corrected text", "Run again")


class Sale:
    """A single push of which two phones have the first text."""

    def __init__(self, served, page, folder):
        self.served, self.page, self.folder = served, page, folder

    def start(self, *, has_keys=True, rejects=False):
        self.reach(2)
        if rejects:
            (self.folder / "rejects").touch()
        args = {"text": "old", "folder": str(self.folder), "has_keys": has_keys}

        async def create(store):
            rule = Once(store.timer.now_unix_ms() + 1_500)
            await store.set(Schedule("sale", Job("push", args), rule, "push", title="Spring sale"))

        do(self.served, create)
        self.wait_until_blocked(2)

    def reach(self, phones):
        (self.folder / "reach").write_text(str(phones))

    def wait_until_blocked(self, done):
        def is_blocked():
            progress = runs[-1].progress if (runs := self.runs()) else None
            return progress and (progress.done, progress.waiting - progress.retrying) == (done, 0)

        until(is_blocked)

    def runs(self):
        return do(self.served, lambda store: store.runs("sale"))

    def texts(self):
        """Return how many phones have each sequence of texts."""
        lines = [line.split() for line in (self.folder / "sent").read_text().splitlines()]
        return Counter(
            " ".join(text for to, text in lines if int(to) == phone) for phone in range(PHONES)
        )

    def open(self, path="schedules/sale"):
        self.page.open(f"{self.served.address}/{path}")

    def pause(self):
        self.open()
        self.page.confirm(".head button", "Pause")
        self.page.wait_for(".summary .badge", "stopped")
        self.reach(PHONES)

    def correct(self, text):
        self.page.type("[name='args.text']", text)
        self.page.confirm("form button", "Save")
        self.page.wait_for(".summary .sent", text)

    def begin_to_save_a_new_date(self):
        self.page.choose("[name=at]", f"{LATER_DAY}T12:00")
        self.page.click("form button", "Save")

    def resume_and_send_now(self, warning):
        self.open()
        self.page.click(".head button", "Resume")
        self.page.wait_for("dialog", warning)
        self.page.click("dialog button", "Resume")
        self.page.wait_for(".head button", "Pause")
        self.open(f"schedules?view=day&zone=UTC&day={LATER_DAY}")
        self.page.click("[aria-label^='Select sale'], [aria-label^='Select Spring']")
        assert not self.page.shows("button", "Restore")
        self.page.click(".bulk button", "Send now")
        self.page.wait_for("dialog", warning)
        self.page.click("dialog button", "Send")
        until(lambda: [run.state for run in self.runs()][1:] == ["done"])

    def assert_complete(self):
        until(lambda: {run.state for run in self.runs()} == {"done"})
        self.open()
        self.page.wait_for(".summary .badge", "done")
        assert [label for label in REMEDIES if self.page.shows("button", label)] == []
        assert not self.page.shows("main", "did not succeed")
        self.open(f"jobs/{self.runs()[0].id}")
        self.page.wait_for("h1 .badge", "done")
        assert [label for label in REMEDIES if self.page.shows("button", label)] == []


@pytest.fixture
def sale(served, page, tmp_path):
    with running_worker(served.endpoints, served.space, APP, "push"):
        yield Sale(served, page, tmp_path)
    assert page.complaints() == []


def test_a_new_date_in_the_form_goes_to_the_rest(sale, page):
    sale.start()
    sale.pause()
    page.wait_for("button", "Continue")
    assert not page.shows("button", "Send corrected text")  # a pause corrects nothing
    sale.begin_to_save_a_new_date()
    page.wait_for("dialog", REST)
    page.click("dialog button", "Save")
    page.wait_for("#message", "is saved")
    sale.resume_and_send_now(REST)
    assert sale.texts() == {"old": PHONES}
    sale.assert_complete()


def test_a_stopped_line_of_the_calendar_moves_to_the_rest(sale, page):
    sale.start()
    sale.pause()
    sale.open(f"schedules?view=day&zone=UTC&day={sale.runs()[0].due.date()}")
    page.click("td button", "Move")
    page.choose("dialog [name=day]", str(LATER_DAY))
    page.wait_for("dialog", REST)
    page.click("dialog button", "Move")
    page.wait_for("#message", "1 run moved")
    sale.resume_and_send_now(REST)
    assert sale.texts() == {"old": PHONES}


def test_unknown_recipients_need_a_choice(sale, page):
    sale.start(has_keys=False)
    sale.pause()
    page.click("button", "Run now")
    page.wait_for("dialog [data-no-effect]", "cannot be sent only to the rest")
    page.click("dialog [name=again]")
    page.wait_for("dialog", "a second time")
    page.click("dialog button", "Go back")
    sale.begin_to_save_a_new_date()
    page.wait_for("dialog [data-no-effect]", "cannot be sent only to the rest")
    assert not page.shows("dialog", "--")  # no option of a command
    page.click("dialog [name=next_period]")
    page.wait_for("dialog", "a second time")
    page.click("dialog button", "Save")
    page.wait_for("#message", "is saved")
    sale.resume_and_send_now("a second time")
    assert sale.texts() == {"old old": 2, "old": 3}


def test_failed_phones_get_the_corrected_text(sale, page):
    sale.start(rejects=True)
    sale.open(f"jobs/{sale.runs()[0].id}")
    page.wait_for("h1 .badge", "partly failed")
    page.click("main a", "Spring sale")
    sale.correct("new")
    sale.reach(PHONES)
    page.confirm("button", "Send corrected text")
    sale.assert_complete()
    assert sale.texts() == {"old": 2, "new": 3}


def test_the_pages_follow_a_push_through_two_corrections(sale, page):
    sale.start()
    first_page = f"jobs/{sale.runs()[0].id}"
    sale.open(first_page)
    page.wait_for("h1 .badge", "sending")
    sale.pause()
    sale.correct("new")
    sale.reach(3)
    page.confirm("button", "Send corrected text")
    sale.wait_until_blocked(1)
    page.confirm("button", "Stop runs")
    sale.open(first_page)
    page.wait_for("h1 .badge", "stopped")
    assert not page.shows("button", "Continue")  # the second run has taken over
    sale.open()
    sale.correct("newest")
    sale.reach(PHONES)
    page.click("button", "Send corrected text")
    page.wait_for("dialog", "an earlier text: 3.")
    page.click("dialog button", "Send corrected text")
    sale.assert_complete()
    assert sale.texts() == {"old": 2, "new": 1, "newest": 2}
    sale.open()
    page.click("td button", "Send to everybody again")
    page.wait_for("dialog", "second time")
