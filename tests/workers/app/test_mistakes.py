"""A mistake is refused in the line that has it, and a habit from elsewhere gets our spelling."""

import importlib
import sys
from pathlib import Path

import pytest

from coord.errors import Misuse
from coord.workers import App, JobFailed, Kit
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.job import decode_job, encode_job

app = App(strict=True, bind_queues={"add": ["sums.*"]})


@app.job
def add(a: int, b: int) -> int:
    return a + b


@pytest.mark.parametrize(
    ("line", "kind", "hint"),
    [
        ("App(endpoint='tcp://a:1')", Misuse, "write endpoints"),
        ("App(broker='redis://')", Misuse, "needs no broker"),
        ("App(colour=1)", Misuse, "valid arguments: endpoints, name"),
        ("App('redis://host:6379/0')", Misuse, "needs no broker"),
        ("App('tasks')", Misuse, r"App\(name="),
        ("App().configure(usr='ann')", Misuse, "write user"),
        ("app.task", AttributeError, "@app.job"),
        ("app.periodic_task", AttributeError, "@app.periodic"),
        ("app.nonsense", AttributeError, "has no attribute 'nonsense'"),
        ("app.job(retries=3)", Misuse, "max_attempts"),
        ("app.job('mail')", Misuse, "queue="),
        ("app.enqueue(add)", Misuse, r"add\.enqueue"),
        ("app.enqueue(add, 1, b=2)", Misuse, r"add\.enqueue"),
        ("add.delay(1, 2)", AttributeError, r"function\.enqueue"),
        ("add.options(countdown=5)", Misuse, "write delay"),
        ("add.enqueue(1, 2).get()", AttributeError, r"handle\.result"),
        ("add.options(priority=1).options(queue='mail')", Misuse, "allows only default, sums"),
        ("Catalog(app).call('add', dict(a=1, b=2), dict(queue='mail'))", Misuse, "bind_queues"),
        ("from coord import App", ImportError, "from coord.workers import App"),
    ],
)
def test_a_usage_mistake_gets_an_error_with_the_correct_spelling(line, kind, hint):
    with Kit(app), pytest.raises(kind, match=hint):
        exec(line, {"App": App, "Catalog": Catalog, "app": app, "add": add})


def test_valid_usage_that_resembles_a_mistake_is_accepted():
    App("redis:7412", timeout=3, use_reserve=True)  # type: ignore[call-arg]  # as for connect
    with Kit(app):
        assert add.options(queue="sums.eu").enqueue(1, 2).result() == 3


@pytest.fixture
def declare(tmp_path, monkeypatch):
    """Give a function that writes a module with `cleanup`, and declares that in a new App."""
    monkeypatch.syspath_prepend(tmp_path)

    def declare(module, in_app=None):
        (tmp_path / f"{module}.py").write_text(f"def cleanup() -> str: return {module!r}")
        importlib.invalidate_caches()
        function = importlib.import_module(module).cleanup
        del sys.modules[module]
        return (in_app or App()).job(function)

    return declare


def test_two_functions_of_one_name_are_refused_with_their_modules(declare):
    with pytest.raises(Misuse, match=r"letters\.cleanup; give it or bills\.cleanup another name"):
        declare("bills", declare("letters").app)


@pytest.mark.parametrize("many", [False, True])
def test_a_worker_does_not_run_the_namesake_of_the_called_function(declare, many):
    call, worker = declare("mail_jobs").call(), declare("billing_jobs").app
    with Kit(worker), pytest.raises(JobFailed, match=r"call of mail_jobs\.cleanup, and the worker"):
        (worker.enqueue_many([call])[0] if many else worker.enqueue(call)).result()


def test_a_function_that_has_moved_runs_with_a_warning(declare, tmp_path, caplog):
    call, worker = declare("old_home").call(), declare("new_home").app
    (tmp_path / "old_home.py").write_text("from new_home import cleanup")
    with Kit(worker):
        assert worker.enqueue(call).result() == "new_home"
    assert "a call of old_home.cleanup runs new_home.cleanup" in caplog.text


def test_the_module_of_a_call_is_stored_as_in_the_golden_file(declare):
    golden = (Path(__file__).parents[2] / "golden/called-module-1.json").read_bytes().strip()
    assert (
        encode_job(declare("stored_jobs").options(max_attempts=5).call().new_job(0).job) == golden
    )
    worker = declare("other_jobs").app
    with Kit(worker), pytest.raises(JobFailed, match=r"call of stored_jobs\.cleanup"):
        worker.handle(worker.jobs.enqueue("default", decode_job(golden))).result()
