"""Names given by users: of queues, jobs, schedules, pipelines and workers.

They are used in keys, so they contain no slashes, colons or unprintable characters. For limits, see
`limit_names`.
"""

import re

from coord.errors import ErrorCode, error_from

NAME_CHARS_MAX = 100
DEFAULT_STREAM = "default"  # of a durable function; see `published`
PIPELINE_GROUPS = "pipeline."  # start of the names of groups that are stages of pipelines
FLOW_GROUPS = "@flow."  # start of the names of groups that are children of durable functions
STANDBY_KEYS = "@standby."  # unique keys; see `lifecycle.standbys`
SPAWNING_QUEUE = "@spawning"  # in the ID that stands for a fan-out among the open jobs of a stage
DEBOUNCE_LIMITS = "@debounce."  # start of the limits that keep runs of one debounce key apart
ORDER_LIMITS = "@order."  # start of the limits that are order keys; see `order`
BUILT_IN_LIMITS = (DEBOUNCE_LIMITS, ORDER_LIMITS)  # each allows one job at a time
_NAME = re.compile(r"[A-Za-z0-9_.@\-]+")


def is_name(text: str) -> bool:
    """Tell whether `check_name` accepts a text."""
    return len(text) <= NAME_CHARS_MAX and _NAME.fullmatch(text) is not None


def check_name(what: str, name: object) -> str:
    """Return `name` if it is valid.

    Args:
        what: the kind of name, for the error: "queue", "job".
        name: 1 to 100 characters: letters, digits and ``_ . @ -``.

    Raises:
        Misuse: it is invalid; the message says what is allowed.
    """
    if not isinstance(name, str) or not is_name(name):
        detail = (
            f"{what} {name!r:.200}: must be 1 to {NAME_CHARS_MAX} letters, digits or any of _ . @ -"
        )
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    return name


def check_scoped_name(what: str, name: object) -> str:
    """Like `check_name`, but the name may follow a queue and a colon; see `isolation`."""
    if isinstance(name, str) and all(map(is_name, name.split(":", 1))):
        return name
    return check_name(what, name)


def check_group(group: object) -> str:
    """Return `group` if it is valid for a job; "" for no group.

    Raises:
        Misuse: it is invalid, or belongs to a pipeline, which decides itself what is in its groups.
    """
    if isinstance(group, str) and group.startswith(PIPELINE_GROUPS):
        detail = (
            f"group {group!r}: names that start with {PIPELINE_GROUPS!r} are reserved for pipelines"
        )
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    return "" if group == "" else check_scoped_name("group", group)
