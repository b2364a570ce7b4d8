"""Tells which stages of a pipeline use the data of which others. No I/O."""

from collections.abc import Collection, Iterator
from typing import Literal

from coord.workers.gates.conditions import Ended, leaves
from coord.workers.pipelines.spec import Pipeline, Stage

REACTING = ("failure", "always")  # stages that are there for how others end


def sources_of(spec: Pipeline, stage: Stage) -> Iterator[tuple[str, Literal["whole", "items", ""]]]:
    """Yield the stages whose end a stage has waited for, and how it takes their data, if at all."""
    whole = {*stage.input_stages, *(stage.collect.stages if stage.collect else ())}
    each = stage.for_each.stage if stage.for_each else ""
    if stage.name in spec.fed:
        yield from ((it.name, "items") for it in spec.stages if stage.name in it.feeds)
        whole.add(each)  # further items would come before the added jobs, which are enqueued
    for name in stage.awaits:
        # With the id of the pipeline, a job reads results itself.
        is_whole = name in whole or (bool(stage.id_arg) and name != each)
        yield name, "whole" if is_whole else "items" if name == each else ""
    # A stage that opens by a `Size` runs beside the other one, and has not used its results.
    yield from ((it.stage, "") for it in leaves(stage.gate) if isinstance(it, Ended))
    if stage.when in REACTING:
        yield from ((name, "") for name in stage.removes or ())


def takers(spec: Pipeline, sources: Collection[str]) -> list[str]:
    """Return the stages that take data directly from one of some others."""
    return [
        stage.name
        for stage in spec.stages
        if any(takes and name in sources for name, takes in sources_of(spec, stage))
    ]
