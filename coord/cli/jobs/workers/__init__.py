"""`coord worker`: runs, lists and stops workers. Their process is in `coord.workers.service`.

worker, worker_start  the group, and `coord worker start`
worker_commands       the commands for running workers
worker_options        converts those options to settings, and runs the worker
early_fork            lets a worker and its children share one import
store_declarations    the command that a worker starts to store what its application declares
"""
