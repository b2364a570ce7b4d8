"""Points in time on the command line; without an offset, they are in the local time zone."""

import re
from datetime import datetime

import click


def moment(text: str, option: str) -> datetime:
    """Return the time that `text` names, such as 2026-12-31T23:00 or 2026-12-31T23:00+01:00.

    Args:
        text: the time, in ISO 8601; without an offset, in the time zone of this machine.
        option: the option that takes it, for the error.

    Raises:
        UsageError: the text is not a time, or this machine cannot convert it.
    """
    try:
        parsed_time = datetime.fromisoformat(text)
    except ValueError:
        raise click.UsageError(
            f"{option} {text!r}: expected a time such as 2026-12-31T23:00 or 2026-12-31T23:00+01:00"
        ) from None
    try:
        return parsed_time if parsed_time.tzinfo else parsed_time.astimezone()
    except OverflowError, ValueError:
        raise click.UsageError(f"{option} {text!r}: too far in the past or future") from None


def past_moment(given: str, option: str) -> datetime:
    """Like `moment`, but a bare 14:02 means today, and an ambiguous local time is refused."""
    text = given.strip()
    if re.match(r"\d\d?:", text):
        hour, rest = text.split(":", 1)
        text = f"{datetime.now().astimezone().date()}T{hour:0>2}:{rest}"
    parsed_time = moment(text, option)
    typed = datetime.fromisoformat(text)
    if typed.tzinfo is None and (other := typed.replace(fold=1).astimezone()) != parsed_time:
        raise click.UsageError(
            f"{option} {given!r}: this local time is ambiguous because the clocks change; write "
            f"{parsed_time.isoformat()} or {other.isoformat()}"
        )
    return parsed_time
