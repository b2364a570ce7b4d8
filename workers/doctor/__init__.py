"""The health checks of jobs, for `coord doctor`, the console, the metrics and the alerts.

From facts to a report:
  facts, run_health           read the data that the checks need
  findings                    runs the checks; those for members are in `coord.doctor`
  isolation                   reports a check that fails
  causes                      groups effects under their cause
  acknowledgements, problems  acknowledged problems, and `ProblemStore`
  report                      the findings as text, as JSON and as an archive

Stalled work:
  backlog           decides whether pending work is stalled (no I/O)
  waiting_backlogs  reads the jobs that are ready, parked or behind a gate
  started_backlogs  reads the jobs that run, keep failing or snooze
  due_retries       counts the retries that are ready or parked
  run_backlogs      reads the pending work of schedules, pipelines and the steward
  celery_backlogs   reads the queues of Celery
  declared_waits    finds the parked jobs whose wait is intended
  held_slots        names the long-running jobs that hold every slot
  successes         the recent successes of each function

Schedules and pipelines:
  run_findings       lost runs, missed deadlines and failed pipelines
  missed_runs        scheduled runs that did not happen
  waiting_runs       the upstream run or overlap lock that a pipeline waits for
  outdated_runs      the runs whose input has changed since they used it
  earlier_work       outdated runs that were followed by a run with other parameters
  stopped_runs        rejected runs, and corrections for days whose run was cancelled
  replaced_pipelines  runs that still wait although a newer run has replaced them
  missed_corrections  corrections for days that only a removed schedule has processed
  incomplete_runs    the runs that lacked some of their sources
  failing_schedules  schedules whose runs start but never succeed
  partial_runs       runs whose spawned jobs were stopped or have failed
  vanished_items     processed items that a correction has removed
  approvals          gates and pipelines that wait for a signal or an approval

Jobs:
  superseded_jobs  dead jobs whose retry would overwrite newer data
  blocked_keys     the order keys that dead jobs block
  dead_functions   the dead jobs of each function, for alerts
  failed_pushes    dead jobs that are resent from the calendar instead of being retried
  flow_findings    durable functions that need attention
  signal_waits     durable functions that wait for a signal
  disk_usage       the job functions whose data fills a disk
  relays           what the relays of outboxes report, and the findings about that

Recipes:
  declared_recipes  reads which recipes programs use
  recipe_findings   dead items, failing partition items, and services without a usable instance
  setting_findings  settings that running programs reject or ignore

Configuration:
  protection_findings  security options that are off although they would help
  import_failures      workers that could not import their application
  role_findings        roles that are outdated or lack a permission
  shared_names         job functions that two applications declare under the same name
"""
