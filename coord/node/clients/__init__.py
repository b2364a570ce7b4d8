"""The clients part of a node: log-ins, writes, reads and watches. Start at frontend.py."""
