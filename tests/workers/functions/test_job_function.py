"""What can be declared as a job, and what a second declaration does."""

import asyncio
import functools
import importlib
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from coord.errors import Misuse
from coord.workers.app.app import App


class Mailer:
    def send(self, to: str) -> str:
        return to

    @classmethod
    def make(cls) -> None: ...

    @staticmethod
    def check(to: str) -> str:
        return to


def lines() -> Iterator[int]:
    yield 1


async def pages() -> AsyncIterator[int]:
    yield 1


@pytest.mark.parametrize(
    ("function", "why"),
    [
        (Mailer.send, "workers do not have its 'self'"),
        (Mailer.__dict__["make"], "cannot be called"),
        (Mailer, "a class"),
        (lines, "a generator cannot be a job; return a list"),
        (pages, "a generator cannot be a job; return a list"),
        (min, "declare a function that calls it"),
        (lambda: 1, "give it one"),
        (functools.partial(Mailer.check, "ann"), "give it one"),
    ],
)
def test_an_unusable_job_function_is_rejected_with_advice(
    function: Callable[..., Any], why: str
) -> None:
    app = App()
    with pytest.raises(Misuse, match=why):
        app.job(function)
    assert app.names == ()


def test_static_methods_bound_methods_and_lambdas_can_be_jobs() -> None:
    app = App()
    assert app.job(Mailer.check)("ann") == "ann"
    assert app.job(Mailer().send)("bob") == "bob"
    assert app.job(name="one")(lambda: 1)() == 1


def test_a_function_declared_twice_gives_two_jobs_with_their_own_options() -> None:
    app = App()

    @app.job(queue="fast")
    def work(x: int) -> int:
        return x

    @functools.wraps(work)
    def wrapped(x: int) -> int:
        return -int(work(x))

    slow = app.job(name="slow", queue="slow", max_attempts=1)(work)
    other = app.job(name="other", queue="other")(wrapped)
    found = [(each.name, each.default_options.queue, each(1)) for each in (work, slow, other)]
    assert found == [("work", "fast", 1), ("slow", "slow", 1), ("other", "other", -1)]
    assert app.names == ("other", "slow", "work")
    with pytest.raises(Misuse, match="'work' already"):
        app.job(queue="third")(work)


def test_attributes_of_a_function_are_kept_and_hide_nothing_of_the_job() -> None:
    def work() -> None: ...

    work.owner, work.options, work.name = "ann", {"a": 1}, "mine"  # type: ignore[attr-defined]
    job: Any = App().job(work)
    assert (job.owner, job.name) == ("ann", "work")
    assert job.options(queue="mail").default_options.queue == "mail"


def test_a_cell_that_is_run_again_replaces_its_job_and_a_second_function_does_not() -> None:
    app = App()
    names = {"app": app, "__name__": "__main__"}

    def run(cell: str, text: str) -> None:
        exec(compile(text, cell, "exec"), names)

    run("cell 1", "@app.job\ndef f():\n    return 1\n")
    run("cell 1", "@app.job\ndef f():\n    return 2\n")
    run("cell 2", "\n\n@app.job(queue='mail')\ndef f():\n    return 3\n")
    assert app.job_type("f").default_options.queue == "mail"
    assert app.job_type("f")() == 3
    with pytest.raises(Misuse, match="'f' already"):
        run("cell 3", "@app.job\ndef f(): ...\n@app.job\ndef f(): ...\n")
    with pytest.raises(Misuse, match="'g' already"):
        run("cell 4", "for queue in 'ab':\n    @app.job(queue=queue)\n    def g(): ...\n")


def test_a_module_that_is_loaded_again_replaces_its_jobs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    app = App()
    monkeypatch.setattr(sys, "path", [str(tmp_path), *sys.path])
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    module = tmp_path / "edited_jobs.py"
    monkeypatch.setitem(sys.modules, "app_of_edited_jobs", app)
    module.write_text("import app_of_edited_jobs as app\n@app.job\ndef f(): return 1\n")
    loaded = importlib.import_module(module.stem)
    module.write_text("import app_of_edited_jobs as app\n\n\n@app.job\ndef f(): return 'new'\n")
    try:
        importlib.reload(loaded)
    finally:
        del sys.modules[module.stem]
    assert app.job_type("f")() == "new"


def test_a_decorated_coroutine_uses_the_shared_event_loop() -> None:
    def traced(function: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(function)
        def call(*args: Any) -> Any:
            return function(*args)

        return call

    async def fetch() -> None:
        await asyncio.sleep(0)

    app = App()
    app.job(name="plain")(fetch)
    app.job(name="decorated")(traced(fetch))
    app.job(name="apart", run_in="child")(traced(fetch))
    places = [found.run_in for name in app.names if (found := app._find(name))]
    assert places == ["child", "thread", "loop"]
