"""Who has done what to jobs, queues, schedules and the like."""
