"""The commands for jobs. `coord job` is here, and the others are in the folders.

job                                  the group
job_list, job_show                   list jobs, and show one
job_logs, job_codecs                 show logs, and the codecs in use
job_actions                          cancel, retry and delete jobs
job_submit, job_run, job_move        enqueue a job, run it here, or move it
job_wait, bars                       wait for jobs, with progress bars
job_flows, job_history               the commands for durable functions
job_check, waiting_work              checks a new release against the waiting work
job_log_budget                       `coord job log-budget`
console, outbox                      `coord console` and `coord outbox`
workers/, schedules/, pipelines/     `coord worker`, `schedule` and `pipeline`
build                                `coord build`
queues/                              `coord queue`, `gate`, `limit` and `quota`
declarations/                        `coord apply`, `diff`, `export` and `subscription`
health/                              `coord doctor`, `top`, `errors`, `activity` and `acknowledge`
parts/                               the options and connections that these share
"""
