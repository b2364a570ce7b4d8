"""The current state of queues, workers and schedules, for `coord top`, the console and the metrics.

reader, values, text  the overview: reading it, its types, its tables
blocked_work          the work that waits for failing jobs
demand                the jobs that need a worker, for autoscalers
unrunnable            the jobs that no live worker can run
"""
