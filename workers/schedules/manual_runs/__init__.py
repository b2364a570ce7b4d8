"""Runs that a person asks for: a single run, or a backfill of a past period.

single_run          starts a single run on request
overdue             a run in place of an overdue one
backfill_plan       selects the scheduled times of a backfill
backfills           starts, pauses and cancels backfills
covered_holes       keeps a repair from repeating an occurrence that runs at another time
continuations       continues a run whose spawned jobs were stopped or have failed
lookup              reads a schedule, its past scheduled times and its intervals
run_arguments       validates the days and parameters of manual runs and backfills
skipped_intervals   the skipped times of a pipeline, which are listed as missing
days                a signal to a day, and marking one as done
"""
