"""The worker process: it claims jobs and records their outcomes, but never runs their code.

worker, settings       the process, which starts a new session when one is lost
session                joins the next three folders, which a job passes in this order
claiming/              takes jobs from the queues
running/               decides when a claimed job starts or stops
committing/            stores the outcomes
children/              the child processes, in which the jobs run
membership/            the worker's part in its fleet
session_context        what the parts of a session share: its tasks and its held jobs
held_job, held_call    a claimed job with its `Decision`; a call of a batch function
held_bytes             limits the size of prefetched jobs and uncommitted outcomes
queue_slots            the slots of single queues, and how many jobs a worker can run from each
spawn_pages            keeps the jobs that an attempt spawns, if they are many
job_features           keeps the code for other than plain jobs until its first use
attempt_stop           why an attempt is stopping
shutdown               ends the worker after its jobs, within a grace period, or immediately
telemetry, outage_log  counters and the log
"""
