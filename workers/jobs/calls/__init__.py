"""Describes and validates a job before it is enqueued. Only `spool` does I/O.

options, option_types  the table of job options, and its form for type checkers
new_job, checks        a job to be enqueued, and the ranges of its values
order                  the store keys that make jobs with the same order key run in sequence
isolation              the keys and groups that belong to one queue
result_references      arguments that stand for large results of earlier stages
spool                  holds the arguments of very many calls in a temporary file
"""
