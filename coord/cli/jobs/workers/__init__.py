"""`coord worker`: runs, lists and stops workers.

worker, worker_start                    the group, and `coord worker start`
worker_process                          sets up and runs a worker from those options
early_fork                              lets a worker and its children share one import
declaration_keeper, store_declarations  store what the application declares
worker_relay, relay_threads             the relay of a worker, in a process or on threads
init_process                            process 1 of a container
failed_start                            reports an application that cannot be imported
declaration_warnings                    warns of misspelt names in declarations
reload, until_empty                     `--reload` and `--until-empty`
new_release                             `systemctl reload`
suspended_replays                       wakes suspended jobs after a reload
"""
