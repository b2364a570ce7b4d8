"""Deploys releases of one durable function, each as real source with lines of its own."""

import importlib.util
import itertools
import sys
import textwrap
from pathlib import Path
from typing import Any

from coord.workers import App, Kit, State
from coord.workers.flows.records import SUSPENDED

MODULE = "released_shop"
PRELUDE = """\
import asyncio, functools
from coord.workers import AsyncFlow, Cancelled, Done, Flow, NoRetry, StepFailed
def did(what): effects.append(what); return what
def count(): return did(len(effects))
def refuse(): raise NoRetry("sold out")
"""


class Releases:
    """One job, whose function is replaced while it waits."""

    def __init__(self, app: App, kit: Kit, folder: Path) -> None:
        self.app, self.kit = app, kit
        self.effects: list[Any] = []
        self.handle: Any = None
        self.options: dict[str, Any] = {}
        # Lines are known by the name of their file, which real releases keep.
        self._paths = (folder / str(number) / "shop.py" for number in itertools.count(1))

    def deploy(self, body: str, before: str = "", **options: Any) -> None:
        """Start the job with this body, or replay it; `before` is other code of the module."""
        is_async = "await " in body or "async " in body
        head = "async def order(flow: AsyncFlow):" if is_async else "def order(flow: Flow):"
        lines = textwrap.indent(textwrap.dedent(body).strip(), "    ")
        path = next(self._paths)
        path.parent.mkdir()
        path.write_text(f"{PRELUDE}{textwrap.dedent(before)}\n{head}\n{lines}\n")
        spec: Any = importlib.util.spec_from_file_location(MODULE, path)
        module = sys.modules[MODULE] = importlib.util.module_from_spec(spec)
        vars(module).update(effects=self.effects, app=self.app)
        self.app._jobs.clear()
        self.app._runnables.clear()
        spec.loader.exec_module(module)
        job = self.app.job(name="order", **self.options | options)(module.order)
        if self.handle is None:
            self.handle = job.enqueue()
        elif self.state is State.LATER:
            self.app.jobs.wake(self.handle.id)
        self.kit.run()

    def go(self) -> None:
        self.handle.signal("go")
        self.kit.run()

    def resolve(self, choice: Any) -> None:
        self.app.flows.resolve(self.handle.id, choice)
        self.kit.run()

    @property
    def state(self) -> Any:
        return self.handle.status().state

    @property
    def records(self) -> Any:
        return self.app.flows.view(self.handle.id).records

    @property
    def suspension(self) -> str:
        """Why the job waits for a fix; "" if it does not."""
        record = self.records.get(SUSPENDED)
        assert record is None or self.state is State.LATER
        return record.note if record else ""
