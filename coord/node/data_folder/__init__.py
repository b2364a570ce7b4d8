"""Initializes, restores and repairs a member's data folder, and reads it offline."""
