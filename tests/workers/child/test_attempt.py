"""What a running job tells by its context: reports thinned out, cut to size, ended with it."""

import threading

import pytest

from coord.errors import Misuse
from coord.workers.child.job_context import (
    MESSAGE_CHARS_MAX,
    JobContext,
)
from coord.workers.child_protocol import ProgressReport, RunJob, RunRead
from coord.workers.jobs.job import Job

RUN = RunJob(3, "mail:500000000000000120000", 2, b"")


class Collected:
    """Takes reports from any thread."""

    def __init__(self) -> None:
        self.reports: list[ProgressReport] = []
        self._news = threading.Condition()

    def __call__(self, report: object) -> None:
        assert isinstance(report, ProgressReport)
        with self._news:
            self.reports.append(report)
            self._news.notify_all()

    def wait_for(self, done: int) -> None:
        with self._news:
            assert self._news.wait_for(lambda: self.reports[-1].done == done, 10)


def context(sent: Collected) -> JobContext:
    return JobContext(RUN, Job("f", tags=("a",), hard_limit_ms=1000), sent)


def test_the_context_describes_the_running_job() -> None:
    found = context(Collected())
    assert (found.id, found.name, found.queue, found.attempt) == (RUN.id, "f", "mail", 2)
    assert found.tags == ("a",)
    assert found.deadline_unix_ms > 0
    assert not found.cancelled.is_set()


def test_many_reports_at_once_are_few_messages_and_the_last_arrives() -> None:
    sent = Collected()
    found = context(sent)
    for number in range(1, 1001):
        found.progress(number, 1000)
    sent.wait_for(1000)
    assert len(sent.reports) < 100
    assert [report.run for report in sent.reports] == [3] * len(sent.reports)


def test_nothing_is_sent_after_the_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("coord.workers.child.job_context.REPORTS_APART_S", 3_600)
    sent = Collected()
    found = context(sent)
    found.progress(1)
    found.progress(2)
    found.close()
    found.progress(3)
    assert [report.done for report in sent.reports] == [1]


def test_a_report_is_cut_to_size_and_made_of_whole_numbers() -> None:
    sent = Collected()
    found = context(sent)
    found.progress(1.9, 3.0, "x" * 10_000)  # type: ignore[arg-type]
    (report,) = sent.reports
    assert (report.done, report.total, len(report.message)) == (1, 3, MESSAGE_CHARS_MAX)
    with pytest.raises(ValueError, match="NaN"):
        found.progress(float("nan"))  # type: ignore[arg-type]


@pytest.mark.parametrize("numbers", [(-1, 0), (1, -1), (2**63, 0)])
def test_invalid_progress_numbers_raise_misuse(numbers: tuple[int, int]) -> None:
    sent = Collected()
    with pytest.raises(Misuse):
        context(sent).progress(*numbers)
    assert sent.reports == []


def test_text_that_is_invalid_in_utf_8_is_escaped_in_a_message() -> None:
    sent = Collected()
    context(sent).progress(1, 2, "file \udcff")
    assert sent.reports[0].message == "file \\udcff"


def test_a_job_can_check_whether_it_is_cancelled() -> None:
    found = context(Collected())
    assert not found.cancelled
    found.cancelled.set()
    assert found.cancelled


def test_the_worker_is_told_that_a_late_run_was_read():
    sent = []
    JobContext(RunJob(3, RUN.id, 1, b""), Job("f"), sent.append).note_run_read("day")
    assert sent == [RunRead(3, "day")]
