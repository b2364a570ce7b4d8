"""Finds the line of a traceback that names the error, and the statement that raised it."""

import re

from coord.workers.jobs.fields.encoded import described
from coord.workers.jobs.fields.secret_patterns import hide_url_secrets

_AFTER_ANOTHER = (
    "During handling of the above exception, another exception occurred:",
    "The above exception was the direct cause of the following exception:",
)
_LAST_ERROR = "The last attempt failed with:"
_GROUP = "  + Exception Group Traceback"
_GROUP_MARGIN = "  | "
_FRAME = re.compile(r'^  File "(?:.*[/\\])?(.*)", line \d+, in (.+)(?:\n    (.+))?', re.MULTILINE)
_TERMINAL_CODE = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]")


def with_last_error(reason: str, error: str) -> str:
    """Return the cause of a job that is not retried for a reason. Its headline is the error's."""
    return f"{reason}\n{_LAST_ERROR}\n{error}" if error.strip() else reason


def headline(cause: str) -> str:
    """Return the line with the exception; without a traceback, the first line.

    Further lines of the message and notes are left out. For a group of exceptions, it is the line
    of the group. Terminal colour codes are removed. An empty cause returns "".
    """
    plain = _TERMINAL_CODE.sub("", described(cause))
    lines = [line for line in plain.strip("\n").splitlines() if line.strip()]
    if lines[2:] and lines[1] == _LAST_ERROR:
        del lines[:2]
    if not lines:
        return ""
    if lines[1:] and _opens(lines[1]) and not _opens(lines[0]):
        return lines[0].strip()  # a description added by the worker comes first
    starts = [at + 1 for at, line in enumerate(lines) if line in _AFTER_ANOTHER]
    last = lines[starts[-1] :] if starts and starts[-1] < len(lines) else lines
    group = next((at for at, line in enumerate(last) if line.startswith(_GROUP)), None)
    if group is not None:
        margin = [line for line in last[group + 1 :] if line.startswith(_GROUP_MARGIN)]
        last = [line.removeprefix(_GROUP_MARGIN) for line in margin]
    frames = [at for at, line in enumerate(last) if line.startswith('  File "')]
    raised = last[frames[-1] + 1 :] if frames else last
    return next(
        (line for line in raised if line[:1] != " " and not _opens(line)), lines[-1]
    ).strip()


def short_headline(cause: str, chars_max: int) -> str:
    """Return the start of the headline, without secrets of URLs, which a cut would disguise."""
    return hide_url_secrets(headline(cause))[:chars_max]


def failure_fields(cause: str) -> dict[str, str]:
    """Return the fields that show a stored error: its headline, and all of it if that says more.

    A log is read by more people than a job: what is encrypted stays so, and URLs lose passwords.
    """
    text = hide_url_secrets(described(cause)).strip("\n")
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


def _opens(line: str) -> bool:
    return line.startswith(("Traceback", _GROUP))
