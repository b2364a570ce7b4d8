"""Stands in for the functions that pages leave to the reader."""

from dataclasses import dataclass
from typing import Any

from coord.workers import App


def job(app: App, name: str, function: Any) -> Any:
    return app.job(name=name)(function)


def steps(**results: object) -> dict[str, Any]:
    """Return functions of these names that take any arguments, and return these results."""

    def step(name: str) -> Any:
        def function(*arguments):
            return results[name]

        function.__name__ = function.__qualname__ = name
        if isinstance(results[name], Paid):
            function.__annotations__["return"] = Paid
        return function

    return {name: step(name) for name in results}


@dataclass
class Paid:
    id: str = "p1"
    price: int = 1
