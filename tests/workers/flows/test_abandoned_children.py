"""The dead children of a cancelled function do not run after its undos."""

import json
import re
from contextlib import suppress
from pathlib import Path

import pytest

from coord import Refused
from coord.workers import App, Cancelled, Done, Flow, Kit, State, Unique
from coord.workers.doctor.run_health import are_repaired
from coord.workers.formatting.flow_text import waits
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.job import enqueued_revision

GOLDEN = Path(__file__).parents[2] / "golden" / "durable-level-9.json"


def edition(flow: Flow, number: int, name: str) -> int | Done[None]:
    """The first round enqueues a page, which dies before the round ends. The second one waits."""
    if number == 0:
        flow.app.job_type("page").enqueue(f"{name} page")
    flow.sleep(seconds=25)
    return 1 if number == 0 else Done(flow.wait("printed"))


class Service:
    """Reads the pages of documents. A bug makes every plain job fail until `retry_all`."""

    def __init__(self):
        self.app = app = App()
        self.stored = set()
        self.has_bug = True

        def store(what: str) -> None:
            if self.has_bug:
                raise TypeError(what)
            self.stored.add(what)

        def drop(name: str) -> None:
            self.stored = {what for what in self.stored if not what.startswith(name)}

        page = app.job(name="page")(store)
        mail = app.job(name="mail")(store)
        index = app.job(name="index", unique=Unique(policy="debounce"))(store)

        @app.job(max_attempts=1, no_retry_for=[Exception])
        def chapter(flow: Flow, name: str) -> None:
            page.enqueue(f"{name} page").result()

        @app.job
        def document(flow: Flow, name: str, how: str = "page") -> None:
            flow.undo(drop, name)
            try:
                if call := {"chapter": chapter.call(name), "index": index.call("index")}.get(how):
                    app.enqueue_many([call])
                elif how.startswith("round"):
                    flow.repeat(edition, 0, name)
                else:
                    flow.fan_out([page.call(f"{name} page")], concurrency=1)
                if not flow.wait("review", bool):
                    flow.wait("never", timeout=0)
            except Cancelled:
                if how.endswith("mail"):
                    flow.fan_out([mail.call("sorry")], concurrency=1)
                raise

        self.document = document
        self.kit = Kit(app, check_flows=False, check_failures=False)

    def start(self, name, how="page"):
        handle = self.document.enqueue(name, how)
        self.kit.advance(minutes=1)
        return handle

    def cancel(self, how="page"):
        handle = self.start("a", how)
        handle.cancel()
        self.kit.advance(minutes=1)
        assert handle.status().state is State.CANCELLED
        return handle

    def dead(self):
        return self.kit.jobs(state=State.DEAD)

    def retry_all(self):
        self.has_bug = False
        for job in self.dead():
            with suppress(NotReplayable):
                self.app.jobs.replay(job.id)
        self.kit.advance(minutes=1)

    def is_doctor_quiet(self):
        store = self.app.wait(self.app.store())
        return self.app.wait(are_repaired(store.job_space, self.dead()))


@pytest.fixture
def service():
    service = Service()
    with service.kit:
        yield service


@pytest.mark.parametrize("days", [0, 3], ids=["immediately", "after its record has expired"])
@pytest.mark.parametrize("how", ["page", "chapter", "round"])
def test_a_retry_of_all_dead_jobs_skips_those_of_a_cancelled_function(service, how, days):
    service.cancel(how)
    service.kit.advance(days=days)
    assert service.dead()
    assert service.is_doctor_quiet()
    service.start("b")
    assert not service.is_doctor_quiet()
    service.retry_all()
    assert service.stored == {"b page"}


def test_the_refusal_names_the_function_and_force_overrides_it(service):
    parent = service.cancel()
    (page,) = service.dead()
    service.has_bug = False
    with pytest.raises(NotReplayable, match=f"{parent.id} was cancelled or undone"):
        service.app.jobs.replay(page.id)
    service.app.jobs.replay(page.id, force=True)
    service.kit.run()
    assert service.stored == {"a page"}


def test_deleting_an_undone_function_does_not_release_its_children(service):
    parent = service.start("a")
    parent.signal("review", False)
    service.kit.advance(minutes=1)
    service.app.jobs.delete(parent.id)
    assert [job.name for job in service.dead()] == ["page"]
    service.retry_all()
    assert service.stored == set()


def test_the_doctor_is_quiet_about_a_fan_out_that_a_retry_has_replaced(service):
    parent = service.start("a")
    parent.signal("review", False)
    service.kit.advance(minutes=1)
    service.retry_all()
    assert service.stored == {"a page"}
    assert [job.name for job in service.dead()] == ["page"]
    assert service.is_doctor_quiet()


def test_progress_counts_only_the_children_since_a_restart(service):
    parent = service.start("a")
    parent.signal("review", False)
    service.kit.advance(minutes=1)
    assert str(parent.descendants()) == "0 of 1 done, 1 failed"
    service.retry_all()
    assert str(parent.descendants()) == "1 of 1 done"


@pytest.mark.parametrize(
    ("how", "expected"), [("mail", "sorry"), ("round and mail", "sorry"), ("index", "index")]
)
def test_a_cleanup_and_a_shared_job_are_still_reported_and_retried(service, how, expected):
    service.cancel(how)
    assert not service.is_doctor_quiet()
    service.retry_all()
    assert service.stored == {expected}


def test_only_a_function_with_dead_children_leaves_a_note(service):
    def read_notes():
        return service.kit.client.get("coord/group/@restart/", prefix=True).kvs

    service.has_bug = False
    service.cancel()
    service.cancel("round")
    assert not read_notes()
    service.has_bug = True
    parent = service.cancel()
    (page,) = service.dead()
    (note,) = read_notes()
    key, value = json.loads(GOLDEN.read_text())["abandoned_children"]
    assert note.key.decode() == key.format(parent=parent.id)
    assert note.value.decode() == value.format(revision=enqueued_revision(page.id.item.encode()))


def test_a_request_to_continue_dead_children_says_how_to_retry_them(service):
    parent = service.start("a")
    assert parent.descendants().failed == 1
    with pytest.raises(Refused, match="retry the dead ones with `coord errors --retry`"):
        parent.continue_descendants(failed=True)


def test_a_suspended_function_advises_only_the_retry_that_helps():
    app = App()

    @app.job
    def ship() -> None:
        raise TypeError("a bug")

    @app.job
    def order(flow: Flow) -> None:
        flow.undo(print, "refund")
        ship.enqueue().result()

    with Kit(app, check_flows=False, check_failures=False) as kit:
        parent = order.enqueue()
        kit.advance(minutes=1)
        (child,) = kit.jobs(state=State.DEAD)
        advice = "\n".join(waits(app.flows.view(parent.id)))
    assert re.findall(r"coord job retry ([\w:]+)", advice) == [child.id]
