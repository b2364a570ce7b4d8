"""Takes jobs from the queues.

intake                  connects the other modules, and decides which claimed jobs may start
plain_jobs              recognises the jobs that use no feature, and so skip the checks for features
room                    tells how many jobs the worker can take
claimer, announcements  claim jobs, and watch for jobs that need a separate claim
unrunnable_jobs         leaves jobs to the workers that can run them
foreign_jobs            recognises the jobs of another application with the same function name
circuit_breaker         keeps a worker on which a function fails from taking all its jobs
run_periods             adds the period to jobs that are older than their schedule's `covers`
scheduled_retries       stops or postpones a retry because of its schedule
older_set_aside         gives a run that 0.13.0 has set aside its overlap lock again
scheduled_keys          lets the job of a schedule or stage hold its function's unique key
blocked_jobs            tells whether the holder of such a key waits for the job's order key
kept_slots              keeps a slot under a limit for the job that follows
reclaim, losses         claim the jobs of a lost lease again; what is known about lost workers
"""
