"""Posts a message to an HTTP URL as JSON.

Every URL gets the same fields, because a custom flow may read them. Slack displays `text`.
Teams and Discord ignore it, so their URLs get additional fields.
"""

import asyncio
import re
import uuid
from collections.abc import Mapping
from urllib.parse import urlsplit

from coord.errors import Misuse
from coord.workers.alerts.message import Message, fit
from coord.workers.alerts.receivers.base import Rejected, fingerprint, is_permanent
from coord.workers.events.webhook import Webhook

TIMEOUT_S = 15
_DISCORD_CHARS_MAX = 2_000
_TEAMS_CHARS_MAX = 6_000  # a card may have 28 KB, and a character up to 4 bytes
# The paths identify the services, because Microsoft's hosts differ between clouds.
_DISCORD_PATH = re.compile(r"/api(/v\d+)?/webhooks/\d+/[\w-]+/?$")
_TEAMS_PATH = re.compile(r"/workflows/[\w-]+/triggers/manual/paths/invoke/?$")


class _AlertWebhook(Webhook):
    def _status_error(self, status: int) -> ConnectionError:
        error = super()._status_error(status)
        return Rejected(str(error)) if is_permanent(status) else error


def create_webhook(url: str, headers: Mapping[str, str] | None = None) -> Webhook:
    """Return a webhook that raises `Rejected` for permanent errors.

    Raises:
        Misuse: the URL is invalid.
    """
    try:
        return _AlertWebhook(url, None, headers or {}, TIMEOUT_S)
    except Misuse, ValueError:
        detail = "an HTTP URL must have the form https://HOST/PATH, without a user or password"
        raise Misuse(detail) from None


class WebhookReceiver:
    """The receiver for an HTTP URL."""

    def __init__(self, url: str) -> None:
        self._webhook = create_webhook(url)
        self._path = urlsplit(url).path
        self.id = fingerprint(url)
        self.label = urlsplit(url).netloc

    async def send(self, message: Message) -> None:
        """See `Receiver`."""
        payload: dict[str, object] = {
            "type": "alerts",
            "title": message.title,
            "text": message.text,
            "severity": message.severity,
            "counts": message.counts,
            "alerts": message.items,
        }
        if _DISCORD_PATH.search(self._path):
            payload["content"] = fit(message, _DISCORD_CHARS_MAX).text
        elif _TEAMS_PATH.search(self._path):
            payload["type"] = "message"  # Teams requires it
            payload["attachments"] = [_build_card(fit(message, _TEAMS_CHARS_MAX))]
        await asyncio.to_thread(self._webhook.post_json, payload, uuid.uuid4().hex)


def _build_card(message: Message) -> dict[str, object]:
    """Return an attachment with an Adaptive Card, which is what a Teams workflow posts."""
    paragraphs = re.sub(r"\n+", "\n\n", message.body)  # Markdown ignores a single line break
    return {
        "contentType": "application/vnd.microsoft.card.adaptive",
        "contentUrl": None,
        "content": {
            "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
            "type": "AdaptiveCard",
            "version": "1.2",
            "body": [
                {"type": "TextBlock", "text": message.title, "weight": "Bolder", "wrap": True},
                {"type": "TextBlock", "text": paragraphs, "wrap": True},
            ],
        },
    }
