"""The web console for jobs, and its JSON API.

server, application        the HTTP server, and the ASGI application
api/                       the operations of the HTTP API, one module per resource
operation, routes, openapi how a typed function becomes an operation, its routes and description
job_options                the options of jobs and the settings of schedules, in request bodies
bearer, idempotency        the headers Authorization and Idempotency-Key
pages/, static_files       the browser code, and the routes that serve it
console, responses         what the routes share: stores, request bodies, errors
coordination/              reads keys, their changes, and locks
run_grid                   the outcomes of a schedule's runs, day by day
step_attempts              the attempts of durable steps, from the history of their records
sessions, request_guard    authentication, and protection against other sites
rights                     the actions that a user's role allows
live_feed, overview_cache  reads and watches that all pages of a user share
"""
