"""Jobs in the store: the base of the job framework. Read the first three rows first.

job, options                    a job as stored, and the table of its options
keys                            the layout of all keys
states, transitions             the states of a job, and each change as a transaction (no I/O)
store                           `JobStore`, the front of the next three rows
enqueue, debounce, spawns       creating jobs
lookup, listing, search, waits  reading jobs, and waiting for their end
cancellation, wakeup, purge     changing and removing jobs
quota, quota_usage, quota_guard how much a queue may hold, and how a producer keeps to that
receipts                        what makes a repeated request harmless
isolation                       the keys and groups that belong to one queue
bulk_transitions                the most frequent transitions, for many jobs in one operation
format_level, functions         what the living workers support, for rolling upgrades
"""
