"""A nightly pipeline for the test kit, which notes the days that it has run for."""

from typing import Any

from coord.workers import App, Context, NoRetry, Pipeline, Stage, listed
from coord.workers.gates.conditions import Condition

START = "2026-01-08T00:00:00"


class Nightly:
    """The schedule "nightly", due at 03:00; `step` fails on the days of the month in `broken`."""

    def __init__(self) -> None:
        self.app = App()
        self.steps: list[str] = []
        self.broken: set[int] = set()

        @self.app.job(result_ttl=0)
        def step(ctx: Context, what: str) -> None:
            if ctx.run.day.day in self.broken:
                raise NoRetry("no customer_id")
            self.steps.append(f"{ctx.run.day.day}{what}")

        self.step = step

    def pipeline(self, gate: Condition | None = None) -> Pipeline:
        write = Stage("write", listed(self.step.call("w")), after=("read",), gate=gate)
        return Pipeline("etl", (Stage("read", listed(self.step.call("r"))), write))

    def declare(self, gate: Condition | None = None, **settings: Any) -> None:
        self.app.schedule("nightly", "0 3 * * *", self.pipeline(gate), **settings)

    def states(self) -> str:
        return " ".join(f"{run.due.day}:{run.state}" for run in self.app.schedules.runs("nightly"))

    def approve(self) -> None:
        """Signal the oldest run that has not ended, and wait for its end."""
        run = next(run for run in self.app.schedules.runs("nightly") if not run.has_ended)
        self.app.pipelines.signal(run.id, "go")
        self.app.pipelines.wait(run.id)
