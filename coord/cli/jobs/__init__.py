"""The commands for jobs, workers, schedules, pipelines, gates and limits."""
