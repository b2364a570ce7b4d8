"""The HTTP server of a worker: its health, its metrics, and those of all jobs.

The numbers of all jobs are reported only by the steward, and cached for some seconds. The jobs are
thus counted once, however many workers are scraped by however many scrapers, and a sum over all
workers is correct.
"""

import asyncio
import json
import threading
import time
from collections.abc import Coroutine, Iterator, Mapping, Sequence
from concurrent.futures import Future, wait
from http import HTTPStatus
from typing import Any

from prometheus_client.core import Metric as Family

from coord.client.concurrency.loop_caller import LoopCaller
from coord.errors import CoordError, ErrorCode, Misuse, Unavailable
from coord.monitoring.health import Check, check_pages, health_page
from coord.monitoring.metrics import metrics_page, read_metrics
from coord.monitoring.server import HttpServer, Page, Query, Response, version_page
from coord.process.event_log import EventLog
from coord.version import VERSION
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore
from coord.workers.monitoring.job_counts import JobNumbers, ScrapeCache, count_jobs
from coord.workers.monitoring.metrics import OF_ALL_JOBS, OF_WORKER
from coord.workers.overview.demand import read_demand
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker.worker import Worker

KEPT_S = 5.0
ANSWER_S = 5.0
# A finished count that began longer ago than this is discarded.
STALE_S = 150.0
log = EventLog("workers")


def listen_for_http(address: str, worker: Worker, store: JobStore) -> HttpServer:
    """Serve a worker's health and metrics; call this on the worker's event loop.

    Raises:
        OSError: the address is in use.
    """
    caller = LoopCaller(asyncio.get_running_loop())
    loop = _Loop(caller)
    cache = _JobNumbersCache(loop, store.client)

    def collect_metrics() -> Iterator[Family]:
        yield from read_metrics(OF_WORKER, worker)
        if worker.is_steward and (job_numbers := cache.read(worker.places)) is not None:
            yield from read_metrics(OF_ALL_JOBS, job_numbers)

    def show_demand(query: Query) -> Response:
        jobs = JobStore(store.client, worker.places)
        try:
            demand = loop.ask(read_demand(jobs, query.get("queue", ())))
        except Misuse as error:
            return Response(f"{error}\n", HTTPStatus.BAD_REQUEST)
        except (TimeoutError, CoordError) as error:
            reason = str(error) or "no answer in time"
            return Response(f"{reason}\n", HTTPStatus.SERVICE_UNAVAILABLE)
        return Response(json.dumps(demand), content_type="application/json")

    pages = _build_health_pages(loop, worker, store)
    pages |= {"/metrics": metrics_page(collect_metrics), "/demand": show_demand}
    return _Server(address, pages, caller)


class _Server(HttpServer):
    """An HTTP server whose threads stop using the event loop when the server is closed."""

    def __init__(self, address: str, pages: Mapping[str, Page], caller: LoopCaller) -> None:
        super().__init__(address, pages)
        self._caller = caller

    def close(self) -> None:
        """Stop request threads from using the event loop, and then close the HTTP server."""
        self._caller.close()
        super().close()


def _build_health_pages(loop: _Loop, worker: Worker, store: JobStore) -> dict[str, Page]:
    """Build the handlers of /health, /livez, /readyz and /version."""

    async def probe_loop() -> None:
        """Do nothing, to check that the loop runs."""

    async def probe_store() -> None:
        await store.client.get(store.places.steward, limit=1)

    liveness_checks: dict[str, Check] = {
        "event_loop": lambda: loop.check_for_error(probe_loop()),
        "children": lambda: worker.fault,
    }
    readiness_checks: dict[str, Check] = {
        **liveness_checks,
        "connected": lambda: loop.check_for_error(probe_store()),
        "session": lambda: "" if worker.has_session else "no session with the cluster",
        "not_draining": lambda: (
            "shutdown was requested" if worker.shutdown.urgency > Urgency.NONE else ""
        ),
    }

    def find_first_error(query: Mapping[str, Sequence[str]]) -> str:
        checks = (
            check
            for name, check in readiness_checks.items()
            if name not in query.get("exclude", ())
        )
        return next(filter(None, (check() for check in checks)), "")

    return {
        "/health": health_page(find_first_error),
        **check_pages("/livez", liveness_checks),
        **check_pages("/readyz", readiness_checks),
        "/version": version_page(VERSION),
    }


class _Loop:
    """The worker's event loop, for use by other threads."""

    def __init__(self, caller: LoopCaller) -> None:
        self._caller = caller

    def start[T](self, work: Coroutine[Any, Any, T]) -> Future[T]:
        """Start a coroutine on the loop.

        Raises:
            Unavailable: the server is closed.
        """
        future = self._caller.submit(work)
        if future is None:
            raise Unavailable("the worker is shutting down", ErrorCode.STOPPING)
        return future

    def ask[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the loop and return its result.

        Raises:
            TimeoutError: there was no result in time; the coroutine is cancelled.
            CoordError: raised by the coroutine, or the server is closed.
        """
        future = self.start(work)
        try:
            return future.result(ANSWER_S)
        except TimeoutError:
            self._caller.call_soon(future.cancel)
            raise

    def check_for_error(self, work: Coroutine[Any, Any, None]) -> str:
        """Run a coroutine, and return the text of its timeout or `CoordError`; else ""."""
        try:
            self.ask(work)
        except (TimeoutError, CoordError) as error:
            return str(error) or "no answer in time"
        return ""


class _JobNumbersCache:
    """Caches the job numbers. A count that is too slow for one scrape serves the next."""

    def __init__(self, loop: _Loop, client: JobClient) -> None:
        self._loop = loop
        self._client = client
        self._lock = threading.Lock()
        self._counting: Future[JobNumbers] | None = None
        self._cache = ScrapeCache()
        self._kept: JobNumbers | None = None
        self._until_s = self._stale_s = 0.0

    def read(self, places: Places) -> JobNumbers | None:
        """Return the job numbers of a space, cached for KEPT_S.

        If the count fails or takes too long, log a warning and return None.
        """
        with self._lock:
            if time.monotonic() >= self._until_s:
                self._kept = self._count(JobStore(self._client, places))
                self._until_s = time.monotonic() + KEPT_S
            return self._kept

    def _count(self, store: JobStore) -> JobNumbers | None:
        """Start or join a count. Return None if it fails or takes longer than `ANSWER_S`."""
        try:
            if self._counting is None or (
                self._counting.done() and time.monotonic() > self._stale_s
            ):
                self._counting = self._loop.start(count_jobs(store, self._cache))
                self._stale_s = time.monotonic() + STALE_S
            if wait([self._counting], ANSWER_S).done:
                finished_count = self._counting
                self._counting = None
                return finished_count.result()
            reason = f"counting takes more than {ANSWER_S:g} s"
        except CoordError as error:
            reason = str(error)
        log.warning("this scrape omits the cluster-wide job metrics", why=reason)
        return None
