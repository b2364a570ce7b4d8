"""The application of `job_cpu.py`. With REALISTIC=1 it has 300 loggers, a model and a hook."""

import logging
import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from coord.workers import App, Context, Hooks

REALISTIC = os.environ.get("REALISTIC") == "1"
LIMITS = ("wide",) if os.environ.get("LIMITED") == "1" else ()


class Around(Hooks):
    """A hook of the usual kind, which does nothing."""

    @contextmanager
    def around_run(self, context: Context) -> Iterator[None]:
        """See Hooks."""
        yield


Argument: Any = int
ARGUMENT: Any = 1
if REALISTIC:
    import pydantic

    Argument = pydantic.create_model("Order", number=int, customer=str, items=list[str])
    ARGUMENT = Argument(number=1, customer="ann", items=["tea", "cups"])
    for number in range(300):
        logging.getLogger(f"library{number % 20}.module{number}")


def blocking(x: Argument) -> int:
    """Do nothing."""
    return 1


async def awaited(x: Argument) -> int:
    """Do nothing."""
    return 1


def create(**options: Any) -> tuple[App, Any]:
    """Return the application and its job function, which is async with ASYNC=1."""
    app = App(hooks=[Around()] if REALISTIC else [], **options)
    function: Any = awaited if os.environ.get("ASYNC") == "1" else blocking
    return app, app.job(limits=LIMITS)(function)


app, _ = create()
