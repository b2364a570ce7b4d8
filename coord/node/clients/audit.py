"""Logs changes of users and roles once they have taken effect, on the member that proposed them."""

from coord.auth.places import STAMP, whose
from coord.auth.policy import Identity, requires_log_ins
from coord.auth.rules import touches_system
from coord.node.clients.guard import Guard
from coord.node.clients.writes import Writes
from coord.node.report import Report
from coord.protocol.frames import WriteFrame
from coord.protocol.requests import DeleteRange, Put, Reply, Txn, TxnReply


class AuditLog:
    """Follows one frame at a time, as later writes wait until a change of users is applied."""

    def __init__(self, writes: Writes, guard: Guard, report: Report) -> None:
        self._writes = writes
        self._guard = guard
        self._report = report

    def proposed(self, frame: WriteFrame, identity: Identity, revision: int) -> None:
        """Log what comes of a frame that was proposed while the store had this revision."""
        if not any(map(touches_system, frame.ops)):
            return

        def on_applied(applied: WriteFrame, replies: tuple[Reply, ...]) -> None:
            if (applied.writer, applied.first_seq) != (frame.writer, frame.first_seq):
                return
            self._writes.on_applied = None
            for op, reply in zip(applied.ops, replies, strict=False):
                # A repeated request gets its first reply, and changes nothing.
                is_done = (
                    isinstance(reply, TxnReply) and reply.succeeded and reply.revision > revision
                )
                if is_done and isinstance(op, Txn):
                    self._log(op, identity)

        self._writes.on_applied = on_applied

    def _log(self, change: Txn, identity: Identity) -> None:
        edits = (each for each in change.success if isinstance(each, Put | DeleteRange))
        if changed := ", ".join(filter(None, map(self._describe, edits))):
            fields = {"user": identity.name, "address": identity.address, "changed": changed}
            self._report("users change", fields)

    def _describe(self, edit: Put | DeleteRange) -> str:
        if isinstance(edit, Put) and edit.key == STAMP:
            is_switched = requires_log_ins(edit.value) != self._guard.policy.is_on
            return "whether log-ins are required" if is_switched else ""
        return whose(edit.key)
