"""Limits on concurrency and rate: the steward admits parked jobs as their limits allow.

Definitions:
  rule, store  a limit, and `LimitStore`, which sets and reads it
  kind         writes a rule, also for `coord.workers.reconcile`
  pauses       stops the admissions of a limit temporarily
  quotas/      how much a queue or a job space may hold

Deciding which job may start:
  backlog, lanes  which parked job is next (no I/O)
  tickets         the IDs of parked jobs, sorted by priority and arrival
  queue_access    which queues let jobs start
  usage           how much room each limit has, from the next three modules (no I/O)
  rule_table      the rules and pauses
  admitted_jobs   the slots in use
  rate_buckets    the tokens left
  bucket          the arithmetic of one bucket of tokens (no I/O)
  fair_windows    how many jobs a fair limit admits, from the slots of the workers (no I/O)
  terms           the conditions under which a job is admitted (no I/O)
  token_log       tokens that producers have taken without the steward (no I/O)
  default_costs   the cost of a job that omits its cost argument
  demand          estimates how many jobs a rate would admit with more workers

Admitting jobs:
  chore, mirror       the steward's loop, and its copy of the keys
  work_queue          which limits that loop checks next, and when
  fair_turns          keeps ready jobs under a fair limit from being overtaken
  permits, handover   workers pass slots on without the steward
  revoker             parks admitted jobs again that cannot start
  orphans             removes finished jobs from the waiting lines of order keys
  superseded_retries  ends the retry delay of a job that a newer one supersedes
"""
