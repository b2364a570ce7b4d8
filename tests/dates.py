"""Schedules that cannot become due while a test runs on the real clock."""

from datetime import UTC, datetime

FAR_MONTH = (datetime.now(UTC).month + 5) % 12 + 1
"""The month that is six months from now."""


def far_cron(hour=0):
    """Return a yearly cron expression for the first day of FAR_MONTH."""
    return f"0 {hour} 1 {FAR_MONTH} *"


def far_day(year):
    """Return the date on which `far_cron` is due in a year, in ISO format."""
    return f"{year}-{FAR_MONTH:02}-01"
