"""How jobs are stored and changed. Start with the modules in the first three rows.

job, states           a job as stored, and the table of its states
keys                  the layout of all keys
store, job_space      `JobStore`, and the client, keys and clock that all its parts share
fields/               the values in a job's fields, such as names, headers and tracebacks (no I/O)
calls/                a job before it is enqueued: its options and their checks (no I/O)
families/             a job and the jobs that it has started: their index, counts and stops
lifecycle/            each change of a job's state as a transaction
queries/              finding, listing and awaiting jobs
operations/           enqueuing, changing and removing jobs
admission/            how enqueuing enforces quotas and limits
fleet/                what the live workers support, and holds that stop them from starting
run_info              the run of a schedule or pipeline that a job belongs to
logs, checkpoints     the live log of a running job, and its saved position
log_pages, log_text   the stored pages of long logs, and their joined text
quota, queue_names    how much a queue may hold; the names of the queues
activity              the log of the changes that people make
activity_words        the actions in that log, in plain words
role_fallback         omits the optional parts of a transaction that a role may not write
waiting_rows          how the store asks an application for the jobs in its outboxes
interfaces            the methods of a client that the job framework uses
errors, concurrently  the exceptions; processing many jobs at a time
"""
