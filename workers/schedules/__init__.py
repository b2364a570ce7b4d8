"""Schedules: jobs and pipelines that the steward starts once for each due time.

schedule, checks, keys  a schedule, its validation, and its keys
gaps, periods, repeats  skips and pauses until a time; edits that would send twice (no I/O)
requested_runs          runs for a role that may not write to queues
expiry                  deletes a schedule after its last run
listing, message        finds and sorts schedules; the text by which people know one
sheets/                 schedules as the rows of a spreadsheet: export, import, edits of many
day_list, due_times     the due times of all schedules on a day; those of one (no I/O)
store, edits, history   `ScheduleStore`; the transaction of an edit; versions and their undo
stops, switches         pauses and skips apart from the settings, and the changes to them (no I/O)
under_way, unended      what a paused or removed schedule has started, and how that is stopped
requested_stops         the same for a role that may not write to queues
removed                 the schedules that were removed
actions, action_work    actions on many schedules, each with one undo
action_plans            what such an action or its undo would do to each schedule
action_records          their records; `abandoned_actions` settles those that have failed
plan                    decides the next step of a schedule (no I/O)
chore, firing           the steward's loop, and the transaction for each decision
runs, manual_runs       the history of runs; runs on request and backfills
intervals, owed         a record for each interval; the due times that wait for their turn
repairs, outdated       how an interval runs again; the runs that a repair has outdated
days                    a signal to a day, and marking one as done
"""
