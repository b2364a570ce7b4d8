"""A new schedule cannot wait for input that may belong to another run."""

import pytest

from coord import Misuse
from coord.workers import App, Drained, Kit, PipelineBuilder, PipelineDone, QueueSize, all_done
from coord.workers.functions.catalog import Catalog
from coord.workers.schedules.edits.input_checks import check_new_functions
from simulation.jobs.earlier_schedules import as_stored_earlier

app = App()


@app.job(queue="plain")
def upload(day: str) -> None: ...


@app.job(queue="parted", partition="{day}", latest_wins=True)
def upload_day(day: str) -> None: ...


@app.job(queue="mixed", partition="{day}", latest_wins=True)
def receive(day: str) -> None: ...


@app.job(queue="mixed")
def convert() -> None: ...


@app.job(partition="{day}", latest_wins=True)
def upload_beside_report(day: str) -> None: ...


@app.job
def report() -> None: ...


def declare(gate, cron="0 1 * * *"):
    night = PipelineBuilder("nightly")
    night.stage(report, gate=gate)()
    app.schedule("nightly", cron, night.build())


@pytest.mark.parametrize(
    ("gate", "spelling"),
    [
        (all_done("plain", 2), 'partition="{day}'),
        (PipelineDone("etl"), "RunDone.*within="),
        (Drained("mixed"), "own queue"),
        (all_done("mixed", 2), "such as convert.*own queue"),
        (Drained("default"), "such as report"),
    ],
)
def test_such_a_gate_is_refused_unless_it_is_stored_already(gate, spelling):
    with Kit(app):
        with pytest.raises(Misuse, match=spelling):
            declare(gate)
        assert not app.schedules.list()
        with as_stored_earlier():
            declare(gate)
        declare(gate, "0 2 * * *")
        assert app.schedules.find("nightly").schedule.rule.line == "0 2 * * *"


@pytest.mark.parametrize(
    "gate",
    [
        all_done("parted", 2),
        all_done("default", 2),
        QueueSize("mixed", 2, "done"),
        Drained("parted"),
        Drained("plain"),
        PipelineDone("etl", within="6h"),
        PipelineDone("etl", well=False),
    ],
)
def test_a_gate_that_knows_its_input_is_accepted(gate):
    with Kit(app):
        declare(gate)
        assert len(app.schedules.list()) == 1


def test_a_release_is_refused_only_if_it_is_the_one_that_mixes_the_queue():
    earlier = App()
    earlier.job(name="convert", queue="mixed")(lambda: None)
    with Kit(app), as_stored_earlier():
        declare(all_done("mixed", 2))
        schedule = app.schedules.find("nightly").schedule
    check_new_functions(schedule, Catalog(app), Catalog(app))
    with pytest.raises(Misuse, match="such as convert"):
        check_new_functions(schedule, Catalog(earlier), Catalog(app))
