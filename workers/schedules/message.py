"""Extracts the message of a schedule's job, and the text that a search matches. No I/O.

Both omit secret and encoded arguments, because repeated searches could reveal them.
"""

from collections.abc import Iterator, Mapping

from coord.workers.jobs.fields.encoded import split_encoded
from coord.workers.jobs.fields.secret_patterns import hide_url_secrets, mentions_secret
from coord.workers.schedules.schedule import Schedule

MESSAGE_NAMES = ("text", "body", "message", "content")


def text_of(schedule: Schedule) -> str:
    """Return the message of a schedule's job; "" if the job has no string argument.

    The message is the argument with a name such as `text`, or else the longest string.
    """
    texts = list(_iter_public_texts(split_encoded(schedule.job.args)[0]))
    messages = (
        text for message_name in MESSAGE_NAMES for name, text in texts if name == message_name
    )
    return next(messages, None) or max((text for _, text in texts), key=len, default="")


def details_of(schedule: Schedule) -> dict[str, str]:
    """Return the job's string and string-list arguments, other than its message."""
    plain_args = split_encoded(schedule.job.args)[0]
    text = text_of(schedule)
    texts = {name: argument for name, argument in plain_args.items() if isinstance(argument, str)}
    for name, argument in plain_args.items():
        if (
            isinstance(argument, list | tuple)
            and argument
            and all(isinstance(element, str) for element in argument)
        ):
            texts[name] = ", ".join(map(hide_url_secrets, argument))
    return dict(named_text for named_text in _iter_public_texts(texts) if named_text[1] != text)


def searched_text(schedule: Schedule) -> str:
    """Return the case-folded text in which a search for schedules looks for words."""
    schedule_fields = (
        schedule.name,
        schedule.title,
        schedule.description,
        schedule.runs,
        schedule.queue,
    )
    texts = (text for _, text in _iter_public_texts(split_encoded(schedule.job.args)[0]))
    return " ".join((*schedule_fields, *schedule.job.tags, *texts)).casefold()


def has_secret(name: str, value: object) -> bool:
    """Tell whether a named value is or contains something like a password."""
    if mentions_secret(name):
        return True
    if isinstance(value, Mapping):
        return any(has_secret(str(key), element) for key, element in value.items())
    if isinstance(value, list | tuple):
        return any(has_secret("", element) for element in value)
    return isinstance(value, str) and hide_url_secrets(value) != value


def _iter_public_texts(value: object, name: str = "") -> Iterator[tuple[str, str]]:
    """Yield the name and text of every string in a nested value, without secrets."""
    if isinstance(value, str):
        yield name, hide_url_secrets(value)
    elif isinstance(value, Mapping):
        for key, element in value.items():
            if not mentions_secret(str(key)):
                yield from _iter_public_texts(element, str(key))
    elif isinstance(value, list | tuple):
        for element in value:
            yield from _iter_public_texts(element, name)
