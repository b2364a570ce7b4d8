"""Formats changes of alerts as one message. Pure functions."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from urllib.parse import quote

from attrs import evolve, frozen
from msgspec.structs import replace

from coord.workers.alerts.alert import EXAMPLES, SEVERITIES, Alert
from coord.workers.alerts.changes import Change, Status

ITEMS_MAX = 100  # in the JSON of a message
SHORT_CHARS = 500
_SHORT_ITEMS = 3
_TITLE_CHARS_MAX = 120
_LINE_CHARS_MIN = 100
_SEE_DOCTOR = "This message was shortened; see coord doctor"
_HEADINGS = {
    Status.NEW: "new",
    Status.WORSE: "worse",
    Status.REMINDER: "still open",
    Status.RESOLVED: "resolved",
    Status.MISSED: "resolved before it could be sent",
    Status.ACKNOWLEDGED: "acknowledged",
}
_PAGES = {
    "queue": "/queues/{}",
    "schedule": "/schedules/{}",
    "gate": "/gates/{}",
    "pipeline": "/pipelines/{}",
    "job": "/jobs/{}",
    "setting": "/settings?key={}",
    "items": "/items?prefix={}",
    "partitioner": "/partitions?prefix={}",
    "build": "/builds",
    "worker": "/workers",
    "member": "/members",
}
# Chat services have no common way to escape text, so similar characters replace the special ones.
_LOOKALIKES = str.maketrans("<>&[]*~`|\\", "‹›＆［］∗∼'∣＼")
# Names in suggested commands can contain @. Inside a word, it can only mention a whole channel.
_MENTION = re.compile(r"(?<![a-z0-9])@|@(?=everyone|here|channel|all|room)", re.I | re.ASCII)
_EMPHASIS = re.compile(r"(?<!\w)_+(?=\S.*_(?!\w))")


@frozen
class Item:
    """One change in the JSON of a message."""

    id: str
    status: str
    severity: str
    about: str
    problem: str
    text: str
    link: str


@frozen
class Message:
    """A message.

    Attributes:
        severity: that of the worst open alert, or "ok" if there is none.
        source: the name of the installation.
        incidents: for a pager, those in the `Record` of the only item.
    """

    title: str
    body: str
    severity: str
    counts: dict[str, int]
    items: list[Item]
    source: str
    incidents: tuple[str, ...] = ()

    @property
    def text(self) -> str:
        """The title and the body."""
        return f"{self.title}\n\n{self.body}"


@frozen
class Origin:
    """The name of an installation, and the URL of its console if that is known."""

    name: str = "coord"
    console_url: str = ""

    def link(self, alert: Alert) -> str:
        """Return the URL of the console's page for an alert; "" without a console."""
        path = _PAGES.get(alert.subject.kind, "/").format(quote(alert.subject.name, safe=""))
        return self.console_url.rstrip("/") + path if self.console_url else ""


def compose(changes: Sequence[Change], open_alerts: Sequence[Alert], origin: Origin) -> Message:
    """Return the message for some changes."""
    changes = by_urgency([_mention_new_kind(change) for change in changes])
    counts = Counter(change.status for change in changes)
    summary = ", ".join(f"{count} {_HEADINGS[status]}" for status, count in counts.items())
    subject = changes[0].alert.about + (", ..." if len(changes) > 1 else "")
    sections = ("\n".join(_format_section(status, changes, origin)) for status in counts)
    return Message(
        title=neutralize(f"{origin.name}: {summary} ({subject})"),
        body="\n\n".join(sections),
        severity=min((alert.severity for alert in open_alerts), key=SEVERITIES.index, default="ok"),
        counts={status.value: count for status, count in counts.items()},
        items=[_build_item(change, origin) for change in changes[:ITEMS_MAX]],
        source=origin.name,
    )


def _mention_new_kind(change: Change) -> Change:
    if not change.has_new_kind:
        return change
    text = f"{change.alert.text} (with a new kind of error)"
    return evolve(change, alert=replace(change.alert, text=text))


def fit(message: Message, chars_max: int) -> Message:
    """Return a message whose text has at most `chars_max` characters, at least SHORT_CHARS.

    The alerts share the space, so that a long one does not push out the others.
    """
    if len(message.text) <= chars_max:
        return message
    title = _cut(message.title, _TITLE_CHARS_MAX)
    room = chars_max - len(f"{title}\n\n{_SEE_DOCTOR}")
    items = message.items[: room // _LINE_CHARS_MIN]
    lines = (f"- {item.status} {item.severity}, {item.about}: {item.text}" for item in items)
    body = "".join(_cut(neutralize(line), room // len(items) - 1) + "\n" for line in lines)
    return evolve(message, title=title, body=body + _SEE_DOCTOR)


def shorter_forms(message: Message) -> list[Message]:
    """Return what to try if a service rejects a message. The last form's text has no names."""
    items = [evolve(item, text="", link="") for item in message.items[:_SHORT_ITEMS]]
    summary = ", ".join(f"{count} {status}" for status, count in message.counts.items())
    return [
        evolve(fit(message, SHORT_CHARS), items=items),
        evolve(message, title=f"coord: {summary}", body=_SEE_DOCTOR, items=items[:1]),
    ]


def _cut(text: str, chars_max: int) -> str:
    return text if len(text) <= chars_max else text[: chars_max - 3] + "..."


def neutralize(text: str) -> str:
    """Return text as one line in which chat services find no mentions or markup."""
    line = "".join(character if character.isprintable() else " " for character in text)
    line = _MENTION.sub("＠", line)
    return _EMPHASIS.sub(lambda match: "＿" * len(match[0]), line.translate(_LOOKALIKES))


def by_urgency(changes: Sequence[Change]) -> list[Change]:
    """Sort changes by status and severity. Kinds take turns, so that none pushes out the others."""
    seen = Counter[tuple[Status, str, str]]()
    ranks = {}
    for change in sorted(changes, key=lambda change: change.name):
        alert = change.alert
        kind = change.status, alert.subject.kind, alert.problem
        seen[kind] += 1
        status_rank = list(Status).index(change.status)
        ranks[change.name] = status_rank, SEVERITIES.index(alert.severity), seen[kind], change.name
    return sorted(changes, key=lambda change: ranks[change.name])


def _format_section(status: Status, changes: Sequence[Change], origin: Origin) -> Iterator[str]:
    """Yield the heading and lines for one status, with only a few alerts of each kind."""
    similar = defaultdict[tuple[str, str], list[Alert]](list)
    for alert in (change.alert for change in changes if change.status is status):
        similar[alert.subject.kind, alert.problem].append(alert)
    yield f"{_HEADINGS[status].capitalize()}:"
    for alerts in similar.values():
        for alert in alerts[:EXAMPLES]:
            if status in (Status.RESOLVED, Status.MISSED):
                yield neutralize(f"- {alert.about} (was: {alert.summary or alert.text})")
                continue
            yield neutralize(f"- {alert.severity}, {alert.about}: {alert.text}")
            if link := origin.link(alert):
                yield f"  {link}"
        if len(alerts) > EXAMPLES:
            yield f"- and {len(alerts) - EXAMPLES} more of this kind"


def _build_item(change: Change, origin: Origin) -> Item:
    alert = change.alert
    return Item(
        id=change.name,
        status=change.status.value,
        severity=alert.severity,
        about=alert.about,
        problem=alert.problem,
        text=alert.text,
        link=origin.link(alert),
    )
