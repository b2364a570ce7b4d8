"""The worker process: it claims jobs and records their outcomes, but never runs their code.

worker, settings        the process, which starts a new session when one is lost
session                 joins the parts below, which a job passes in this order
claimer, announcements  claim jobs, and hear of those that need a claim of their own
gatherer                collects the jobs of batch functions
dispatcher, child_pool  run claimed jobs in child processes
launcher                starts those processes, or has them forked (`forked_transport`)
read_pause              lets the answers of a busy child collect
settlement, committer   turn outcomes into transactions, and send them
canceller, shutdown     end jobs early
"""
