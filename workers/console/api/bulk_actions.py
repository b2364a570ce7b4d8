"""Show the progress of the bulk actions that the console continues by itself."""

from starlette.requests import Request

from coord.workers.console.bulk_actions import BulkAction
from coord.workers.console.console import console_of
from coord.workers.console.operation import operation


@operation("GET /bulk/actions")
async def list_bulk_actions(request: Request) -> list[BulkAction]:
    """Return your actions with `background` of the last hour, and unfinished ones of a week."""
    console = console_of(request)
    actions: list[BulkAction] = await request.app.state.sessions.bulk_actions.of(
        console.jobs.job_space, console.user
    )
    return actions
