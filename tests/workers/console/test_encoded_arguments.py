"""The form of a schedule whose arguments it cannot show."""

from coord.workers import Cron, Job, Schedule, ScheduleStore
from tests.dates import far_cron
from tests.workers.console.api.service import APP, app
from tests.workers.console.served import IN_BROWSER, serving

pytestmark = IN_BROWSER


def test_an_empty_field_keeps_the_value_and_a_typed_one_replaces_it(endpoints, tmp_path, page):
    args = {"text": "Sale", "audience": "staff", "api_key": "old", "dry_run": True}
    assert app.codecs is not None
    job = Job("announce", app.codecs.encode_args("announce", args))
    with serving(endpoints, tmp_path, options=["--app", APP]) as served:
        schedule = Schedule("s", job, Cron(far_cron()))
        served.do(lambda jobs: ScheduleStore(jobs.client, jobs.places).set(schedule))
        page.open(f"{served.address}/schedules/s")
        page.type("[name='args.text']", "x")
        page.press("Backspace")
        for choice in ("false", ""):
            page.choose("[name='args.dry_run']", choice)
        page.type("[name='args.audience']", "everybody")
        page.tab_to("[name='args.api_key']")
        page.press("s3same")
        page.click("form button", "Save")
        page.wait_for("dialog td.after", "everybody")
        assert not page.shows("dialog", "s3same")
        page.click("dialog button", "Save")
        page.wait_for(".history", "Api key: (hidden) → (hidden)")
        assert not page.shows(".history", "dry_run")
        saved = served.do(lambda jobs: ScheduleStore(jobs.client, jobs.places).find("s"))
        stored = app.codecs.decode_args("announce", saved.schedule.job.args)
        assert stored == args | {"audience": "everybody", "api_key": "s3same"}
        page.click("button", "Run now")
        page.wait_for("dialog td.after", "(encoded)")
        page.click("dialog button", "Run now")
        page.wait_for("pre", '"text": "(encoded)"')
