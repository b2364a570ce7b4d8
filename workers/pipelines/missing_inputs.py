"""Checks whether later stages can run without the result of a skipped job or stage."""

from typing import Any

import msgspec

from coord.errors import Refused
from coord.recipes.mirror import read_all
from coord.workers.jobs.fleet.functions import Parameters, decode_functions, last_functions_key
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.site import Site
from coord.workers.pipelines.results import successes
from coord.workers.pipelines.run import STAGE_ENDED_WELL, Run, StageRun, StageState
from coord.workers.pipelines.spec import Pipeline, Stage


async def missing_inputs(
    site: Site, pipeline: str, spec: Pipeline, run: Run, stage: str
) -> list[str]:
    """Return a warning for each argument that will be None, because a stage has no result.

    Raises:
        Refused: workers have published a function that does not accept that.
    """
    takers = [
        (each, arg)
        for each in spec.stages
        for arg, source in each.inputs.items()
        if source == stage and not (each.for_each and each.for_each.stage == stage)
        if not (at := run.stages.get(each.name, StageRun())).opened_unix_ms
        if at.state is not StageState.DONE
    ]
    if not takers or await _has_results(site, pipeline, stage):
        return []
    published = await _published(site)
    for taker, arg in takers:
        for name in sorted({call.name for call in taker.calls} & published.keys()):
            schemas = msgspec.json.decode(published[name].schema or "{}").get("properties", {})
            if not _allows_null(schemas.get(arg, {})):
                raise Refused(
                    f"stage {taker.name} needs the result of stage {stage}, because argument "
                    f"{arg!r} of {name} cannot be None. Release a {name} that accepts None, or "
                    f"first skip that stage too: `coord pipeline mark-done {pipeline} "
                    f"{taker.name} --reason TEXT`. Nothing was done"
                )
    return [f"stage {it.name}: its argument {arg!r} will be None" for it, arg in takers]


async def check_no_empty_list(
    site: Site, pipeline: str, spec: Pipeline, run: Run, stage: str
) -> None:
    """Check that no later stage would mistake a stage that is marked as done for an empty input.

    Raises:
        Refused: a later stage would get an empty list.
    """
    progress = {name: run.stages.get(name, StageRun()) for name in spec.positions}
    for taker in spec.stages:
        at = progress[taker.name]
        if at.opened_unix_ms or at.state is StageState.DONE or taker.when != "success":
            continue
        for sources in (sources for sources in _lists_of(taker) if stage in sources):
            may_get_results = any(
                progress[name].state not in STAGE_ENDED_WELL for name in sources if name != stage
            )
            if may_get_results or any(
                [await _has_results(site, pipeline, name) for name in sources]
            ):
                continue
            way_out = f"To run stage {stage}, use `coord pipeline retry {pipeline}`"
            if spec.stage(stage).gate and not progress[stage].opened_unix_ms:
                way_out = (
                    "To run it on the input that has arrived, use "
                    f"`coord pipeline open-gate {pipeline} {stage} --reason TEXT`"
                )
            raise Refused(
                f"stage {stage} was not marked as done, because it has no results, and stage "
                f"{taker.name} would run on an empty list. {way_out}. To skip both stages, mark "
                f"{taker.name} as done first"
            )


def _lists_of(stage: Stage) -> list[tuple[str, ...]]:
    """Return, for each list that a stage takes, the stages whose results it contains."""
    lists = [sources for sources in stage.inputs.values() if not isinstance(sources, str)]
    if stage.for_each:
        lists.append((stage.for_each.stage,))
    if stage.collect and stage.collect.arg:
        lists.append(stage.collect.stages)
    return lists


async def _has_results(site: Site, pipeline: str, stage: str) -> bool:
    async for _ in successes(site.client, site.places, pipeline, stage):
        return True
    return False


async def _published(site: Site) -> dict[str, Parameters]:
    """Return the newest form of each function; none if the user may not read them."""
    found: dict[str, Parameters] = {}
    with if_permitted():
        records, _ = await read_all(site.client, last_functions_key(site.places), prefix=True)
        for kv in sorted(records.values(), key=lambda kv: kv.mod_revision):
            found |= known.functions if (known := decode_functions(kv.value)) else {}
    return found


def _allows_null(schema: dict[str, Any]) -> bool:
    if schema.get("x-unchecked"):  # its validator may make something of None
        return True
    if choices := schema.get("anyOf") or schema.get("oneOf"):
        return any(map(_allows_null, choices))
    kinds = schema.get("type", "null")
    return "null" in kinds and None in schema.get("enum", [None])
