"""Thresholds of the doctor that earlier releases offered. One patience has replaced them."""

LATE_MS = 10_000
WAITED_MS = 30_000
UNMOVED_MS = 1_000
