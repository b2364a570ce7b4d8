"""Job functions, calls, handles, contexts and hooks. `App` itself is in `coord.workers.app`.

Declaring and running:
  function             a declared job function
  call                 a call of it with its options, and the job that is built from it
  foreign_tasks        accepts a Django task in place of a job function
  task_arguments       reads both stored forms of such a task's arguments
  batch_function       a function that processes many jobs in one call
  name_conflicts       detects job functions of different modules with the same name
  own_modules          tells the application's modules from libraries, and resolves their imports
  context, log_fields  what a running job can use
  hooks, runnable      code around jobs, and a function ready to run within it

Arguments and results, whose values `coord.workers.values` converts:
  arguments  checks and converts arguments
  hints      resolves the type hints of a function

Following an enqueued job:
  handle, timeouts  the result of an enqueued job, and why it is late
  publications      the state and streams that a running job publishes
  job_log           reads and follows the whole log of a job
  job_progress      the status that a web application can show to the job's owner
  driven            a store whose jobs run only while somebody waits, as in the test kit

Calling a function without its code:
  catalog          looks up declarations by function name
  published        the options and signatures that workers publish
  shapes, schemas  the types of arguments as plain data, and as JSON Schema
  schema_check     checks a value against such a schema

Attributes of the public classes:
  lazy             attributes that are created on first use
  migration_hints  suggests the equivalent when code uses the API of another job queue
"""
