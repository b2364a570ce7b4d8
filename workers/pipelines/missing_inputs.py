"""Checks what the later stages get if a pipeline does without the result of a stage."""

from typing import Any

import msgspec

from coord.errors import Refused
from coord.recipes.mirror import read_all
from coord.workers.jobs.fleet.functions import Parameters, decode_functions, last_functions_key
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.site import Site
from coord.workers.pipelines.results import successes
from coord.workers.pipelines.run import Run, StageRun, StageState
from coord.workers.pipelines.spec import Pipeline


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
    if not takers:
        return []
    async for _ in successes(site.client, site.places, pipeline, stage):
        return []
    published = await _published(site)
    for taker, arg in takers:
        for name in sorted({call.name for call in taker.calls} & published.keys()):
            schemas = msgspec.json.decode(published[name].schema or "{}").get("properties", {})
            if not _allows_null(schemas.get(arg, {})):
                raise Refused(
                    f"stage {taker.name} needs the result of stage {stage}, because argument "
                    f"{arg!r} of {name} cannot be None. Release a {name} that accepts None, or "
                    f"first do without that stage too: `coord pipeline mark-done {pipeline} "
                    f"{taker.name} --reason TEXT`. Nothing was done"
                )
    return [f"stage {it.name}: its argument {arg!r} will be None" for it, arg in takers]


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
