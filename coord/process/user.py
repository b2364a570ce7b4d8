"""The name recorded with an edit that nobody signed."""

import functools
import getpass
import socket


@functools.cache
def this_person() -> str:
    """Return the user of this process and its machine: USER@HOST."""
    try:
        user = getpass.getuser()
    except (OSError, KeyError):  # no entry for this user id
        user = "?"
    return f"{user}@{socket.gethostname()}"
