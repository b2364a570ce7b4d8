"""A constant of the listener of a child, from when it checked regularly whether a job runs."""

IDLE_LOOKS = 2
