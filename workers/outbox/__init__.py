"""Jobs, pipelines, signals and schedules that take effect only if a database transaction commits.

A program writes a row on its own database connection (outbox.py). A relay applies the rows and
deletes them (relay.py), in the order of their calls (applying.py, transactions.py). A receipt in
the cluster prevents a row from being applied twice (receipts.py). rows.py defines the table and the
rows, and reading.py finds the jobs in it for a cancellation.
restrictions.py decides which rows are accepted, databases.py adapts the database drivers,
database_urls.py parses their URLs, and connection.py applies timeouts. plain_databases.py describes
a database for the relay of a worker.
"""
