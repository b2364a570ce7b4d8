"""Simulates the job framework on whole clusters, with workers, stewards, programs, and checks."""
