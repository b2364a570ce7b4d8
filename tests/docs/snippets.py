"""Runs the Python blocks of a page from top to bottom, as one module."""

import ast
import asyncio
import contextlib
import inspect
import re
from collections.abc import Awaitable, Iterator
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any

from coord.testing.local import settle
from coord.workers import App, Kit
from tests.docs.pages import blocks

_ENDLESS = re.compile(r"while True|\.follow\(bookmark|\.run\(|Event\(\)\.wait")


class Snippets:
    """The statements of a page, whose paths under /mnt and /var lead into `folder`."""

    def __init__(self, path: Path, folder: Path) -> None:
        self._path = path
        self.text = re.sub(r'"/(?:mnt|var)/\w+(?:/search)?', f'"{folder}', path.read_text())
        self.pending = [
            statement
            for block in blocks(self.text)
            if block.language == "python"
            for statement in ast.parse("\n" * block.line + block.text, path).body
        ]
        self.module: Any = ModuleType("page")
        self._kits = contextlib.ExitStack()
        self._app: App | None = None

    def given(self, **names: object) -> None:
        """Define what the page leaves to its reader."""
        vars(self.module).update(names)

    def run(self, before: str = "") -> Any:
        """Run up to the first statement with this text, or all; the page's `app` gets a kit."""
        for source, code in self._statements(before):
            self.enter_kit()
            exec(code, vars(self.module))
            if re.search(r"app\.(periodic|declare_)", source):  # as a reloading worker would
                self.module.app.wait(self.module.app._store_declarations())
        self.enter_kit()
        return self.module

    async def run_async(self, before: str = "", until: Awaitable[object] | None = None) -> Any:
        """Like `run`, for blocks with `await`.

        An endless statement is cancelled after `until`, or else once it waits.
        """
        for source, code in self._statements(before):
            started = eval(code, vars(self.module))
            if inspect.iscoroutine(started):
                task = asyncio.create_task(started)
                if _ENDLESS.search(source):
                    reached = asyncio.ensure_future(until or settle(500))
                    await asyncio.wait((reached, task), timeout=60, return_when="FIRST_COMPLETED")
                    assert reached.done() or task.done(), source
                    task.cancel()
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.wait_for(task, 30)
        return self.module

    def run_tests(self) -> None:
        """Call the tests that the page has defined, which bring their own kits."""
        self.close()
        for name, test in list(vars(self.module).items()):
            if name.startswith("test_") and inspect.iscoroutine(result := test()):
                asyncio.run(result)

    def close(self) -> None:
        self._kits.close()

    def enter_kit(self) -> None:
        """Give the page's current `app` a kit, unless it has one."""
        app = getattr(self.module, "app", None)
        if isinstance(app, App) and app is not self._app:
            self.close()
            self._app = app
            self.kit = self._kits.enter_context(Kit(app))

    def _statements(self, before: str) -> Iterator[tuple[str, CodeType]]:
        while self.pending:
            source = ast.unparse(self.pending[0])
            if before and before in source:
                return
            tree = ast.Module([self.pending.pop(0)], [])
            yield source, compile(tree, self._path, "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
        assert not before, f"the page no longer has {before!r}"
