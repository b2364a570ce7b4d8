"""Tools for testing an application's jobs.

kit                          the test kit: no processes, no cluster, a controlled clock
kit_world                    its store, worker, steward and relays
hand_timer, inline_children  its clock, and a child pool without processes
kit_reach, kit_stores        connect an application to it; stores that run jobs during a wait
kit_functions, kit_calls     run job functions with its clock, and fail them on request
unit_context                 a context for calling a job function directly
kit_steps                    fails steps of durable functions on request
kit_outboxes, kit_log        relay its outboxes; send log lines to `logging`
kit_failures, kit_flows      detect unnoticed failures, and nondeterministic durable functions
running_worker               a worker with real child processes, for the length of a block
"""
