"""Sends changes to one receiver, in a form that it accepts."""

import asyncio
import secrets
from collections.abc import AsyncIterator, Mapping, Sequence

from attrs import evolve
from msgspec.structs import replace

from coord.process.event_log import EventLog
from coord.workers.alerts.alert import Alert
from coord.workers.alerts.changes import Change, Status
from coord.workers.alerts.message import Message, Origin, by_urgency, compose, shorter_forms
from coord.workers.alerts.receivers.base import Receiver, Rejected
from coord.workers.alerts.receivers.pagers import Pager
from coord.workers.alerts.records import Record, Updates

INCIDENTS_PER_CHECK = 20  # pagers limit the rate of requests; the rest follows after later checks
FAILURES_LIKE_REJECTION = 4  # not every service says that an error is permanent
SAMPLE_OPEN_S = 10.0  # a pager processes requests later, and not always in order

log = EventLog("alerts")


class Sender:
    """Turns changes into the messages for one receiver, and delivers them."""

    def __init__(self, receiver: Receiver, origin: Origin) -> None:
        self._receiver = receiver
        self._origin = origin
        self._is_pager = isinstance(receiver, Pager)
        self._failures = 0

    def name_incidents(self, records: Mapping[str, Record], changes: Sequence[Change]) -> Updates:
        """Return the updates that name the incidents of a pager, before they are opened.

        An alert that has become worse gets another incident, because an open one pages nobody.
        """
        if not isinstance(self._receiver, Pager):
            return {}
        prefix = self._receiver.prefix_of_url
        worse = {change.name for change in changes if change.status is Status.WORSE}
        updates: Updates = {}
        for name, record in records.items():
            earlier = record.incidents or ((prefix,) if prefix else ())
            suffix = f"-{record.sent_unix_ms:x}"  # the same for each attempt to send
            if not earlier:
                updates[name] = replace(record, incidents=(secrets.token_hex(8),))
            elif name in worse and not earlier[0].endswith(suffix):
                incident = (prefix or secrets.token_hex(8)) + suffix
                updates[name] = replace(record, incidents=(incident, *earlier))
        return updates

    async def send(
        self, changes: Sequence[Change], open_alerts: Sequence[Alert], records: Mapping[str, Record]
    ) -> AsyncIterator[Sequence[Change]]:
        """Send changes, and yield those that are done after each message.

        Raises:
            ConnectionError: some changes were not delivered.
        """
        if self._is_pager:
            # The incident of a missed alert is opened now, and closed after the next check.
            batches = [
                [evolve(change, status=Status.NEW) if change.status is Status.MISSED else change]
                for change in by_urgency(changes)[:INCIDENTS_PER_CHECK]
            ]
        else:
            yield [change for change in changes if change.status is Status.ACKNOWLEDGED]
            batches = [[change for change in changes if change.status is not Status.ACKNOWLEDGED]]
        rejection = None
        for batch in filter(None, batches):
            message = compose(batch, open_alerts, self._origin)
            message = evolve(message, incidents=records[batch[0].name].incidents)
            try:
                await self._deliver(message)
            except Rejected as error:
                rejection = error
            else:
                log.info("message sent", to=self._receiver.label, title=message.title)
                yield batch
        if rejection:
            raise rejection

    async def send_sample(self) -> None:
        """Send the alert of `coord alerts --test`, and close its incident. Errors as for `send`."""
        text = "this is a test of coord alerts; no action is needed"
        alert = Alert("warning", "test", "test", text)

        async def report(status: Status) -> None:
            # The alert counts as open, so that the message does not say that all is well.
            await self._deliver(
                compose([Change("test//test", status, alert)], [alert], self._origin)
            )

        await report(Status.NEW)
        if self._is_pager:
            try:
                await asyncio.sleep(SAMPLE_OPEN_S)
            finally:
                await report(Status.RESOLVED)

    async def _deliver(self, message: Message) -> None:
        """Deliver a message, or a shorter form of it if the receiver rejects it."""
        self._failures += 1
        is_suspect = self._failures % FAILURES_LIKE_REJECTION == 0
        forms = [message, *shorter_forms(message)]
        for form in forms:
            try:
                await self._receiver.send(form)
            except ConnectionError as error:
                if form is forms[-1] or not (is_suspect or isinstance(error, Rejected)):
                    raise
                log.warning("a message was not accepted; trying a shorter one", error=str(error))
            else:
                self._failures = 0
                return
