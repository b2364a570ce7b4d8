"""A page in Django's admin for superusers: the queues, their dead jobs, and the way to the console.

It has no model, so it joins the default site by wrapping two of its methods.
"""

from typing import Any

from django.contrib import admin
from django.core.exceptions import PermissionDenied
from django.template.response import TemplateResponse
from django.urls import path, reverse

from coord.django import framework
from coord.django.backend import Backend
from coord.errors import CoordError
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.jobs.tracebacks import headline

STATES = (State.READY, State.HELD, State.LATER, State.PARKED, State.DEAD, State.DONE)
DEAD_SHOWN = 5  # of each queue
CONSOLE_URL = "http://127.0.0.1:7480"


def add_page(site: Any) -> None:
    """Add the page to an admin site."""
    get_urls, get_app_list = site.get_urls, site.get_app_list

    def page(request: Any) -> Any:
        if not request.user.is_superuser:
            raise PermissionDenied
        backends = [
            each for each in framework.root.task_backends.all() if isinstance(each, Backend)
        ]
        shown = {"title": "Jobs", "states": STATES, "backends": list(map(_overview, backends))}
        return TemplateResponse(
            request, "admin/coord/jobs.html", site.each_context(request) | shown
        )

    def with_url() -> list[Any]:
        return [path("coord/", site.admin_view(page), name="coord_jobs"), *get_urls()]

    def with_link(request: Any, app_label: str | None = None) -> list[Any]:
        found: list[Any] = get_app_list(request, app_label)
        if app_label is not None or not request.user.is_superuser:
            return found
        url = reverse("admin:coord_jobs", current_app=site.name)
        link = {"name": "Queues", "object_name": "queues", "admin_url": url, "view_only": True}
        return [*found, {"name": "Jobs", "app_label": "coord", "app_url": url, "models": [link]}]

    site.get_urls, site.get_app_list = with_url, with_link


def _overview(backend: Backend) -> dict[str, Any]:
    async def read() -> list[dict[str, Any]]:
        store = await backend.app.store()
        return [await _queue(store, name) for name in await store.queues()]

    console = backend.options.get("console_url", CONSOLE_URL).rstrip("/")
    try:
        return {"alias": backend.alias, "console": console, "queues": backend.app.wait(read())}
    except CoordError as error:
        return {"alias": backend.alias, "console": console, "error": str(error)}


async def _queue(store: JobStore, name: str) -> dict[str, Any]:
    counts, page = await store.counts(name), await store.list(name, State.DEAD, DEAD_SHOWN)
    dead = [
        (each.id, each.name, headline(each.job.history[-1].cause))
        for each in page.jobs
        if each.job is not None and each.job.history
    ]
    return {"name": name, "counts": [counts.get(state, 0) for state in STATES], "dead": dead}


add_page(admin.site)
