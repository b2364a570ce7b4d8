"""Runs a job again after it has ended, when a person asks for that.

retry       retries a dead job
bulk_retry  the stricter checks for a job that was selected in bulk
restore     restores a job that was cancelled or purged by mistake
families    enqueues the stopped or failed members of a family

Automatic retries of a failed attempt are in `coord.workers.worker.committing`.
"""
