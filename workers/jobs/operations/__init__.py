"""Enqueues, changes and removes jobs.

enqueue, debounce, spawns  create jobs, or join one that waits
receipts                   what makes a repeated request harmless
filling                    marks that only some jobs of a batch are enqueued yet
wakeup, signals            let a waiting job go on
moves                      gives a job another queue or priority
cancellation, purge        end one job; remove many
"""
