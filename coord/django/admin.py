"""Pages in Django's admin: queues, outboxes and jobs, which can be retried and cancelled.

Jobs are no model, so the pages join the default site by wrapping two of its methods.
"""

from functools import partial
from typing import Any

from django.contrib import admin, messages
from django.core.exceptions import PermissionDenied
from django.db.models import Count, Min
from django.http import Http404
from django.shortcuts import redirect
from django.template.response import TemplateResponse
from django.urls import path, reverse

from coord.django.backend import Backend, coord_backends
from coord.django.models import OutboxRow
from coord.django.results import moment
from coord.errors import CoordError
from coord.workers.formatting.job_text import attempts_of
from coord.workers.jobs.fields.encoded import describe_encoded_args, describe_encoded_values
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.jobs.lifecycle.durable import STARTS_AGAIN
from coord.workers.jobs.queries.undos import find_undone_jobs
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import ENDED, State
from coord.workers.jobs.store import JobStore

STATES = (State.READY, State.RUNNING, State.LATER, State.PARKED, State.DEAD, State.DONE)
DEAD_SHOWN = 5  # of each queue
JOBS_LISTED = 100
VIEW = "coord.view_job"
CHANGE = "coord.change_job"
CONSOLE_URL = "http://127.0.0.1:7480"


def add_page(site: Any) -> None:
    """Add the pages to an admin site."""
    get_urls = site.get_urls
    get_app_list = site.get_app_list

    def with_url() -> list[Any]:
        pages = (
            ("coord/", _overviews, "jobs"),
            ("coord/<alias>/queues/<queue>/<state>/", _job_list, "job_list"),
            ("coord/<alias>/jobs/<job_id>/", _job, "job"),
        )
        own = [
            path(route, site.admin_view(partial(_serve, site, page, name)), name=f"coord_{name}")
            for route, page, name in pages
        ]
        return [*own, *get_urls()]

    def with_link(request: Any, app_label: str | None = None) -> list[Any]:
        app_list: list[Any] = get_app_list(request, app_label)
        if app_label is not None or not _may_view(request):
            return app_list
        url = reverse("admin:coord_jobs", current_app=site.name)
        link = {"name": "Queues", "object_name": "queues", "admin_url": url, "view_only": True}
        return [*app_list, {"name": "Jobs", "app_label": "coord", "app_url": url, "models": [link]}]

    site.get_urls = with_url
    site.get_app_list = with_link


def _may_view(request: Any) -> bool:
    return any(map(request.user.has_perm, (VIEW, CHANGE)))


def _serve(site: Any, page: Any, template: str, request: Any, **given: str) -> Any:
    """Render what a page returns; None means that it has acted, and is to be loaded again."""
    if not _may_view(request):
        raise PermissionDenied
    request.current_app = site.name
    try:
        shown = page(request, **given)
    except CoordError as error:
        messages.error(request, str(error))
        return redirect(reverse("admin:coord_jobs", current_app=site.name))
    if shown is None:
        return redirect(request.path)
    return TemplateResponse(
        request, f"admin/coord/{template}.html", site.each_context(request) | given | shown
    )


def _backend(alias: str) -> Backend:
    for backend in coord_backends():
        if backend.alias == alias:
            return backend
    raise Http404


def _job_list(request: Any, alias: str, queue: str, state: str) -> dict[str, Any]:
    if (wanted := {job_state.label: job_state for job_state in STATES}.get(state)) is None:
        raise Http404
    page = _backend(alias).app.jobs.list(queue, wanted, JOBS_LISTED, request.GET.get("after", ""))
    jobs = [(status.id, status.name, moment(status.created_unix_ms)) for status in page.jobs]
    return {"title": f"Jobs of {queue}: {state}", "jobs": jobs, "after": page.after}


def _job(request: Any, alias: str, job_id: str) -> dict[str, Any] | None:
    backend = _backend(alias)
    jobs = backend.app.jobs
    may_change = request.user.has_perm(CHANGE)
    if request.method == "POST":
        if not may_change:
            raise PermissionDenied
        by = request.user.get_username()
        if "retry" in request.POST:
            was_undone = _was_undone(backend, job_id)
            jobs.replay(job_id, by=by)
            messages.success(request, "The job is back in its queue.")
            if was_undone:
                messages.warning(request, f"The job was undone, so it {STARTS_AGAIN}.")
        elif "cancel" in request.POST:
            state = jobs.cancel(job_id, f"cancelled by {by}", by=by)
            outcome = "asked to stop" if state is State.RUNNING else state.label
            messages.success(request, f"The job is {outcome}.")
        return None
    if (status := jobs.find(job_id)) is None:
        raise Http404
    can_retry = may_change and status.state is State.DEAD
    return {
        "title": status.name,
        "state": status.state.label,
        "enqueued": moment(status.created_unix_ms),
        "arguments": describe_encoded_args(status.args or {}).items(),
        "attempts": [
            (
                attempt.number,
                describe_encoded_values(attempt.cause),
                describe_encoded_values(attempt.log),
            )
            for attempt in attempts_of(status)
        ],
        "can_retry": can_retry,
        "restart": STARTS_AGAIN if can_retry and _was_undone(backend, job_id) else "",
        "can_cancel": may_change and status.state not in ENDED,
    }


def _was_undone(backend: Backend, job_id: str) -> bool:
    async def read() -> bool:
        store = await backend.app.store()
        if status := await store.find(job_id):
            with if_permitted():
                return bool(await find_undone_jobs(store.job_space, [status.id]))
        return False

    return backend.app.wait(read())


def _overviews(request: Any) -> dict[str, Any]:
    backends = coord_backends()
    databases = sorted({*backend.outbox_databases for backend in backends})
    return {
        "title": "Jobs",
        "states": STATES,
        "backends": list(map(_overview, backends)),
        "outboxes": list(map(_outbox, databases)),
    }


def _outbox(alias: str) -> tuple[str, list[tuple[str | None, int, object]]]:
    reasons = OutboxRow.objects.using(alias).values_list("error")
    groups = reasons.annotate(Count("id"), Min("created_us"))
    return alias, [(why, count, moment(oldest_us / 1000)) for why, count, oldest_us in groups]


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
    counts = await store.counts(name)
    page = await store.list(name, State.DEAD, DEAD_SHOWN)
    dead = [
        (status.id, status.name, headline(status.job.history[-1].cause))
        for status in page.jobs
        if status.job is not None and status.job.history
    ]
    return {
        "name": name,
        "counts": [(state.label, counts.get(state, 0)) for state in STATES],
        "dead": dead,
    }


add_page(admin.site)
