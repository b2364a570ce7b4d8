"""Changed rows of a sheet without names, in a browser."""

import os
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from coord.workers import App, Backoff, Context, Unique
from tests.waiting import until
from tests.workers.console.served import IN_BROWSER, serving
from tests.workers.console.shop import running_worker
from tests.workers.console.test_accessible import axe, faults  # noqa: F401
from tests.workers.console.test_day_and_sheet_pages import choose_file, do

pytestmark = IN_BROWSER
APP = f"{__name__}:app"
HEADINGS = "Send date;Send time;Message;Audience"
LAYOUT = {"source": "plan", "job": "push", "name_from": ["Send date", "Send time"]}
COLUMNS = {"Message": "args.text", "Audience": "args.audience"}
app = App()


@app.job(unique=Unique(key="{phone}", per_run=True), backoff=Backoff(base="1h"))
async def send(phone: int, text: str) -> None:
    if phone >= 2 and "3.90" in text:
        raise ConnectionError("the provider is down")
    with Path(os.environ["SENT_FILE"]).open("a") as sent:  # noqa: ASYNC230
        sent.write(f"{phone}\n")


@app.job(name="push")
async def push(ctx: Context, text: str, audience: str = "all") -> None:
    ctx.spawn(send.call(phone, text) for phone in range(5))


class Sheets:
    def __init__(self, served, page):
        self.served, self.page = served, page

    def load(self, *rows):
        """Import rows as a colleague, and return the names of the changed schedules."""

        async def load(store):
            plan = await store.plan_import(self._to_file(rows), **LAYOUT, columns=COLUMNS, by="bob")
            await store.apply_plan(plan, by="bob")
            return [change.name for change in plan.changes]

        return do(self.served, load)

    def preview(self, *rows, headings=HEADINGS):
        self.page.open(f"{self.served.address}/schedules?view=import")
        choose_file(self.page, self._to_file(rows, headings))

    def apply(self, counts):
        self.page.wait_for(".changes h2", counts)
        self.page.click("button", "Apply to")
        self.page.wait_for(".changes h2", "Done")

    def texts(self):
        listed = do(self.served, lambda store: store.list())
        return sorted(row.schedule.job.args["text"] for row in listed)

    @staticmethod
    def _to_file(rows, headings=HEADINGS):
        return "\n".join((headings, *rows)).encode()


@pytest.fixture
def sheets(endpoints, tmp_path, page):
    with serving(endpoints, tmp_path, options=["-A", APP]) as served:
        yield Sheets(served, page)


def test_a_paused_half_sent_row_with_a_new_date_and_text_goes_to_the_rest(
    sheets, page, tmp_path, monkeypatch, axe  # noqa: F811
):  # fmt: skip
    served = sheets.served
    monkeypatch.setenv("SENT_FILE", str(sent := tmp_path / "sent"))
    sent.touch()
    with running_worker(served.endpoints, served.space, APP, "default"):
        now = datetime.now(UTC)
        (name,) = sheets.load(f"{now + timedelta(seconds=4):%F;%T};Green tea for 3.90;all")
        until(lambda: len(sent.read_text().split()) == 2)
        page.open(f"{served.address}/schedules/{name}")
        page.confirm(".head button", "Pause")
        page.wait_for(".summary .badge", "stopped")

        day = f"{now + timedelta(days=2):%F}"
        sheets.preview(f"{day};12:00;Green tea for 3.90;all")
        page.choose("[name=source]", "0")  # a new version
        page.click("#conflicts button", "Use file")  # a colleague has created it
        page.wait_for(".changes h2", "0 to create, 1 to change")

        sheets.preview(f"{day};12:00;Green tea for 2.90;all")
        page.choose("[name=source]", "0")
        page.wait_for("#pairs", "1 row may be an existing push")
        assert not page.shows("button", "Apply")
        assert faults(page, axe) == []
        page.choose("#pairs select", name)
        page.click("#conflicts button", "Use file")
        page.wait_for(".changes", "only to the rest, and not to the 2 recipients")
        page.wait_for(".changes", "It stays paused")
        assert not page.shows("main", name)
        assert faults(page, axe) == []
        page.click("[name=everybody]")
        page.wait_for(".changes", "a second time")
        page.click("[name=everybody]")
        page.wait_for(".changes", "only to the rest")
        page.click("[name=resume]")
        page.wait_for(".sending", "1 will start sending")
        sheets.apply("0 to create, 1 to change")

        async def send_now(store):
            (line,) = (await store.day(day)).due_times
            await store.act_on_occurrences("send", [line.occurrence])

        do(served, send_now)
        until(lambda: do(served, lambda store: store.runs(name))[-1].state == "done")
        until(lambda: sorted(sent.read_text().split()) == [*"01234"])


def test_corrections_in_a_sheet_without_names_plan_no_second_push(sheets, page):
    shared = ("2098-03-04;09:00;Tea;all", "2098-03-04;09:00;Cake;all")
    sheets.preview(*shared, "2098-03-04;12:00;Soup 3.90;all")
    page.choose("#layout [name=job]", "push")
    sheets.apply("3 to create")
    sheets.preview(*shared, "2098-03-04;12:00;Soup 2.90;all")
    sheets.apply("0 to create, 1 to change")

    sheets.preview(*shared, "2098-03-04;13:00;Soup 3.90;all")  # an older copy
    page.wait_for("#conflicts", "the file has a different text")
    sheets.apply("0 to create, 1 to change")

    (tea,) = do(sheets.served, lambda store: store.names("tea"))
    do(sheets.served, lambda store: store.skip(tea))
    sheets.preview("2098-03-04;10:00;Tea;all", shared[1], "2098-03-04;13:00;Soup 2.90;all")
    page.wait_for(".changes", "stays skipped")
    sheets.apply("0 to create, 1 to change")
    assert sheets.texts() == ["Cake", "Soup 2.90", "Tea"]
    assert not do(sheets.served, lambda store: store.next(tea, 1))


def test_new_rows_need_no_answers_and_a_column_of_names_decides(sheets, page):
    sheets.load("2098-03-04;09:00;Menu of week 10;all", "2098-03-05;09:00;Cake of week 10;all")
    sheets.preview("2098-03-11;09:00;Menu of week 11;all", "2098-03-12;09:00;Cake of week 11;all")
    sheets.apply("2 to create")
    named = {"headings": f"{HEADINGS};Name"}
    sheets.preview("2098-04-01;09:00;Jam 3.90;all;jam", **named)
    sheets.apply("1 to create")
    sheets.preview("2098-04-01;10:00;Jam 2.90;all;jam", **named)
    sheets.apply("0 to create, 1 to change")
    assert do(sheets.served, lambda store: store.names("jam")) == ("jam",)
