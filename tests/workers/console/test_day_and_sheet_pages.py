"""The list of a day, the search of the list, imports and edits of many, in a browser."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from coord.workers import Cron, Job, Recurring, Schedule, ScheduleStore
from coord.workers.jobs.job import Attempt
from tests.waiting import until
from tests.workers.console.served import IN_BROWSER, serving
from tests.workers.console.test_accessible import axe, faults  # noqa: F401
from tests.workers.schedules.sheets.test_layouts import WORKBOOK

pytestmark = IN_BROWSER
EXAMPLE = Path(__file__).parents[3] / "examples" / "push_service" / "pushes.csv"
CHOOSE_FILE = """
const [field, chosen] = [document.querySelector('[name=file]'), new DataTransfer()];
chosen.items.add(new File([Uint8Array.from(arguments[0])], arguments[1]));
field.files = chosen.files;
field.dispatchEvent(new Event('change', {bubbles: true}));
"""


def do(served, work):
    return served.do(lambda jobs: work(ScheduleStore(jobs.client, jobs.places)))


def choose_file(page, data, name="pushes.csv"):
    page.wait_for("[name=file]")
    page.run(CHOOSE_FILE, list(data), name)


def test_a_spreadsheet_is_fixed_imported_edited_exported_and_undone(served, page):
    page.open(f"{served.address}/schedules?view=import")
    choose_file(page, EXAMPLE.read_bytes().replace(b"11:30", b"noon"))
    page.wait_for(".changes tr", "'noon' is not a time of day")
    assert not page.shows("button", "Apply")
    choose_file(page, EXAMPLE.read_bytes())
    page.wait_for(".changes h2", "6 to create")
    assert do(served, lambda it: it.names()) == ()
    page.click("button", "Apply to 6 schedules")
    page.wait_for(".changes h2", "Done: 6 created")

    page.click(".tabs a", "List")
    page.wait_for("caption", "6 schedules")
    page.choose("[name=sort]", "title")
    page.wait_for("caption", "by title")
    page.type("[name=search]", "croissant")
    page.click("button", "Search")
    page.click("button", "Select all 1")
    page.wait_for("[role=status]", "1 selected")
    page.run(
        "URL.createObjectURL = (blob) => (blob.text().then((text) => (window.saved = text)), '#')"
    )
    page.click("button", "Export 1")
    page.until("window.saved?.includes('croissant') && !window.saved.includes('lunch')")
    page.click("button", "Edit…")
    page.type("[name=old]", "3.90")
    page.type("[name=new]", "2.90")
    page.click("[data-key=replace] button")
    page.wait_for(".changes .after", "croissant for 2.90")
    page.click("button", "Apply to 1 schedule")
    page.wait_for(".changes h2", "1 changed")
    assert do(served, lambda it: it.names("2.90")) == ("breakfast",)
    page.click(".changes button", "Undo")
    page.click("dialog button.strong")
    page.wait_for("td", "Undid a change of")
    assert do(served, lambda it: it.names("3.90")) == ("breakfast",)
    assert page.complaints() == []


def test_a_large_import_shows_its_progress(served, page):
    rows = "".join(f"p{number},push,2098-01-01,9:00,Hi\n" for number in range(2_000))
    page.open(f"{served.address}/schedules?view=import")
    page.wait_for("[name=file]")
    page.run(
        "window.seen = new Set(); new MutationObserver(() => window.seen.add("
        "document.querySelector('.changes [role=status]')?.textContent))"
        ".observe(document.body, {subtree: true, childList: true, characterData: true})"
    )
    choose_file(page, f"name,job,date,time,args.text\n{rows}".encode())
    page.click("button", "Apply to 2,000 schedules")
    page.wait_for(".changes h2", "Done: 2,000 created")
    assert [each for each in page.run("return [...window.seen]") if each and "of 2,000" in each]


def test_a_day_shows_texts_in_any_zone_and_skips_one(served, page):
    for name, line in (("chai", "0 9 * * *"), ("often", "* * * * *")):
        job = Job("push", {"text": f"<b>{name}</b> for two", "audience": "members"})
        schedule = Schedule(name, job, Cron(line, "Asia/Kolkata"), title=name.title())
        do(served, lambda it, schedule=schedule: it.set(schedule))
    page.open(f"{served.address}/schedules?view=month")  # a bookmark of the former calendar
    page.wait_for(".tabs [aria-current]", "Calendar")
    page.open(f"{served.address}/schedules?view=day&day=2098-03-01&zone=Asia/Kolkata")
    page.wait_for("td time", "09:00")
    page.wait_for("td.message", "<b>chai</b> for two")
    page.choose("[name=zone]", "Europe/Berlin")
    page.wait_for("td time", "04:30")
    page.click("td button", "Skip")
    page.click("dialog button.strong")
    page.wait_for("td .badge", "skipped")
    page.click("[aria-label='Next week']")
    page.wait_for("td .badge", "planned")
    page.choose("[name=outcome]", "failed expired missed")
    page.wait_for(".empty", "No matching runs")
    page.choose("[name=outcome]", "")
    page.wait_for("td .badge", "planned")
    page.click("[role=note] a", "often")
    page.wait_for("caption", "50 of 1,440 runs")
    page.click("a", "Next page")
    page.wait_for("td time", "00:50")
    assert page.complaints() == []


def test_a_conflict_with_a_workbook_is_resolved_on_the_page(served, page):
    from tests.workers.schedules.sheets.test_workbooks import xlsx  # it skips without openpyxl

    def workbook(text):
        return xlsx(["name", "job", "cron", "args.text"], ["bins", "push", "@yearly", text])

    page.open(f"{served.address}/schedules?view=import")
    choose_file(page, workbook("first"))
    page.click("button", "Apply to 1 schedule")
    page.wait_for(".changes h2", "Done: 1 created")
    do(served, lambda store: store.edit("bins", args={"text": "corrected"}, by="bob"))
    choose_file(page, workbook("second"))
    page.wait_for("#conflicts tr", "bob has edited it")
    page.click("#conflicts button", "Use file")
    page.wait_for("#conflicts [aria-pressed=true]", "Use file")
    page.click("button", "Apply to 1 schedule")
    page.wait_for(".changes h2", "1 changed")
    assert do(served, lambda store: store.names("second")) == ("bins",)
    assert page.complaints() == []


def test_the_form_makes_a_monthly_rule_and_its_failed_job_links_back(served, page):
    job = Job("push", {"text": "Bins out"})
    do(served, lambda store: store.set(Schedule("bins", job, Cron("@yearly", "Europe/London"))))
    failures = tuple(Attempt(number, "provider answered 503", "w", 1, 2) for number in (1, 2, 3))
    failed = replace(job, tags=("schedule:bins",), history=failures)
    page.open(f"{served.address}/jobs/{served.do(lambda jobs: jobs.enqueue('push', failed))}")
    page.wait_for(".attempts h3", "Attempts 1\N{EN DASH}3")
    assert page.run("return document.querySelector('main h2').textContent") == "Last error"
    page.click("dd a", "bins")
    page.choose("[name=type]", "recurring")
    page.type("[name=interval]", "1")
    page.choose("[name=step]", "months")
    page.choose("[name=start]", "2098-01-31T18:00")
    page.click("form button", "Save")
    page.wait_for("dialog", "Every month on day 31")
    page.click("dialog button", "Save")
    rule = Recurring(1, "months", "2098-01-31T18:00", "Europe/London")
    until(lambda: do(served, lambda store: store.find("bins")).schedule.rule == rule)


def test_an_import_offers_a_template_and_asks_only_what_the_file_leaves_open(served, page):
    do(served, import_first_version)
    page.open(f"{served.address}/schedules?view=import")
    page.wait_for("[name=file]")
    page.run(
        "URL.createObjectURL = (blob) => (blob.text().then((text) => (window.saved = text)), '#')"
    )
    page.click("button", "Download a template")
    page.until("window.saved?.includes('Time zone,Text')")
    assert not page.shows("[name=dates], [name=encoding], [name=sheet]")
    choose_file(page, b"name,date\na,4/5/2098")
    page.choose("[name=dates]", "dmy")
    page.wait_for(".sheet-question", "only some rows or messages in common")
    assert not page.shows("button", "Apply")
    page.choose("[name=source]", "0")  # a new version
    page.wait_for("#absent", "2 rows were deleted from old.csv")
    assert not page.shows("#conflicts")
    page.choose("[name=source]", "1")  # a new sheet
    page.wait_for("#conflicts", "the sheet old.csv")
    assert page.shows(".notice", "do not change: b, c")
    assert not page.shows("button", "Remove")
    page.open(f"{served.address}/schedules/b")
    page.click("aside button", "Skip")
    page.click("dialog button", "Skip")
    page.wait_for("button", "Undo skips")
    assert not page.shows(".run-grid")


@pytest.fixture
def with_app(endpoints, tmp_path):
    options = ["-A", "tests.workers.schedules.sheets.test_layouts:app"]
    with serving(endpoints, tmp_path, options=options) as served:
        yield served


def test_a_workbook_with_its_own_headings_is_matched_on_the_page(with_app, page, axe):  # noqa: F811
    served = with_app
    page.open(f"{served.address}/schedules?view=import")
    choose_file(page, WORKBOOK.read_bytes(), "plan.xlsx")
    page.choose("#layout [name=job]", "push")
    page.until("[...document.querySelectorAll('option')].some((it) => it.value === 'args.text')")
    page.wait_for(".changes:not([data-key=progress])")
    page.choose("[aria-label='Read Kampagne as']", "title")  # the other headings are usual ones
    page.wait_for(".sending", "Mittagstisch")
    page.wait_for("button", "Apply to 3 schedules")
    assert faults(page, axe) == []
    page.run("document.querySelector('#apply').remove()")  # only the next preview brings it back
    choose_file(page, WORKBOOK.read_bytes(), "plan.xlsx")  # as after a correction
    page.click("button", "Apply to 3 schedules")
    page.wait_for(".changes h2", "Done: 3 created")
    assert faults(page, axe) == []
    choose_file(page, WORKBOOK.read_bytes(), "plan (1).xlsx")
    page.wait_for(".changes h2", "Nothing would change")


def test_a_changed_plan_is_shown_again_and_a_chosen_encoding_is_not_kept(served, page):
    sheet = "name,job,date,time,args.text\na,push,2098-01-01,9:00,Größe"
    page.open(f"{served.address}/schedules?view=import")
    choose_file(page, sheet.encode("cp1252"))
    page.wait_for("[role=alert]", "choose its encoding")
    page.choose("[name=encoding]", "windows-1252")
    page.wait_for(".changes", "Read as windows-1252")
    choose_file(page, sheet.encode())
    page.wait_for(".changes", "Read as utf-8")
    do(served, lambda store: store.set(Schedule("a", Job("push", {}), Cron("@yearly"))))
    page.click("button", "Apply to 1 schedule")
    page.wait_for("[role=alert]", "nothing was done")
    page.wait_for("#conflicts", "has created it")


async def import_first_version(store):
    rows = "".join(f"{name},push,2098-01-01,9:00\n" for name in "abc")
    plan = await store.plan_import(f"name,job,date,time\n{rows}".encode(), source="old.csv")
    await store.apply_plan(plan)


def test_no_page_names_a_push_by_a_derived_name(served, page):
    derived, chosen = "push-09-00-aff3fa47", "sale-20980301"

    async def fill(store):
        for name, text in ((derived, "Soup"), (chosen, "Tea")):
            await store.set(Schedule(name, Job("push", {"text": text}), Cron("0 9 1 3 *")))

    do(served, fill)
    for path in ("/schedules?view=list", "/schedules?view=day&day=2098-03-01"):
        page.open(served.address + path)
        page.wait_for("td a", "Soup")
        page.wait_for("td a", chosen)
        assert not page.shows("main", derived)
    page.open(f"{served.address}/schedules/{derived}")
    page.wait_for("h1", "Soup")
    page.click("button", "Pause until…")
    page.wait_for("dialog", "Pause “Soup” until when?")
    page.click("dialog button", "Go back")
    page.click("button", "Run now")
    page.wait_for("dialog", "Run “Soup” now?")
    assert not page.shows("dialog", derived)
    assert page.complaints() == []
