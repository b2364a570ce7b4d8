"""Detects stages that were renamed between two definitions of a pipeline. No I/O.

The results of a stage are stored under its name, so a run keeps the names with which it has begun.
"""

from collections.abc import Callable, Collection, Mapping
from graphlib import TopologicalSorter

from msgspec.structs import replace

from coord.workers.gates.conditions import Ended, Leaf, Size, map_leaves
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage

ArgsOf = Callable[[JobTemplate], object]


def detect_renames(
    old: Pipeline, new: Pipeline, begun: Collection[str], args_of: ArgsOf
) -> dict[str, str]:
    """Map the new name of each renamed stage to its old name, for the stages in `begun`.

    An added stage replaces a removed one if it takes the same input, and has either the same
    functions or the same position among the stages that both definitions share.
    """
    common_names = {stage.name for stage in old.stages} & {stage.name for stage in new.stages}
    removed_stages = [
        stage for stage in old.stages if stage.name in begun and stage.name not in common_names
    ]
    order = TopologicalSorter({stage.name: stage.needs for stage in new.stages}).static_order()
    added_names = [name for name in order if name not in common_names] if removed_stages else []
    renames: dict[str, str] = {}

    def get_position(pipeline: Pipeline, name: str) -> object:
        return pipeline.earlier_than(name) & common_names, pipeline.later_than(name) & common_names

    def find_former_stage(name: str, *, by_place: bool) -> Stage | None:
        stage = with_names(new.stage(name), renames)
        same_input = [
            candidate
            for candidate in removed_stages
            if _build_input_signature(candidate, args_of) == _build_input_signature(stage, args_of)
        ]
        same_functions = [
            candidate
            for candidate in same_input
            if _list_function_names(candidate) == _list_function_names(stage)
        ]
        same_position = (
            candidate
            for candidate in same_functions or same_input
            if get_position(old, candidate.name) == get_position(new, name)
        )
        if not same_functions and not by_place:
            return None
        return next(same_position, None) or next(iter(same_functions), None)

    def match_next(*, by_place: bool) -> bool:
        for name in (added_name for added_name in added_names if added_name not in renames):
            if former_stage := find_former_stage(name, by_place=by_place):
                renames[name] = former_stage.name
                removed_stages.remove(former_stage)
                return True
        return False

    # Prefer matches by function to matches by position. Start over after each match, because a
    # rename can make the inputs of later stages equal.
    while match_next(by_place=False) or match_next(by_place=True):
        pass
    return renames


def with_names(stage: Stage, names: Mapping[str, str]) -> Stage:
    """Return a stage in which its own name and those of other stages are replaced."""

    def rename(name: str) -> str:
        return names.get(name, name)

    def rename_all(stage_names: tuple[str, ...]) -> tuple[str, ...]:
        return tuple(map(rename, stage_names))

    def rename_leaf(condition: Leaf) -> Leaf:
        return (
            replace(condition, stage=rename(condition.stage))
            if isinstance(condition, Ended | Size)
            else condition
        )

    if not names:
        return stage
    for_each = stage.for_each
    collect = stage.collect
    return replace(
        stage,
        name=rename(stage.name),
        for_each=for_each and replace(for_each, stage=rename(for_each.stage)),
        collect=collect and replace(collect, stages=rename_all(collect.stages)),
        after=rename_all(stage.after),
        gate=stage.gate and map_leaves(stage.gate, rename_leaf),
        feeds=rename_all(stage.feeds),
        inputs={
            arg: rename(source) if isinstance(source, str) else rename_all(source)
            for arg, source in stage.inputs.items()
        },
        removes=stage.removes and rename_all(stage.removes),
    )


def _list_function_names(stage: Stage) -> list[str]:
    return [call.name for call in stage.calls]


def _build_input_signature(stage: Stage, args_of: ArgsOf) -> object:
    """Return a comparable value that identifies the input of a stage's jobs."""
    if stage.for_each is not None:
        return "each", stage.for_each.stage
    if stage.collect is not None:
        return "all", stage.collect.stages
    return [args_of(call) for call in stage.jobs]
