"""The HTTP API for programs, under `/api/v1`.

jobs, job_results, pipelines, backfills  the operations, each module with a list `OPERATIONS`
operation                                how a typed function becomes an operation
options                                  the table of job options, as a request body
openapi, routes                          the description and the routes of all operations
"""
