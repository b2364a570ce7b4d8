"""An application for pipelines in the test kit, which notes what has run."""

from collections.abc import Iterable
from typing import Any

from coord.workers import App, Context, Failure, Hooks, NoRetry, Pipeline, Stage, listed


class Shop:
    """`step` fails for words in `broken`, and adds a job to the stage `feed`."""

    def __init__(self, hooks: Iterable[Hooks] = ()) -> None:
        self.app = app = App(hooks=hooks)
        self.ran: list[str] = []
        self.tags: dict[str, tuple[str, ...]] = {}
        self.broken: set[str] = set()
        self.reports: list[tuple[list[str], list[Failure]]] = []

        @app.job
        def step(ctx: Context, word: str, feed: str | None = None) -> str:
            self.ran.append(word)
            self.tags[word] = ctx.tags
            if word in self.broken:
                raise NoRetry(f"{word} is broken")
            if feed is not None:
                ctx.spawn(step.call(f"{word} adds"), feed)
            return word.upper()

        @app.job
        def report(results: list[str], failures: list[Failure]) -> None:
            self.reports.append((results, failures))

        self.step, self.report = step, report

    def stage(self, name: str, *after: str, **more: Any) -> Stage:
        """Return a stage with one job, whose word is the stage's name."""
        return Stage(
            name, listed(self.step.call(name, *more.get("feeds", ()))), after=after, **more
        )

    def start(self, *stages: Stage) -> str:
        return self.app.pipelines.start(Pipeline("p", stages))

    def states(self, made: str) -> str:
        """Wait for the end; return the states of the pipeline and of its stages."""
        run = self.app.pipelines.wait(made)
        return " ".join([run.state.value, *(each.state.value for each in run.stages.values())])
