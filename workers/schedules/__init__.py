"""Schedules: jobs and pipelines that the steward starts once for each scheduled time.

schedule, checks, keys   a schedule, its validation, and its keys
settings, setting_types  a schedule as the flat settings that people give
job_settings, message    the job of a schedule, and the text by which people know it
argument_types           the classes of that job's arguments
job_keys                 that job's unique key, if workers cannot compute it
older_defaults           the defaults with which earlier releases stored a declaration
fate_names               the published names for what became of a scheduled time
store                    `ScheduleStore`, the entry point to the packages below
store_methods/           the methods of that store, by subject
pauses/                  pauses and skips (no I/O)
scheduler/               how scheduled times become runs: the steward's part
occurrences/             the identity of each occurrence through edits (no I/O)
edits/                   edits of one schedule, their history and undo
manual_runs/             single runs on request, and backfills
stop_runs                stops the unfinished runs of a paused or removed schedule
bulk_actions/            bulk actions, each with one undo
queries/                 lists of schedules, and of the scheduled times of a day
sheets/                  schedules as the rows of a spreadsheet
"""
