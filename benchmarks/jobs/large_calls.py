"""The CPU time of a job whose argument is a long list of objects, from its enqueue to its end.

python -m benchmarks.jobs.large_calls --objects 3000
"""

import time
from dataclasses import dataclass
from typing import Any

import click
from pydantic import BaseModel, Field

from coord.workers import App, Kit


@dataclass
class Line:
    """Needs no type note."""

    name: str
    cents: int
    count: int = 1


@dataclass
class CheckedLine(Line):
    """Is restored without its hook."""

    def __post_init__(self) -> None:
        if self.cents < 0:
            raise ValueError("negative")


class Item(BaseModel):
    """Needs a type note only for its unset field."""

    name: str
    cents: int
    count: int = 1


class CheckedItem(BaseModel):
    """Is restored without its constraint."""

    name: str
    cents: int = Field(ge=0)
    count: int = 1


KINDS: dict[str, tuple[type, dict[str, int]]] = {
    "dataclasses": (Line, {}),
    "dataclasses with __post_init__": (CheckedLine, {}),
    "models": (Item, {"count": 2}),
    "models with an unset field": (Item, {}),
    "models with a constraint": (CheckedItem, {}),
}


def measure(cls: Any, values: list[object], rounds: int) -> float:
    """Return the least CPU time of a job in the test kit, in seconds."""

    def take(rows: Any) -> None:
        assert len(rows) == len(values)

    take.__annotations__["rows"] = list[cls]
    app = App()
    job = app.job(take)
    times_s = []
    with Kit(app):
        for _ in range(rounds):
            start_s = time.process_time()
            job.enqueue(values).result()
            times_s.append(time.process_time() - start_s)
    return min(times_s)


@click.command()
@click.option("--objects", default=3000, help="Objects in the list.")
@click.option("--rounds", default=15, help="Jobs of each kind; the fastest counts.")
def main(objects: int, rounds: int) -> None:
    """Print the CPU time of one job for each kind of object."""
    for kind, (cls, fields) in KINDS.items():
        values = [cls(name=f"item {n}", cents=n, **fields) for n in range(objects)]
        click.echo(f"{kind}: {measure(cls, values, rounds) * 1000:.1f} ms")


if __name__ == "__main__":
    main()
