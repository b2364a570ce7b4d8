"""No retry or rerun does the work of a child twice."""

import pytest

from coord import Refused
from coord.workers import App, Flow, JobFailed, Kit, NoRetry, State, Unique
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.operations import old_children


class Shop:
    def __init__(self):
        self.app = app = App()
        self.ledger = []
        self.broken = {"shipped", "mailed"}

        def book(line: str) -> None:
            if line in self.broken:
                raise NoRetry(line)
            self.ledger.append(line)

        @app.job(unique=Unique(policy="keep"), delay=1)
        def ship(flow: Flow) -> None:
            flow.undo(book, "unpacked")
            flow.step(book, "shipped")

        @app.job(delay=1)
        def mail() -> None:
            book("mailed")

        @app.job
        def fulfil(flow: Flow) -> None:
            flow.undo(book, "refunded")
            try:
                ship.enqueue().result()
            except JobFailed:
                mail.enqueue()
                raise

        @app.job
        def report(flow: Flow) -> None:
            ship.enqueue().result()

        self.ship, self.mail, self.fulfil, self.report = ship, mail, fulfil, report
        self.kit = Kit(app, check_flows=False, check_failures=False)

    def retry(self, function):
        self.broken.clear()
        (job,) = (job for job in self.kit.jobs(state=State.DEAD) if job.name == function.name)
        self.app.jobs.replay(job.id)
        self.kit.advance(minutes=1)


def test_the_child_that_undid_its_parent_is_not_retried_but_the_mail_about_it_is():
    shop = Shop()
    with shop.kit as kit:
        parent = shop.fulfil.enqueue()
        kit.advance(minutes=1)
        with pytest.raises(NotReplayable, match=f"`coord job retry {parent.id}`"):
            shop.retry(shop.ship)
        shop.retry(shop.mail)
        shop.retry(shop.fulfil)
    assert shop.ledger == ["unpacked", "refunded", "mailed", "shipped"]


def test_it_is_retried_for_another_function_that_awaits_it():
    shop = Shop()
    with shop.kit as kit:
        shop.fulfil.enqueue()
        kit.run()
        report = shop.report.enqueue()
        kit.advance(minutes=1)
        shop.retry(shop.ship)
        shop.retry(shop.report)
        assert report.status().state is State.DONE


def test_it_is_retried_to_complete_its_undos():
    shop = Shop()
    shop.broken.add("unpacked")
    with shop.kit as kit:
        parent = shop.fulfil.enqueue()
        kit.advance(minutes=1)
        parent.cancel()
        kit.run()
        shop.retry(shop.ship)
    assert sorted(shop.ledger) == ["refunded", "unpacked"]


def test_a_rerun_is_refused_if_it_cannot_cancel_all_old_children(monkeypatch):
    monkeypatch.setattr(old_children, "STOPPED_MAX", 2)
    app = App()

    @app.job(delay="1h")
    def resize(number: int) -> None: ...

    @app.job
    def album(flow: Flow) -> None:
        flow.step(int)
        flow.fan_out([resize.call(number) for number in range(3)], concurrency=3)

    with Kit(app) as kit:
        parent = album.enqueue()
        kit.run()
        with pytest.raises(Refused, match=f"has 3 waiting child jobs.*job cancel {parent.id}"):
            app.flows.redo(parent.id, "int")
        assert len(kit.jobs(state=State.LATER)) == 4
