"""The console as an ASGI application: pages, JSON API and live updates."""

from collections.abc import Iterable

from starlette.applications import Starlette
from starlette.middleware import Middleware

from coord.workers.app.app import App
from coord.workers.console.bearer import BearerAuthentication
from coord.workers.console.request_guard import RequestGuard
from coord.workers.console.routes import FALLBACK, ROUTES
from coord.workers.console.sessions import Sessions
from coord.workers.console.static_files import file_routes
from coord.workers.schedules.sheets.workbook_process import WorkbookProcesses


def console_application(
    sessions: Sessions,
    names: Iterable[str] = (),
    app: App | None = None,
    base_path: str = "",
    *,
    decodes: bool = False,
    person_header: str = "",
) -> RequestGuard:
    """Return the application for an ASGI server.

    Args:
        sessions: the sessions of its users; must be entered before the first request.
        names: host names in its URLs, besides IP addresses and localhost.
        app: checks the jobs that are started on the page.
        base_path: a path such as "/coord" under which it is served as well.
        decodes: whether the API for programs decodes results with the codecs of `app`.
        person_header: the header in which a proxy names the person to record; "" for none.
    """
    routes = [*ROUTES, FALLBACK, *file_routes()]
    # Use keywords. Starlette before 0.41.3 passes `app` by keyword, which conflicts with positional
    # arguments.
    authentication = Middleware(
        BearerAuthentication, sessions=sessions, person_header=person_header
    )
    application = Starlette(routes=routes, middleware=[authentication])
    guard = RequestGuard(application, names, base_path)
    application.state.sessions = sessions
    application.state.token = guard.token
    application.state.application = app
    application.state.decodes = decodes
    application.state.workbooks = WorkbookProcesses()
    return guard
