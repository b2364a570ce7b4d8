"""The per-user state that API handlers share: stores, live updates and the overview.

Each logged-in user has a `Console`, whose client has this user's permissions.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Self

from attrs import evolve, field, frozen
from starlette.requests import Request

from coord.process.user import on_behalf_of, this_person
from coord.workers.actions.recipes import RecipeActions
from coord.workers.console.live_feed import LiveFeed
from coord.workers.console.overview_cache import OverviewCache
from coord.workers.console.registry_cache import RegistryCache
from coord.workers.gates.store import GateStore
from coord.workers.jobs.activity import is_person
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.store import JobStore
from coord.workers.limits.store import LimitStore
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.store import ScheduleStore
from coord.workers.statistics.reader import StatisticsReader

SESSION = "coord.session"
"""The ASGI scope key for a session token that overrides the request's cookie."""
_CONFIRMING = "coord.confirming"
_PINNED = "coord.pinned"


@frozen
class Console:
    """The console of one user."""

    jobs: JobStore
    feed: LiveFeed
    overviews: OverviewCache
    statistics: StatisticsReader = field()
    registry: RegistryCache = field()
    schedules: ScheduleStore = field(init=False)
    """One schedule store for all requests, because it caches reads for the calendar."""
    progress: dict[str, tuple[str, int, int]] = field(factory=dict)
    """The stage, done count and total count of each running import or bulk edit."""

    @statistics.default
    def _make_statistics_reader(self) -> StatisticsReader:
        return StatisticsReader(self.jobs.job_space)

    @schedules.default
    def _make_schedule_store(self) -> ScheduleStore:
        return ScheduleStore(self.jobs.job_space)

    @registry.default
    def _make_registry_cache(self) -> RegistryCache:
        return RegistryCache(self.jobs.job_space)

    def stop(self) -> None:
        """End the live updates of pages, and close all watches."""
        self.feed.stop()
        self.registry.stop()

    @classmethod
    def of(cls, store: JobStore) -> Self:
        """Return a console for a job store."""
        return cls(store, LiveFeed(store), OverviewCache(store))

    @property
    def gates(self) -> GateStore:
        """A gate store with this user's permissions."""
        return GateStore(self.jobs.job_space)

    @property
    def pipelines(self) -> PipelineStore:
        """A pipeline store with this user's permissions."""
        return PipelineStore(self.jobs.job_space)

    @property
    def limits(self) -> LimitStore:
        """A limit store with this user's permissions."""
        return LimitStore(self.jobs.job_space)

    @property
    def recipes(self) -> RecipeActions:
        """The changes of recipes, with this user's permissions."""
        return RecipeActions(self.jobs.client, self.jobs.activity)

    @property
    def cluster_user(self) -> str:
        """The cluster's name for the user of the client; "" if it is not logged in."""
        return str(getattr(self.jobs.client, "user", ""))

    @property
    def user(self) -> str:
        """The name recorded with changes: that from a proxy, the cluster's user, or USER@HOST."""
        return on_behalf_of.get() or self.cluster_user or this_person()

    @property
    def person(self) -> str:
        """The user, if a page makes the change; "" for a program, whose calls are not recorded."""
        return self.user if is_person("") else ""


def console_of(request: Request) -> Console:
    """Return the console of the user who sent a request; see `Sessions.of`."""
    console = request.scope.get(_CONFIRMING) or request.scope.get(_PINNED)
    console = console or request.app.state.sessions.of(token_of(request))
    assert isinstance(console, Console)
    return console


def pin_console(request: Request) -> Console:
    """Return the console of a request, which keeps it even after its user has logged out."""
    console = request.scope[_PINNED] = console_of(request)
    return console


@contextmanager
def writing_through(request: Request, job_space: JobSpace) -> Iterator[None]:
    """Let all stores of a request use the job space that enforces the conditions of its plan."""
    console = console_of(request)
    if job_space is not console.jobs.job_space:
        request.scope[_CONFIRMING] = evolve(console, jobs=JobStore(job_space))
    try:
        yield
    finally:
        request.scope.pop(_CONFIRMING, None)


def schedules_with_app(request: Request, client: JobClient | None = None) -> ScheduleStore:
    """Return a schedule store for the user that knows the console's application and codecs."""
    job_space = console_of(request).jobs.job_space
    app = request.app.state.application
    return ScheduleStore(job_space.through(client or job_space.client), app=app)


def token_of(request: Request) -> str:
    """Return the session token of a request; "" if there is none."""
    token: str = request.scope.get(SESSION, request.cookies.get(cookie_name(request), ""))
    return token


def cookie_name(request: Request) -> str:
    """Return the name of the session cookie; it has the port, because all ports share cookies."""
    return f"coord-console-{request.url.port or 0}"


def csrf_cookie_name(request: Request) -> str:
    """Return the name of the cookie that lets every console recognize the token of a page."""
    return f"{cookie_name(request)}-csrf"
