"""Handles client requests in a node: logins, writes, reads and watches. Start at frontend.py."""
