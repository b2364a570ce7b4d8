"""Every Python example in a docstring runs.

An example is an indented block that begins like a Python statement. One that is complete by itself
needs no test of its own. One that cannot run begins with the comment `# not run: REASON`.
The examples in the help of commands are checked by `test_command_examples`.
"""

import ast
import contextlib
import inspect
import os
import re
import signal
import sys
import textwrap
from collections.abc import Iterator
from types import CodeType

import pytest

import coord
import coord.celery
from coord.client import ops
from coord.testing import LocalCluster
from coord.testing.local import in_loop
from coord.testing.local_cluster import started_cluster
from coord.workers import App, AsyncFlow, Flow, Kit, State
from tests.docs.pages import ROOT
from tests.docs.snippets import Snippets
from tests.docs.stubs import job

EXCUSE = "# not run: "
_DOCSTRING = re.compile(r'^ *"""(.*?)"""$', re.MULTILINE | re.DOTALL)
_INDENTED_BLOCK = re.compile(r"(?:\n\n|^Examples?:\n)((?:    .*\n|\n)+)", re.MULTILINE)
_STATEMENT = re.compile(r"(async|await|class|def|for|from|import|with) |[@#]|[\w.]+(\(| = )")


def find_examples(source: str) -> Iterator[str]:
    for docstring in _DOCSTRING.findall(source):
        if "\n" in docstring:
            blocks = _INDENTED_BLOCK.findall(inspect.cleandoc(docstring) + "\n")
            yield from filter(_STATEMENT.match, map(textwrap.dedent, blocks))


EXAMPLES = {
    path.relative_to(ROOT).as_posix(): found
    for package in ("coord", "recipes", "transport", "workers")
    for path in (ROOT / package).rglob("*.py")
    if not path.is_relative_to(ROOT / "coord/cli")
    if (found := list(find_examples(path.read_text())))
}
UNCLAIMED = set(EXAMPLES)


def runs(*paths: str) -> pytest.MarkDecorator:
    """Give a test the examples of each of these files; the last test gets the others."""
    UNCLAIMED.difference_update(paths)
    return pytest.mark.parametrize("example", paths, indirect=True)


@pytest.fixture
def example(request, tmp_path, monkeypatch, isolated) -> Iterator[Snippets]:
    runnable = [code for code in EXAMPLES[request.param] if not code.startswith(EXCUSE)]
    page = tmp_path / "example.md"
    page.write_text("".join(f"```python\n{code}```\n" for code in runnable))
    with contextlib.closing(Snippets(page, tmp_path)) as snippets:
        monkeypatch.setitem(sys.modules, "page", snippets.module)
        yield snippets


def compiled(example: Snippets) -> CodeType:
    """Compile an example for the body of a durable function, which every replay runs again."""
    return compile(
        ast.Module(example.pending, []), "example", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
    )


def test_examples_are_told_from_prose_and_tables():
    source = '''def f():
    """Do it.

        with broken(:

    Args:
        name: a(b)

    Keys:

        queue/Q/ready    a job

    Example:
        f(1)
    """
'''
    assert [code.strip() for code in find_examples(source)] == ["with broken(:", "f(1)"]


def test_few_examples_are_excused():
    excused = [code for found in EXAMPLES.values() for code in found if code.startswith(EXCUSE)]
    assert len(excused) <= 2


@runs("workers/app/app.py")
def test_the_job_of_the_app_returns_its_result(example):
    example.given(App=App)
    assert example.run().handle.result() == "sent to ann@example.org"


@runs("workers/functions/function.py")
def test_the_options_of_a_call_apply(example, shop):
    example.given(app=shop.app, send=shop.send)
    example.run()
    assert example.kit.counts()[State.LATER] == 1


@runs("workers/flows/flow.py")
def test_a_step_runs_with_options(example):
    app, charged = App(), []

    def charge(order: int) -> None:
        charged.append(order)

    @app.job(name="buy")
    def buy(flow: Flow, order: int) -> None:
        exec(compiled(example), {"flow": flow, "charge": charge, "order": order})

    with Kit(app):
        buy.enqueue(17).result()
    assert charged == [17]


@runs("workers/flows/async_flow.py")
def test_an_async_step_runs_with_options(example):
    app, charged = App(), []

    async def charge(order: int) -> None:
        charged.append(order)

    @app.job(name="buy")
    async def buy(flow: AsyncFlow, order: int) -> None:
        await eval(compiled(example), {"flow": flow, "charge": charge, "order": order})

    with Kit(app):
        buy.enqueue(17).result()
    assert charged == [17]


@runs("workers/testing/kit.py")
def test_the_test_with_a_kit_passes(example):
    app = App()
    example.given(Kit=Kit, State=State, app=app, send=job(app, "send", lambda to: "sent"))
    shown = example.run()
    example.close()
    shown.test_a_letter_is_sent()


@runs("coord/testing/local.py")
def test_the_test_with_a_local_cluster_passes(example):
    example.given(LocalCluster=LocalCluster, in_loop=in_loop)
    example.run().test_a_key_goes_with_its_lease()


@pytest.mark.integration
@runs("coord/testing/local_cluster.py")
def test_a_started_cluster_loses_its_leader(example, tmp_path):
    example.given(coord=coord, os=os, signal=signal)
    example.given(started_cluster=started_cluster, tmp_path=tmp_path)
    example.run()


@pytest.mark.integration
@runs("coord/__init__.py")
def test_the_client_writes_a_key(example, own_cluster):
    example.run()
    with coord.connect() as client:
        assert client.get("greeting").kvs[0].value == b"hello"


@pytest.mark.integration
@runs("coord/client/ops.py")
def test_the_transaction_takes_the_lock(example, own_cluster):
    with coord.connect() as client, client.session() as session:
        example.given(client=client, ops=ops, lease=session.lease)
        example.run()
        assert client.get("lock").kvs[0].lease == session.lease


@runs("coord/celery/batch.py")
def test_celery_tasks_are_sent_in_a_block(example):
    celery = pytest.importorskip("celery")
    with celery.Celery(broker="memory://", set_as_current=False) as app:

        @app.task(shared=False)
        def resize(path: str) -> None: ...

        example.given(together=coord.celery.together, resize=resize, paths=["a.png", "b.png"])
        assert len(example.run().results) == 2


@runs(*sorted(UNCLAIMED))
def test_other_examples_run_without_an_error(example):
    example.run()
    example.run_tests()
