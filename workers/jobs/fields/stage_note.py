"""What the steward tells a job about its pipeline stage, in addition to its arguments."""

from typing import Annotated

import msgspec

from coord.workers.jobs.fields.stored_fields import Since
from coord.workers.jobs.fields.unknown_fields import Rewritten


class StageNote(Rewritten, msgspec.Struct, frozen=True, omit_defaults=True):
    """The approvals of a job's stage, and what earlier runs of the same period have done.

    Attributes:
        approvals: who has given each approval that released the job.
        is_recorded: whether the end of the job writes an `ItemRecord`.
        key: its idempotency key if its stage has an `item_key`; otherwise "".
        previous: the encoded `ItemRecord` of its item's last success; empty for a new item.
        doubt: why the job must not start until a person retries it; "" if it may start.
        refuses_key: whether the job must fail when it asks for an idempotency key.
        changed_classes: the old and new classes, if only these differ from the last success. The
            `doubt` does not apply if the function accepts them all, which only its worker can tell.
    """

    approvals: dict[str, str] = {}
    is_recorded: bool = False
    key: str = ""
    previous: bytes = b""
    doubt: str = ""
    refuses_key: bool = False
    changed_classes: Annotated[tuple[str, ...], Since(10, is_optional=True)] = ()

    def after_retry(self) -> StageNote:
        """Return the note for a dead job that a person retries, which settles its `doubt`."""
        return msgspec.structs.replace(self, doubt="")

    def for_spawned_job(self) -> StageNote | None:
        """Return the note for a job that this one adds to its own stage, which is not an item."""
        if not (self.approvals or self.refuses_key):
            return None
        return StageNote(self.approvals, refuses_key=self.refuses_key)
