"""The program that `coord worker start` runs: a `Worker`, and the tasks that run alongside it.

worker_process               starts and stops the worker and all of the following
declaration_keeper           stores what the application declares
declaration_warnings         warns of misspelt names in declarations
worker_relay, relay_threads  the relay of a worker, in a process or on threads
stand_in, stand_in_steward   a process that acts as the steward after an upgrade in place
failed_start                 reports an application that cannot be imported
reload, until_empty          `--reload` and `--until-empty`
new_release, release_check   reloads, and whether they have reached the current release
suspended_replays            wakes suspended jobs after a reload
"""
