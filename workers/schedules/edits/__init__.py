"""Edits of a single schedule, with their checks, history and undo.

edits, history      the transaction of an edit; versions and their undo
editable            the schedules to which a role is limited
removed             lists removed schedules
retries             whether a dead job may still be retried
older_occurrences   the occurrence records that edits of earlier releases lack
occurrence_status   whether an occurrence still needs a run
occurrence_edits    skips, moves and restores single occurrences
send_once           whether a new time runs an occurrence again by default
repeated_sends      who gets a partly sent push at a new time
coverage_checks     checks `covers` against the rule and the upstream schedules
input_checks        refuses a gate that could open on the input of another run
long_waits          warns of a wait for the coming night
kind                schedules that a program or a file declares
"""
