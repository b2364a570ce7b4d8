"""The report of a dead job says immediately which order keys it blocks."""

import pytest

from coord.workers import App, Kit, NoRetry, Order, ProblemStore


@pytest.mark.parametrize("on_dead", ["block", "skip"])
def test_a_dead_job_is_reported_with_the_jobs_that_it_blocks(on_dead):
    app = App()

    @app.job(name="book", order=Order("account.{account}", on_dead))
    def book(account: str, is_bad: bool = False) -> None:
        if is_bad:
            raise NoRetry("no such account")

    def read_report():
        problems = app.wait(ProblemStore(app.wait(app.store())).list())
        return next(problem for problem in problems if problem.problem == "dead")

    with Kit(app, check_failures=False) as kit:
        ann, bob, _ = (book.enqueue(account, is_bad=True) for account in ("ann", "bob", "eve"))
        kit.run()
        assert read_report().summary == "3 jobs are dead (book)"
        for account in ("ann", "ann", "bob", "joe"):
            book.enqueue(account)
        kit.run()
        report = read_report()
        if on_dead == "skip":
            assert report.summary == "3 jobs are dead (book)"
            return
        assert "(book), and 3 jobs are blocked by an order key" in report.summary
        assert [line for line in report.detail.splitlines() if "order key" in line] == [
            f"order key account.ann is blocked by {ann.id}",
            f"order key account.bob is blocked by {bob.id}",
        ]
