"""The internal exception of the store, which contains the error reply.

The machine catches it, undoes the changes of the operation, and returns the reply.
"""

from coord.errors import ErrorCode
from coord.protocol.requests import ErrorReply


class Rejection(Exception):
    """An operation is refused because of the store's state, and has no effect."""

    def __init__(self, code: ErrorCode, detail: str = "") -> None:
        super().__init__(code, detail)
        self.reply = ErrorReply(int(code), detail)
