"""Test doubles and small worlds for unit tests of jobs, pipelines and schedules."""
