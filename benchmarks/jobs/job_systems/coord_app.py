"""coord's side of the comparison: the application its workers load."""

from benchmarks.jobs.job_systems import small_jobs
from coord.workers.app.app import App

app = App()
argument = int

noop = app.job(name="noop", result_ttl=3600)(small_jobs.noop)
small_io = app.job(name="small_io", result_ttl=3600)(small_jobs.small_io)
