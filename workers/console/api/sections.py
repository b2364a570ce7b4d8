"""Tell which of the console's optional sections have content, for its menu."""

from starlette.requests import Request

from coord.recipes import progress, registry
from coord.recipes.builds.status import LISTED
from coord.recipes.parts.declarations import RecipeKind
from coord.workers.console.console import console_of
from coord.workers.console.coordination import item_queues, settings
from coord.workers.console.coordination.key_space import KeySpace
from coord.workers.console.operation import operation

_SECTION_OF = {
    RecipeKind.CONFIG: "settings",
    RecipeKind.INSTANCE: "services",
    RecipeKind.CALLER: "services",
    RecipeKind.QUEUE: "items",
    RecipeKind.PARTITIONER: "partitions",
    RecipeKind.PROGRESS: "progress",
}


@operation("GET /sections")
async def list_sections(request: Request) -> list[str]:
    """Return the optional sections in which the user may read something.

    They are "builds", "items", "partitions", "pipelines", "progress", "services" and "settings".
    """
    space = await KeySpace.of(console_of(request).jobs)
    section_at = {
        settings.PREFIX: "settings",
        registry.PREFIX.encode(): "services",
        item_queues.PREFIX: "items",
        progress.PREFIX.encode(): "progress",
        LISTED: "builds",
        space.places.builds: "builds",
        space.places.live_pipelines: "pipelines",
        space.places.ended_pipelines: "pipelines",
    }
    first_keys = [kv.key for kv in await space.read_prefixes(section_at, limit=1)]
    stored = {
        section
        for prefix, section in section_at.items()
        if any(key.startswith(prefix) for key in first_keys)
    }
    declared = {_SECTION_OF[each.kind] for each in await space.read_declarations(*_SECTION_OF)}
    return sorted(stored | declared)
