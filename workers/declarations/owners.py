"""Which application a source belongs to, because two applications can have the same name.

An application records itself under SPACE/release/SOURCE/owner when it stores its declarations. A
later one is a release of the same application if it has one of the recorded job functions, or runs
from the same file on the same machine. Any other application must leave the source alone.
"""

import socket
from collections.abc import Iterable
from typing import Self

import msgspec

from coord.recipes.parts.decoding import UNREADABLE

_FUNCTIONS_SHOWN = 3


class Owner(msgspec.Struct, frozen=True, kw_only=True):
    """What identifies an application.

    Attributes:
        functions: the sorted names of its job functions.
        host, file: where the application is created; the file is "" if it is unknown.
    """

    functions: tuple[str, ...]
    host: str
    file: str

    @classmethod
    def here(cls, functions: Iterable[str], file: str) -> Self:
        """Describe an application that runs on this machine."""
        return cls(functions=tuple(sorted(functions)), host=socket.gethostname(), file=file)

    def is_same_application(self, later: Owner) -> bool:
        """Tell whether `later` is a release of this application."""
        if later.file and (self.host, self.file) == (later.host, later.file):
            return True
        if not self.functions:
            return not later.functions
        return not set(self.functions).isdisjoint(later.functions)

    def __str__(self) -> str:
        names = ", ".join(self.functions[:_FUNCTIONS_SHOWN]) or "none"
        more = ", ..." if self.functions[_FUNCTIONS_SHOWN:] else ""
        return f"{self.file or 'an application'} on {self.host} (jobs: {names}{more})"


def decode_owner(stored: bytes) -> Owner | None:
    """Return a stored owner; None if it is unreadable."""
    try:
        return msgspec.json.decode(stored, type=Owner)
    except UNREADABLE:
        return None
