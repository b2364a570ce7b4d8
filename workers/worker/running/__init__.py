"""Decides when a claimed job starts or stops.

runner                        connects the other modules
dispatcher                    gives jobs to the children in order
gatherer, pending_batches     collect the jobs of batch functions
isolation                     keeps a job from being ended by the crash of another (no I/O)
claim_records, start_reports  record starts and checkpoints; tell the steward of starts
start_group                   lets recorded starts and outcomes of instant jobs share a log entry
job_requests, canceller       watch requests about running jobs, and cancel them
progress_watch                stops attempts that exceed their `progress_timeout`
run_reads                     records whether a late run has read its day or its interval
log_writer                    stores the pages of long logs
pipeline_stops, family_stops  hold back the jobs of pipelines and of families that were stopped
outage, grace_period          what becomes of jobs in an outage, and at a shutdown
"""
