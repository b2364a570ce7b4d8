"""Enqueues, changes and removes jobs.

enqueue, debounce, spawns  create jobs, or join one that waits
fan_outs                   stores and enqueues spawned jobs that are too many for one transaction
paged_jobs, fan_out_tags   read the jobs that a fan-out has left, and cancel those with a tag
unsent_jobs                finds the recipients that a stopped run has missed
bulk_enqueue, bulk_cancel  create and cancel many jobs in few transactions
collisions                 whether a call really duplicates the job that holds its unique key
standbys                   handles a `keep` call that finds a failing job
older_keys                 finds jobs whose unique key an earlier release made differently
ownership                  joins a child job, and cancels it when its last owner gives it up
shared_spawns              stops a spawned job with a unique key, unless other callers need it
old_children               keeps child jobs of an earlier run from overwriting newer results
receipts                   idempotency keys, which make a request safe to repeat
ids                        finds the job for the id of a row in an outbox
rehearsal                  finds out whether a change would be refused, without making it
filling                    marks that only some jobs of a batch are enqueued yet
wakeup, signals            resume a waiting job
last_attempts              ends the retries of a failing job
moves                      gives a job another queue or priority
cancellation, purge        end one job; remove many
row_cancellation           cancels jobs that still wait in an outbox
joint_cancellation         cancels a list of jobs, with one stop for each family
stop_reach                 finds the descendants that a cancellation stops or spares
counted_cancellation       adds those counts to a cancellation by ID
tag_cancellation           cancels by tag, and previews that
cancelled_jobs             the answer of that cancellation
tag_selection              selects the jobs for a cancellation by tag, parents first
dead_marks                 excludes the dead jobs of a cancelled tag from retries
kept_tags                  excludes the jobs of a cancelled tag from continuations
"""
