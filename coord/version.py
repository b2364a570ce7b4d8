"""The version of coord; a test compares it with the one in pyproject.toml."""

VERSION = "0.14.0"
