"""Show the progress of the bulk actions that the console continues by itself."""

from starlette.requests import Request

from coord.workers.console.bulk_actions import BulkAction
from coord.workers.console.console import console_of
from coord.workers.console.operation import operation


@operation("GET /bulk/actions")
async def list_bulk_actions(request: Request) -> list[BulkAction]:
    """Return your actions with `background` that run on this console, or ended in the last hour."""
    console = console_of(request)
    now_unix_ms = console.jobs.job_space.timer.now_unix_ms()
    actions: list[BulkAction] = request.app.state.sessions.bulk_actions.of(
        console.user, now_unix_ms
    )
    return actions
