"""How the job store asks an application for the jobs that still wait in its outboxes."""

from collections.abc import Awaitable, Callable

import msgspec

from coord.workers.jobs.calls.new_job import NewJob


class RowFilter(msgspec.Struct, frozen=True):
    """Selects the row with an ID, or else the rows whose jobs have a tag."""

    row_id: str = ""
    tag: str = ""

    def matches(self, row_id: str, new: NewJob) -> bool:
        """Tell whether a row with this job is selected."""
        return row_id == self.row_id if self.row_id else self.tag in new.job.tags


class OutboxRead(msgspec.Struct, frozen=True):
    """What was found in one outbox.

    Attributes:
        name: the name under which relays report on the outbox: TABLE or TABLE@DATABASE. It is
            "" for the rows of the caller's open transactions.
        jobs: the jobs of the selected rows, by row ID. A relay may have enqueued some already.
        failure: why the outbox could not be read; "" if it was.
    """

    name: str
    jobs: dict[str, NewJob] = {}
    failure: str = ""


type ReadOutboxes = Callable[[RowFilter], Awaitable[list[OutboxRead]]]
