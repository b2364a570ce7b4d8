"""Jobs that are enqueued if, and only if, a transaction of a database commits.

A program writes a row on its own connection (outbox.py). A relay enqueues the rows and deletes them
(relay.py). A receipt in the cluster keeps a row from being enqueued twice (receipts.py).
rows.py has the table and the order of its rows, restrictions.py which rows are accepted,
databases.py the drivers, and connection.py the time limits.
"""
