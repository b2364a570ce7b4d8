"""Lets a recipe learn which values the code that it runs is about to write.

The store does not record who has written a key. A recipe that must tell its user's own writes from
those of others sets this variable in the context of the user's code.
"""

from collections.abc import Callable
from contextvars import ContextVar

put_observer = ContextVar[Callable[[bytes, bytes], None] | None]("put_observer", default=None)
"""Called with the key and the value of each put that is built in this context, on any thread."""
