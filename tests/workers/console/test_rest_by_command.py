"""A stopped push gets a new date by commands and HTTP, with a real worker."""

import base64
from datetime import UTC, datetime, timedelta

import pytest
from click.testing import CliRunner

from coord.cli.main import main
from tests.waiting import until
from tests.workers.console.push_app import APP, PHONES
from tests.workers.console.served import Served
from tests.workers.console.shop import running_worker
from tests.workers.console.test_half_sent_pushes import LATER_DAY, REST, Sale

pytestmark = [pytest.mark.integration, pytest.mark.timeout(300)]
AGAIN = "a new run sends to their recipients a second time"


def test_a_new_date_goes_to_the_rest_whatever_was_chosen_in_between(
    endpoints, browser, tmp_path, caplog
):
    def schedule(*args):
        """Run a command, and return its output and the warnings that it has logged."""
        caplog.clear()
        options = ("--space", browser.space, "--endpoints", endpoints)
        result = CliRunner().invoke(main, ["schedule", *args, *options], catch_exceptions=False)
        assert result.exit_code == 0, result.output
        return result.output + caplog.text

    def write_sheet(day):
        sheet.write_text(f"Name,Send date,Send time,Message\nsale,{day},12:00,new\n")

    sheet = tmp_path / "plan.csv"
    sale = Sale(Served("", endpoints, browser.space, {}), None, tmp_path)
    with running_worker(endpoints, browser.space, APP, "push"):
        sale.start()
        schedule("pause", "sale", "--stop-runs")
        until(lambda: sale.runs()[0].state == "stopped")
        sale.reach(PHONES)

        tomorrow = datetime.now(UTC) + timedelta(days=1)
        assert REST in schedule("set", "sale", "--at", f"{tomorrow:%FT%TZ}")
        assert AGAIN in schedule("set", "sale", "--send-again", "--dry-run")
        assert AGAIN in schedule("set", "sale", "--send-again")
        edited = browser.post("/api/v1/schedules/sale/edit", next_period=True)
        assert REST in edited["warnings"][0]

        write_sheet(LATER_DAY)
        file = base64.b64encode(sheet.read_bytes()).decode()
        preview = browser.post("/api/v1/schedule-changes/import/preview", file=file)
        assert [change["sends_to"] for change in preview["changes"]] == ["rest"]
        assert AGAIN in schedule("import", str(sheet), "--everybody", "sale", "--dry-run")
        assert REST in schedule("import", str(sheet), "--resume", "sale", "--yes")
        assert "a new time" in schedule("import", str(sheet), "--everybody", "sale", "--yes")

        schedule("occurrences", "send", str(LATER_DAY), "--name", "sale", "--yes")
        until(lambda: [run.state for run in sale.runs()] == ["done", "done"])
    assert sale.texts() == {"old": 2, "new": 3}
