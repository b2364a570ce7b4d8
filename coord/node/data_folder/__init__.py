"""The data folder as a whole: its first start, restoring, reading offline, and repairs."""
