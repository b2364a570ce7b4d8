"""Tickets: the ids of parked jobs, in a form that sorts by priority and then by arrival."""

import re

from coord.workers.jobs.job import JobId

Ticket = bytes
"""The item of a job, then its queue. The first byte is thus the rank of its priority."""

ITEM_CHARS = 21
_ID = re.compile(rb"([\w.@-]+):([0-9a-f]{%d})" % ITEM_CHARS)
_TICKET = re.compile(rb"[0-9a-f]{%d}[\w.@-]+" % ITEM_CHARS)
ENTRY = re.compile(rb"([^/]+)/(?:waiting|(admitted))/" + _ID.pattern)
"""The key of a job's entry, from the limit on: limit, "admitted" or None, queue and item."""


def ticket_of(job_id: bytes) -> Ticket | None:
    """Return the ticket for an id in a key; None if it is not an id."""
    found = _ID.fullmatch(job_id)
    return found[2] + found[1] if found else None


def is_ticket(found: bytes) -> bool:
    """Tell a ticket from the rest of a key that holds no id, which is counted in its place."""
    return _TICKET.fullmatch(found) is not None


def job_of(ticket: Ticket) -> JobId:
    """Return the id that a ticket stands for."""
    text = ticket.decode()
    return JobId(text[ITEM_CHARS:], text[:ITEM_CHARS])


def queue_in(ticket: Ticket) -> str:
    """Return the queue of a job."""
    return ticket[ITEM_CHARS:].decode(errors="replace")


def number_of(ticket: Ticket) -> bytes:
    """Return the number of a job: its item without the rank."""
    return ticket[1:ITEM_CHARS]
