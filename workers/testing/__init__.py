"""Tools for testing an application's jobs. coord's own simulators are in `coord.simulation`.

kit                          the test kit: no processes, no cluster, a controlled clock
kit_world                    its store, worker, steward and relays; the other `kit_*` are its parts
hand_timer, inline_children  its clock, and a child pool without processes
running_worker               a worker with real child processes, for the length of a block
"""
