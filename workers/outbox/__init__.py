"""Jobs that are enqueued if, and only if, a transaction of a database commits.

A program writes a row on its own database connection (outbox.py). A relay enqueues the rows and
deletes them (relay.py). A receipt in the cluster prevents a row from being enqueued twice
(receipts.py). rows.py defines the table and the row order. restrictions.py decides which rows are
accepted, databases.py adapts the database drivers, database_urls.py parses their URLs, and
connection.py applies timeouts. plain_databases.py describes a database for the relay of a worker.
"""
