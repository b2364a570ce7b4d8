"""Exit codes, so that scripts need not parse messages.

Client commands that are stopped by Ctrl-C or TERM exit with 130 or 143. Servers (`serve`, `up`)
exit with 0, because this is how they are stopped normally.
"""

from enum import IntEnum

from coord.errors import CoordError, MaybeDone, Misuse, NotDone, Unavailable


class ExitCode(IntEnum):
    """Exit codes of `coord`."""

    OK = 0  #: done
    NOT_DONE = 1  #: no effect: refused by the store, or a file is damaged
    MISUSE = 2  #: invalid command line or request
    MAYBE_DONE = 3  #: the answer was lost; check before you repeat
    UNAVAILABLE = 4  #: no leader, no node reached, or no disk space; try again later
    INTERRUPTED = 130
    TERMINATED = 143


HELP = (
    "Exit codes: 0 success, 1 failed with no effect, 2 invalid usage, 3 outcome unknown "
    "(check before you retry), 4 unavailable."
)


def exit_code(error: CoordError) -> ExitCode:
    """Return the exit code that answers "did it happen?" for `error`."""
    match error:
        case Misuse() if not isinstance(error, NotDone):  # a malformed id is an unknown job
            return ExitCode.MISUSE
        case MaybeDone():
            return ExitCode.MAYBE_DONE
        case Unavailable():
            return ExitCode.UNAVAILABLE
        case _:
            return ExitCode.NOT_DONE
