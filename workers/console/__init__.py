"""The web console for jobs, and its JSON API.

The server:
  server, application      the HTTP server, and the ASGI application
  address                  opens the socket
  pages/, static_files     the browser code, and the routes that serve it
  console, responses       what the routes share: stores, request bodies, errors
  sessions, request_guard  authentication, and protection against other sites
  allowed_actions          the actions that a user's role allows

The HTTP API:
  api/                        the operations of the HTTP API, one module per resource
  operation, routes, openapi  typed functions as operations with plans; routes and description
  job_options                 job options and schedule settings in request bodies
  bulk_actions                continues an action on many jobs after its request has ended
  bearer, idempotency         the headers Authorization and Idempotency-Key

The data that pages show:
  live_feed, overview_cache  reads and watches that all pages of a user share
  registry_cache             the workers and their functions, for enqueuing and searching
  needs, offers              the problems on the overview, and the actions offered for them
  match, job_times           the filters of a job search; how long jobs wait and run
  chart_marks                the changes that concern a chart
  schedule_answers           schedules, their runs and their upcoming times
  schedule_plans             what a change of schedules would do
  schedule_titles            the titles of schedules that records know only by name
  page_wording               refusals and warnings without flags and Python arguments
  run_grid                   the outcomes of a schedule's runs, day by day
  step_attempts              the attempts of durable steps, from the history of their records
  coordination/              reads keys, locks, settings, services and item queues
"""
