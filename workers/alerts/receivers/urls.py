"""Chooses the receiver for a URL."""

import re

from coord.errors import Misuse
from coord.workers.alerts.receivers.base import Receiver
from coord.workers.alerts.receivers.pagers import Opsgenie, PagerDuty
from coord.workers.alerts.receivers.through_apprise import AppriseReceiver
from coord.workers.alerts.receivers.webhooks import WebhookReceiver


def create_receiver(url: str, space: bytes = b"") -> Receiver:
    """Return the receiver for a URL, without contacting it. Each `space` has its own incidents.

    Raises:
        Misuse: the URL is invalid, or it needs Apprise and that is not installed.
    """
    match = re.match(r"([a-z0-9]+)://", url.lower())
    if match is None:
        detail = "a receiver must be a URL, such as https://HOST/PATH or mailtos://..."
        raise Misuse(detail)
    scheme = match[1]
    if scheme in ("http", "https"):
        return WebhookReceiver(url)
    has_own_actions = re.search(r"[?&](action=(?!map)|:)", url.lower())
    if scheme == "pagerduty" and not has_own_actions:
        return PagerDuty(url, scheme, space)
    if scheme == "opsgenie" and not has_own_actions:
        return Opsgenie(url, scheme, space)
    return AppriseReceiver(url, scheme)
