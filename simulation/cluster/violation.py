"""The error raised by all checks: a guarantee was violated."""


class Violation(AssertionError):
    """A guarantee was violated; the message says which one and where."""
