"""Sends the findings of `coord doctor` to people. This package implements `coord alerts`.

alert, records       an alert, and what a receiver knows about it
check, errors        turn the findings into alerts, with their kinds of errors
series, dead_flows   combine failed runs, and dead durable jobs
blind_spots          what a check cannot observe
debounce             ignores brief changes
tracking, changes    decide what a receiver has not been told yet
message, sender      format and send that
receivers/           webhooks, pagers and Apprise
record_store         stores the records in the cluster
state_file           keeps the unsaved records on the local disk
election             elects the sender
monitor              repeats these steps
"""
