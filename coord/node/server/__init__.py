"""Ports, logging and metrics of a real node process. The simulator does not use these."""
