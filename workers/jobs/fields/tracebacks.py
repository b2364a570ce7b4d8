"""Finds the line of a traceback that names the error, and the statement that raised it."""

import re

from coord.workers.jobs.fields.encoded import describe_encoded_values
from coord.workers.jobs.fields.secret_patterns import hide_url_secrets

_AFTER_ANOTHER = (
    "During handling of the above exception, another exception occurred:",
    "The above exception was the direct cause of the following exception:",
)
_LAST_ERROR = "The last attempt failed with:"
_GROUP = "  + Exception Group Traceback"
_GROUP_MARGIN = "  | "
_FRAME = re.compile(r'^  File "(?:.*[/\\])?(.*)", line \d+, in (.+)(?:\n    (.+))?', re.MULTILINE)
_LOCATION = re.compile(r'File ".*|\(hidden statement \w+')  # the latter is in encoded errors
_TERMINAL_CODE = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]")


def with_last_error(reason: str, error: str) -> str:
    """Append the last error to the reason for not retrying. `headline` finds that error."""
    return f"{reason}\n{_LAST_ERROR}\n{error}" if error.strip() else reason


def headline(cause: str) -> str:
    """Return the line with the exception; without a traceback, the first line.

    Further lines of the message and notes are left out. For a group of exceptions, it is the line
    of the group. Terminal colour codes are removed. An empty cause returns "".
    """
    plain_text = _TERMINAL_CODE.sub("", describe_encoded_values(cause))
    lines = [line for line in plain_text.strip("\n").splitlines() if line.strip()]
    if lines[2:] and lines[1] == _LAST_ERROR:
        del lines[:2]
    if not lines:
        return ""
    if lines[1:] and _is_traceback_start(lines[1]) and not _is_traceback_start(lines[0]):
        return lines[0].strip()  # a description added by the worker comes first
    chain_starts = [index + 1 for index, line in enumerate(lines) if line in _AFTER_ANOTHER]
    last_traceback = (
        lines[chain_starts[-1] :] if chain_starts and chain_starts[-1] < len(lines) else lines
    )
    group_index = next(
        (index for index, line in enumerate(last_traceback) if line.startswith(_GROUP)), None
    )
    if group_index is not None:
        group_lines = [
            line for line in last_traceback[group_index + 1 :] if line.startswith(_GROUP_MARGIN)
        ]
        last_traceback = [line.removeprefix(_GROUP_MARGIN) for line in group_lines]
    frame_indexes = [
        index for index, line in enumerate(last_traceback) if line.startswith('  File "')
    ]
    exception_lines = last_traceback[frame_indexes[-1] + 1 :] if frame_indexes else last_traceback
    return next(
        (line for line in exception_lines if line[:1] != " " and not _is_traceback_start(line)),
        lines[-1],
    ).strip()


def short_headline(cause: str, chars_max: int) -> str:
    """Return the truncated headline. URL secrets are hidden first, while still recognisable."""
    return hide_url_secrets(headline(cause))[:chars_max]


def failure_fields(cause: str) -> dict[str, str]:
    """Return log fields for a stored error: its headline, and its full text if that is longer.

    More people can read logs than jobs, so encrypted values stay hidden and URLs lose their
    passwords.
    """
    text = hide_url_secrets(describe_encoded_values(cause)).strip("\n")
    line = headline(text)
    return {"cause": line} if line == text.strip() else {"cause": line, "exception": text}


def origin(cause: str) -> str:
    """Return the file, function and statement of the last frame; "" without a traceback.

    Folders and line numbers are left out, because they change from one release to the next.
    """
    if not (frames := _FRAME.findall(cause)):
        return ""
    file, function, statement = frames[-1]
    return f"{file}, in {function}: {statement}".removesuffix(": ")


def is_same_error(cause: str, other: str) -> bool:
    """Tell whether two causes are equal, or have the same frames and exception class.

    Their messages may differ, because those often contain an address or the ID of a request.
    """
    if cause == other:
        return True
    frames = _LOCATION.findall(cause)
    if not frames or frames != _LOCATION.findall(other):
        return False
    return headline(cause).partition(":")[0] == headline(other).partition(":")[0]


def _is_traceback_start(line: str) -> bool:
    return line.startswith(("Traceback", _GROUP))
