"""The error for arguments that do not fit a job function, or cannot be stored."""

from collections.abc import Callable, Mapping

from coord.errors import Misuse


class BadArguments(Misuse):
    """The arguments do not match the job function's signature. Nothing was enqueued."""


def not_kept(
    job: str, args: Mapping[str, object], encode: Callable[[object], bytes], error: Exception
) -> BadArguments:
    """Return the error for arguments that cannot be encoded; it names the first of them.

    Args:
        job: the name of the job function.
        args: its arguments.
        encode: encodes one value, or raises an exception.
        error: what encoding all of them raised.
    """
    for name, value in args.items():
        try:
            encode(value)
        except (TypeError, ValueError, OverflowError, RecursionError) as reason:
            return BadArguments(f"{job}: argument {name!r} cannot be stored: {reason}")
    return BadArguments(f"{job}: its arguments cannot be stored: {error}")
