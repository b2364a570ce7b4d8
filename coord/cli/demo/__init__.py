"""Demonstrations, each with its own cluster: `coord demo --help`."""
