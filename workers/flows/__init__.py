"""Durable functions: jobs that record their steps, and continue by replay on any worker.

The API:
  flow, async_flow  the API, and the code that performs the I/O of a run
  base, errors      what `Flow` and `AsyncFlow` share; their exceptions
  replay/           what each call of the API does, as generators of effects (no I/O)
  repeat            the rounds of `flow.repeat`
  older_loop        the iterators of `flow.loop`, for jobs that were recorded with it
  deadlines         converts durations and times to Unix milliseconds

Steps:
  steps         the name, arguments and captured variables of a step
  step_options  the options of a step
  step_threads  the threads in which async functions run their blocking steps
  step_work     waits for the work that a failed or cancelled step has started

Async functions:
  scheduler, tasks  the tasks of an async function: their order, and their cancellation
  asyncio_hooks     makes asyncio's tasks and timers durable
  pending_call      detects a forgotten `await`

What is recorded:
  journal, records   the records of one job: in memory, and as stored (no I/O)
  note_codes         the stored codes of notes and decisions
  error_text         messages and tracebacks of exceptions, as they are recorded
  plain_values       values as plain msgpack
  values             values with their classes and codecs
  ordered_sets       sets that every process iterates in the same order
  identity, digests  hashes of arguments

Reading the application's code:
  source          finds the line that made a call
  except_clauses  finds the classes that a function catches
  loop_syntax     finds loops and calls
  reachable       finds the code that a function can call, and its imports
  foreseen_waits  finds the waits for signals in a function's source code

In the worker process:
  messages       requests from the child process to its worker
  recorder       the worker's side: reads and writes under the claim of the job
  child_retries  ends the default retries of children before the deadline of their parent
  older_children  finds the functions that share a child job without being recorded as its owners
  running_steps  the steps that a function is running now
  waker          wakes functions whose signals, jobs or fixes have arrived
  shared_outcomes  keeps the outcomes of the jobs that a function shares with other callers
  suspensions    the index of suspended jobs
  retention      forwards the signals of finished functions, and deletes expired histories

For clients and commands:
  store          inspects and repairs journals for clients and commands
  history        converts records to `HistoryEntry` objects
  search         finds functions by their state, and by the signal that they wait for
  check          replays waiting jobs against a release, without any effect
  plaintext      refuses unencrypted signals and answers for an encrypted job
  dead_children  retries dead child jobs before a pipeline retries their parent
  stopped_children  stops child jobs with the pipeline of their parent, and returns them at a retry

What the rest of the framework must know about them is in `coord.workers.jobs.lifecycle.durable`.
"""
