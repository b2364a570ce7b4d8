"""Opens and closes one incident for each alert, in PagerDuty and Opsgenie.

These services page nobody for an event whose key is already open. A key therefore has the name of
an incident from the alert's record, or else the URL's `dedup` or `alias`, and the severity. Any
process can close the incident, and repeating a request is harmless.

Each check sends at most 20 alerts, new errors first.

If the URL sets an `action` other than `map`, coord sends ordinary messages instead.
"""

import asyncio
import hashlib
import re
import uuid
from abc import ABC, abstractmethod
from urllib.parse import quote

lazy from apprise.plugins.opsgenie import OPSGENIE_API_LOOKUP

from coord.workers.alerts.changes import Status
from coord.workers.alerts.message import Message, fit, neutralize
from coord.workers.alerts.receivers.through_apprise import AppriseReceiver
from coord.workers.alerts.receivers.webhooks import create_webhook
from coord.workers.doctor.approvals import APPROVAL

_PREFIX_CHARS_MAX = 200  # PagerDuty allows 255 characters in a key
_OPSGENIE_PRIORITIES = {"error": 1, "warning": 3, APPROVAL: 4}


class Pager(AppriseReceiver, ABC):
    """A receiver whose messages each have one item."""

    _key_option: str  # the option of the Apprise URL that sets the key

    def __init__(self, url: str, scheme: str, space: bytes) -> None:
        super().__init__(url, scheme)
        self._space = space
        self.key_of_url: str | None = getattr(self._service, self._key_option)
        self.prefix_of_url = (self.key_of_url or "")[:_PREFIX_CHARS_MAX]
        self._service.action = "map"

    async def send(self, message: Message) -> None:
        """Leave only the incident for the alert's current severity open, or none if it is over."""
        (item,) = message.items
        # The key omits `--name`, which differs between the servers of one installation.
        prefixes = message.incidents or (self.prefix_of_url or self.id,)
        digest = hashlib.sha256(self._space + item.id.encode()).hexdigest()[:16]
        severities = (APPROVAL,) if item.severity == APPROVAL else ("warning", "error")
        keys = {
            (prefix, severity): f"{prefix}-{digest}-{severity}"
            for prefix in prefixes
            for severity in severities
        }
        if item.status not in (Status.RESOLVED, Status.ACKNOWLEDGED):
            current_key = keys.pop((prefixes[0], item.severity))
            await self._open(current_key, fit(message, self._service.body_maxlen))
        if item.status != Status.NEW:
            for key in keys.values():
                await self._close(key)
        if message.severity == "ok" and self.key_of_url:
            await self._close(self.key_of_url)  # 0.9.0 opened this incident for all alerts

    @abstractmethod
    async def _open(self, key: str, message: Message) -> None:
        """Open an incident, or add to its log if it is open."""

    @abstractmethod
    async def _close(self, key: str) -> None:
        """Close an incident, if it is open."""


class PagerDuty(Pager):
    """The Events API v2 of PagerDuty."""

    _key_option = "dedup"

    async def _open(self, key: str, message: Message) -> None:
        self._service.dedup = key
        await self._notify(message.title, message.body, message.items[0].severity)

    async def _close(self, key: str) -> None:
        self._service.dedup = key
        await self._notify("", "resolved", "ok")


class Opsgenie(Pager):
    """The Alert API of Opsgenie."""

    _key_option = "alias"

    async def _open(self, key: str, message: Message) -> None:
        (item,) = message.items
        self._service.alias = key
        if not re.search(r"[?&]priority=", self._url.lower()):
            self._service.priority = _OPSGENIE_PRIORITIES[item.severity]
        # A second request with the same alias would not reach its responders.
        self._service.batch_size = self._service.default_batch_size
        headline = neutralize(f"{message.source}: {item.about}: {item.text}")
        severity = "warning" if item.severity == APPROVAL else item.severity  # "info" opens nothing
        await self._notify(headline if item.text else message.title, message.body, severity)

    async def _close(self, key: str) -> None:
        # Apprise closes only the alerts that the same process has opened.
        alerts_url = OPSGENIE_API_LOOKUP[self._service.region_name]
        webhook = create_webhook(
            f"{alerts_url}/{quote(key, safe='')}/close?identifierType=alias",
            {"authorization": f"GenieKey {self._service.apikey}"},
        )
        await asyncio.to_thread(webhook.post_json, {"source": "coord"}, uuid.uuid4().hex)
