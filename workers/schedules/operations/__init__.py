"""The parts of `ScheduleStore`, one for each subject.

reads       finds and lists schedules; the base of the others
edits       creates, changes, pauses and removes one
bulk        acts on many, and imports and exports them
occurrences sends, skips and moves single occurrences
runs        starts, lists, signals and stops runs
backfills   runs the due times of a past period
"""
