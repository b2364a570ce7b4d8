"""Jobs, pipelines, signals and schedules that take effect only if a database transaction commits.

A program writes a row on its own database connection. A relay applies the row, and deletes it. A
receipt in the cluster prevents a row from being applied twice.

outbox                    `Outbox`, which writes rows
checking, restrictions    whether the cluster would refuse a row; which rows an outbox accepts
rows, transactions        the table and its rows; which rows belong to one transaction
relay                     `Relay`, which takes rows from the table in batches
applying, steps           applies a batch once and in order; divides it into steps
receipts, bulk_signals    enqueue many jobs, and send many signals, with their receipts
reading                   finds the jobs that a cancellation names in the table
databases, database_urls  adapt the database drivers, and parse their URLs
connection                a connection with timeouts
plain_databases           describes a database for the relay of a worker
"""
