"""Jobs, schedules, pipelines and gates as text and JSON, for commands and the console alike."""
