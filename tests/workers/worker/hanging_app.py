"""Jobs that hang in each place where a job can run, and a hook that holds a device."""

import asyncio
import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from coord.workers import App, Hooks, process_index


class Device(Hooks):
    @contextmanager
    def around_process(self) -> Iterator[None]:
        device = Path(os.environ["DEVICES"], str(process_index()))
        if device.exists():
            Path(os.environ["DEVICES"], "shared").touch()
        device.touch()
        yield
        time.sleep(0.3)  # longer than a fork takes
        device.unlink(missing_ok=True)


app, with_device = App(), App(hooks=[Device()])
with_device.job(name="index")(lambda: process_index())


def ask_the_carrier() -> None:
    threading.Event().wait()


async def await_the_carrier() -> None:
    await asyncio.Event().wait()


def function() -> None:
    ask_the_carrier()


async def coroutine() -> None:
    await await_the_carrier()


@app.job
async def blocking() -> None:
    ask_the_carrier()


app.job(name="function_in_child")(function)
app.job(name="function_in_thread", run_in="thread")(function)
app.job(name="coroutine_in_loop")(coroutine)
app.job(name="coroutine_in_child")(lambda: coroutine())  # as behind a decorator
