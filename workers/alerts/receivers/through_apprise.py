"""Delivers a message through Apprise, to email, chat and other services."""

import asyncio
import logging
import re
from typing import Any
from urllib.parse import unquote

from coord.errors import Misuse
from coord.workers.alerts.message import Message
from coord.workers.alerts.receivers.base import Rejected, fingerprint, is_permanent

_APPRISE_TYPES = {"error": "failure", "warning": "warning", "approval": "info", "ok": "success"}
_SMTP_LOGIN_ERROR = re.compile(r"Socket Exception: \((53[0458]), ")


class AppriseReceiver:
    """Sends to any service that Apprise supports."""

    def __init__(self, url: str, scheme: str) -> None:
        try:
            import apprise  # noqa: PLC0415
        except ImportError:
            raise Misuse(
                f"{scheme}:// needs Apprise; install coord with the extra `alerts`"
            ) from None
        # Apprise's own log lines can contain parts of the URL.
        apprise_log = logging.getLogger("apprise")
        apprise_log.propagate = False
        self._url = url
        self._apprise = apprise.Apprise()
        self.id = fingerprint(url)
        self.label = f"{scheme}://"
        self._log_level = logging.WARNING
        if scheme.startswith("mailto"):
            # Apprise calls a wrong password a connection error, except in its debug log.
            self._log_level = logging.DEBUG
            apprise_log.setLevel(logging.DEBUG)
        # Apprise logs an invalid URL, which a handler on its own logger would still receive.
        was_disabled = apprise_log.disabled
        apprise_log.disabled = True
        try:
            is_valid = self._apprise.add(url)
        finally:
            apprise_log.disabled = was_disabled
        if not is_valid:
            raise Misuse(f"the {scheme}:// URL is invalid; `apprise --details` lists the forms")
        self._service: Any = self._apprise[0]
        if not re.search(r"[?&]overflow=", url.lower()):
            # By default, Apprise sends a message that is too long for the service.
            self._service.overflow_mode = apprise.OverflowMode.SPLIT

    async def send(self, message: Message) -> None:
        """See `Receiver`."""
        await self._notify(message.title, message.body, message.severity)

    async def _notify(self, title: str, body: str, severity: str) -> None:
        result = await asyncio.to_thread(
            self._apprise.notify,
            body=body,
            title=title,
            notify_type=_APPRISE_TYPES[severity],
            body_format="text",
            log_level=self._log_level,
        )
        if not result:
            entries = list(result.logs())
            if login_error := _SMTP_LOGIN_ERROR.search(" ".join(each.message for each in entries)):
                raise ConnectionError(
                    f"{self.label} failed: the mail server has rejected the login (SMTP"
                    f" {login_error[1]}); check the user name and the password in the URL"
                )
            reasons = " ".join(
                entry.message for entry in entries if entry.level not in ("DEBUG", "INFO")
            )
            # Apprise reports the HTTP status only in its log.
            statuses = map(int, re.findall(r"error=(\d{3})\b", reasons))
            error_class = Rejected if any(map(is_permanent, statuses)) else ConnectionError
            raise error_class(f"{self.label} failed: {self._hide_url(reasons)}")

    def _hide_url(self, text: str) -> str:
        """Replace each component of the receiver's URL in `text` with dots."""
        parts = re.findall(r"[^/:@?&=,]+", re.sub(r"^\w+://|(?<=[?&])\w+=", "", self._url))
        for part in sorted({*parts, *map(unquote, parts)}, key=len, reverse=True):
            text = text.replace(part, "...")
        return text
