"""`App`: the entry point for jobs, durable functions, schedules, pipelines, gates and limits.

The class:
  app          the class, which combines the mixins below
  base         settings, hooks, opening and closing
  connections  one client for each event loop
  producer     enqueuing, handles and results
  job_lookup   finds the job for an ID, also while it waits in an outbox
  operations   starts, signals and schedules as data, which can wait for a commit
  stores       `app.jobs`, `app.flows` and the other blocking stores
  schedules    `app.schedule`, which stores a schedule immediately

Declarations:
  registry        `@app.job` and `@app.batch`
  declarations    `@app.periodic`, and the gates and limits that workers store
  builds          `@app.build`
  event_handlers  the handlers of lifecycle events

Checks for mistakes:
  limit_names      finds misspelt names of limits
  unmatched_names  finds limits, gates and event handlers that apply to nothing
  project          warns projects that share the embedded store
  body_guard       rejects changes in a durable function's body, which replays would repeat

Loading an application:
  load, importing  import an application and its modules by name
  eager_imports    imports in advance what a worker and its children need of coord
  empty            the default application, which has no job functions
  django_setup     sets up Django, and manages the database connections of jobs
  mysql_writes     finds uncommitted writes for `django_setup`

The API for use inside job functions is in `coord.workers.functions`.
"""
