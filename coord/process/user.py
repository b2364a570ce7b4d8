"""Default names: of the person who makes an edit, and of the process that holds something."""

import functools
import getpass
import os
import socket
from contextvars import ContextVar

on_behalf_of: ContextVar[str] = ContextVar("on behalf of", default="")
"""The person whom a login proxy has named for the current request. It grants no permission."""


@functools.cache
def this_person() -> str:
    """Return the user of this process and its machine: USER@HOST."""
    try:
        user = getpass.getuser()
    except OSError, KeyError:  # no entry for this user id
        user = "?"
    return f"{user}@{socket.gethostname()}"


def process_name() -> str:
    """Return the machine and the ID of this process: HOST-PID."""
    return f"{socket.gethostname()}-{os.getpid()}"
