"""The web console for jobs, and its JSON API.

server, application        the HTTP server, and the ASGI application
api/                       the routes, one module per resource
v1/, bearer                the API for programs, and its tokens
idempotency                receipts for the header Idempotency-Key
pages/, static_files       what the browser runs, and how it is served
console, responses         what the routes share: stores, request bodies, errors
coordination/              reads keys, their changes, and locks
days, run_grid             due times and outcomes of schedules, day by day
step_attempts              the attempts of durable steps, from the history of their records
sessions, request_guard    authentication, and protection against other sites
live_feed, overview_cache  reads and watches that all pages of a user share
"""
