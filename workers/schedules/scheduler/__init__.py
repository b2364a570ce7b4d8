"""How scheduled times become runs. Begin with `plan`.

plan, pending_intervals          decide the next step, and which scheduled times wait (no I/O)
merging                          lets consecutive waiting times share one run (no I/O)
chore, starting                  the steward's loop, and the transaction for each decision
cache                            the steward's copy of all schedules
incomplete_actions               keeps the edits of a killed import from taking effect
stored_form                      the state of a schedule as it is stored and shown
older_states                     the fields of that state that earlier releases used
runs, intervals                  the history of runs, and the record of each interval
rerun_decision                   decides whether a scheduled time may run again (no I/O)
repairs, outdated                prepares such a run; marks the runs that are outdated
replaced_runs                    removes the dead job and the child jobs of the earlier run
recomputation/                   reruns outdated runs automatically
approval_waits                   lets other runs start while one waits for an approval
beat_queues                      postpones the schedules of a Celery beat that has stopped
periods                          the period that a new run covers
ledger_rows                      records why a step or an edit has dropped scheduled times
misses                           records missed scheduled times until they are run
deadlines, expiry                reports late runs; deletes a schedule after its last run
unfinished_runs                  finds and cancels unfinished runs
spawned_jobs                     stops and resumes the jobs that a run has spawned
corrections                      prepares a run that goes only to the rest of an earlier one
requested_runs                   what the steward does for a role that may not write to queues
"""
