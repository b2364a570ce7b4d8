"""What 0.2.0 had as `ROUTES` in the module of each resource, and as `API`; see `old_names`."""

from coord.workers.console import routes
from coord.workers.console.api import (
    calendar,
    celery,
    gates,
    job_results,
    jobs,
    live,
    overview,
    pipelines,
    queues,
    runs,
    schedules,
    stages,
    workers,
)
from coord.workers.console.routes import released_routes

API = (routes,)
CALENDAR = released_routes(calendar)
CELERY = released_routes(celery)
GATES = released_routes(gates)
JOBS = released_routes(job_results, jobs)
LIVE = released_routes(live)
OVERVIEW = released_routes(overview)
PIPELINES = released_routes(pipelines, stages)
QUEUES = released_routes(queues)
SCHEDULES = released_routes(schedules, runs)
WORKERS = released_routes(workers)
