"""How the parts of a worker log the requests that they repeat."""

import structlog

from coord.client.retrying import OnError

log = structlog.get_logger("workers")


def warn(event: str, **about: str) -> OnError:
    """Return what logs each error of `until_answered` or `keep_running` as a warning."""
    return lambda error: log.warning(event, **about, error=str(error))
