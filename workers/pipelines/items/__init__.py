"""Keeps a rerun of a period from repeating the effects of its earlier runs.

The rule: a job gets a new idempotency key for an item only if the stage's declaration or a person
has said that this is right.

history            decides, when a stage opens, how it treats the work of earlier runs
comparison         compares the items of a stage that has an `item_key` with their records
canonical_form     the form in which their arguments are compared
encoded_constants  keeps encrypted constants comparable when a schedule is stored again
vanished           remembers the items that a rerun no longer has, for the doctor
retention          deletes the records of periods that can no longer be recomputed

The jobs write the records; see `jobs.lifecycle.item_records`.
"""
