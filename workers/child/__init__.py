"""The child process of a worker: the only place where the code of jobs runs.

Running jobs:
  sequential, concurrent  the two runners: one job at a time, or several
  attempt, batch          one call of a job function, from encoded job to outcome
  job_context             progress, cancellation and spawned jobs of a running attempt
  spawned_jobs            keeps those jobs, and sends them in pages if they are many
  job_functions           the interface of job functions, and their description for the worker
  relay_description       what the relay of the worker needs to know of the application
  loaded_code             the folder and files of the application, for reloads
  result_encoding         encodes what a job function returns
  losses                  tells hooks of lost attempts and of stored outcomes

The process:
  process, programs       the state of the process, and the programs that jobs start
  channel, declarations   the pipes to the worker; stores declarations for it
  template                the process from which the first children are forked, without `preload`
  fork_server             the process from which children are forked, with `preload`
  inheritance             what those forks must not share: files, random numbers
  patching, foreign_loop  replace standard functions; tolerate a library's suspended event loop

Logs and errors:
  capture, log_lines  what jobs print and log
  program_output      the output of the programs that jobs start
  paged_log           sends long logs to the worker in pages
  gevent_support      lets thread jobs run as greenlets
  loggers             saves and restores the settings of the child's loggers
  stacks              the stack trace of a job that is about to be killed
  crash_stacks        the stack trace after a segmentation fault
  exception_text      formats exceptions safely
  breakpoints         explains why `breakpoint()` does not work in a worker

Work that an attempt leaves running:
  work_tracking     records the threads, tasks, pool calls and programs of each attempt
  started_work      waits for that work when an attempt does not succeed
  given_up_work     records that a job has cancelled that work, or stopped waiting for it
  started_programs  the programs among that work
  kept_objects      whether a module keeps such a program for later jobs
  background_work   whether an idle child still has such work, and so must not exit
  pool_backlog      whether a call in a pool delays other calls
"""
