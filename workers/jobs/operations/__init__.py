"""Enqueues, changes and removes jobs.

enqueue, debounce, spawns  create jobs, or join one that waits
collisions                 whether the job that has a unique key can stand for a call
ownership                  joins a child job, and cancels it when its last owner gives it up
receipts                   what makes a repeated request harmless
ids                        finds the job for the id of a row in an outbox
filling                    marks that only some jobs of a batch are enqueued yet
wakeup, signals            let a waiting job go on
moves                      gives a job another queue or priority
cancellation, purge        end one job; remove many
"""
