"""Health and Prometheus metrics of a worker.

server      the HTTP endpoints
metrics     the metrics of one worker, and those of all jobs
job_counts  counts all jobs, in the steward only
last_runs   the last success of each schedule
"""
