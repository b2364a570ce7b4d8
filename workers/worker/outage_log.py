"""Logs the errors of requests that a worker retries."""

from coord.client.retrying import OnError
from coord.process.event_log import EventLog

log = EventLog("workers")


def warn(event: str, **log_fields: str) -> OnError:
    """Return an error callback for `until_answered` or `keep_running` that logs a warning."""
    return lambda error: log.warning(event, **log_fields, error=str(error))
