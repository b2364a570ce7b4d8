"""Show the progress that programs report with a `Reporter`. Nothing is changed."""

import msgspec
from starlette.requests import Request

from coord.recipes.parts.declarations import RecipeKind
from coord.recipes.progress import PREFIX, Progress
from coord.recipes.services.records import decoded
from coord.workers.console.console import console_of
from coord.workers.console.coordination.display import error_text, key_text, parse_key
from coord.workers.console.coordination.key_space import KeySpace
from coord.workers.console.operation import After, operation

PAGE_ROWS = 100


class TaskProgress(msgspec.Struct):
    """The last report of a task: `done` of `total`, which is 0 if it is unknown."""

    key: str
    done: int
    total: int
    message: str
    by: str


class ProgressPage(msgspec.Struct):
    """A page of all `count` matching tasks."""

    tasks: list[TaskProgress]
    count: int
    after: str


@operation("GET /progress")
async def list_progress(request: Request, search: str = "", after: After = "") -> ProgressPage:
    """Return a page of the tasks whose keys contain `search`.

    This examines the first 10,000 keys under `progress/`, and as many under every other prefix that
    a reporter declares.
    """
    space = await KeySpace.of(console_of(request).jobs)
    declared = await space.read_declarations(RecipeKind.PROGRESS)
    prefixes = [PREFIX.encode(), *(each.prefix for each in declared)]
    reports = [
        (kv.key, report)
        for kv in await space.read_prefixes(prefixes, keys_only=False)
        if search.casefold() in key_text(kv.key).casefold() and (report := decoded(kv, Progress))
    ]
    start = parse_key(after)
    page = [(key, report) for key, report in reports if key >= start]
    tasks = [
        TaskProgress(key_text(key), each.done, each.total, error_text(each.message), each.by)
        for key, each in page[: PAGE_ROWS + 1]
    ]
    next_key = tasks.pop().key if len(tasks) > PAGE_ROWS else ""
    return ProgressPage(tasks, len(reports), next_key)
