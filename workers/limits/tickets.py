"""Tickets: job ids in a compact form that sorts by priority, then by arrival, across queues."""

import re

from coord.workers.model.job import JobId

Ticket = bytes
"""The item of a job, then its queue. The first byte is thus the rank of its priority."""

_ITEM_CHARS = 21
_ID = re.compile(rb"([\w.@-]+):([0-9a-f]{%d})" % _ITEM_CHARS)


def ticket_of(job_id: bytes) -> Ticket | None:
    """Return the ticket for an id in a key; None if it is not an id."""
    found = _ID.fullmatch(job_id)
    return found[2] + found[1] if found else None


def job_of(ticket: Ticket) -> JobId:
    """Return the id that a ticket stands for."""
    text = ticket.decode()
    return JobId(text[_ITEM_CHARS:], text[:_ITEM_CHARS])
