"""Fault tests with real processes: `cluster` for the store, `jobs` for the job framework."""
