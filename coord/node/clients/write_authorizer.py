"""Checks the permissions of writes before the leader proposes them.

The result must still be valid when the write is applied. Therefore later writes wait until a change
of users or roles is applied. They also wait if they use a lease to which another user has just
attached a key. Frames are checked in order; a refused operation does not affect the others in its
frame.
"""

from collections.abc import Collection
from sys import maxsize

import msgspec

from coord.auth.places import narrowed_op
from coord.auth.policy import Identity
from coord.auth.rules import missing, touches_system, wrong_change
from coord.errors import ErrorCode
from coord.node.clients.guard import Guard, refusal
from coord.node.clients.writes import WriteBatch
from coord.protocol.codec import client_frames
from coord.protocol.frames import WriteFrame
from coord.protocol.requests import DeleteRange, Invalid, Txn, WriteOp
from coord.store.dedup import INTERNAL_WRITER
from coord.store.state_machine import Store

_HUNG_MAX = 10_000  # number of remembered leases before applied ones are dropped


class _TooEarlyError(Exception):
    """The permission depends on a write that is not applied yet."""


class AuthorizedWrites(msgspec.Struct, frozen=True):
    """The result of checking the frames of a loop iteration."""

    allowed: WriteBatch
    """To be proposed now, together."""
    unauthenticated: WriteBatch
    """Refused frames, whose connections must log in (again)."""
    held: WriteBatch
    """To be checked again once earlier proposals are applied."""


class WriteAuthorizer:
    """Checks writes against the users and roles of the guard."""

    def __init__(self, guard: Guard) -> None:
        self._guard = guard
        self._edition = guard.edition
        self._open_from = 0  # the index that must be applied before further checks
        self._hung: dict[int, tuple[str, int]] = {}
        """For each lease, its last user and the index of that entry.

        That user may write all keys attached to the lease at that time.
        """
        self._named: list[int] = []  # leases of the operation being checked
        self._unproposed: list[int] = []  # leases of the last permitted frames

    def is_needed(self, drain: WriteBatch, applied: int) -> bool:
        """Whether frames must be checked: there are users, or a frame creates them.

        That may be one of these frames, or an earlier one that is not applied yet.
        """
        exists = self._guard.policy.exists or drain.may_change_users
        return exists or not self.is_open(applied)

    def is_open(self, applied: int) -> bool:
        """Whether what later frames depend on is applied."""
        return self._open_from <= applied

    def screen(self, drain: WriteBatch, store: Store, applied: int) -> AuthorizedWrites:
        """Check frames in order, as far as possible now; call proposed() next.

        Args:
            drain: the collected frames.
            store: the applied state.
            applied: its index.
        """
        if self._edition != self._guard.edition:
            self._edition = self._guard.edition
            self._hung.clear()
        screened = AuthorizedWrites(WriteBatch(), WriteBatch(), WriteBatch())
        is_open = self.is_open(applied)
        for encoded, frame, origin, identity in drain.items():
            judged: WriteFrame | None = frame
            if is_open and frame.writer != INTERNAL_WRITER:
                policy = self._guard.policy
                if policy.is_on and not policy.knows(identity):
                    screened.unauthenticated.add(encoded, frame, origin, identity)
                    continue
                judged = self._authorize(frame, identity, store, applied)
            if judged is None or not is_open:
                is_open = False
                screened.held.add(encoded, frame, origin, identity)
                continue
            if judged is not frame:
                encoded = client_frames.encode(judged)
            screened.allowed.add(encoded, judged, origin, identity)
            if any(map(touches_system, judged.ops)):
                self._open_from = maxsize  # `proposed` replaces this with the entry's index
                is_open = False
        return screened

    def proposed(self, index: int) -> None:
        """Note the index of the last permitted frames; 0: they were not proposed."""
        if self._open_from == maxsize:
            self._open_from = index
        for lease in self._unproposed:
            self._hung[lease] = (self._hung[lease][0], index)
        self._unproposed.clear()

    def start_afresh(self) -> None:
        """Forget earlier proposals, because this node is no longer the leader."""
        self._open_from = 0
        self._hung.clear()
        self._unproposed.clear()

    def _authorize(
        self, frame: WriteFrame, identity: Identity, store: Store, applied: int
    ) -> WriteFrame | None:
        """Return the permitted form of a frame, often the same; None: check it later."""
        permissions = self._guard.policy.permissions(identity)

        def keys_of(lease: int) -> Collection[bytes]:
            return self._keys_of(lease, identity.name, store, applied)

        ops: list[WriteOp] = []
        try:
            for op in frame.ops:
                self._named.clear()
                lacking = missing(permissions, op, keys_of)
                if lacking:
                    denied = refusal(identity, lacking)
                    ops.append(Invalid(denied.code, denied.detail))
                    continue
                self._remember(identity.name, applied)
                ops.append(_as_carried_out(op))
        except _TooEarlyError:
            return None
        if all(new is old for new, old in zip(ops, frame.ops, strict=True)):
            return frame
        return WriteFrame(frame.writer, frame.ack_below, frame.first_seq, tuple(ops))

    def _keys_of(self, lease: int, name: str, store: Store, applied: int) -> Collection[bytes]:
        """Return the keys of a lease whose permissions must be checked for this user.

        There are none if this user was the last to use the lease, because they were checked then.
        Raises _TooEarlyError if another user's write to the lease is not applied yet.
        """
        last_name, index = self._hung.get(lease, ("", 0))
        if last_name != name and index > applied:
            self._open_from = max(self._open_from, index)
            raise _TooEarlyError
        self._named.append(lease)
        return () if index and last_name == name else store.lease_keys(lease)

    def _remember(self, name: str, applied: int) -> None:
        """Record this user as the last one to use the leases of the operation just permitted."""
        if len(self._hung) > _HUNG_MAX:
            self._hung = {lease: last for lease, last in self._hung.items() if last[1] > applied}
        for lease in self._named:
            self._hung[lease] = (name, maxsize)
            self._unproposed.append(lease)


def _as_carried_out(op: WriteOp) -> WriteOp:
    """Return a permitted write in the form that is used if there are users."""
    if touches_system(op):
        fault = wrong_change(op)
        return Invalid(ErrorCode.INVALID_OPTION, fault) if fault else op
    if isinstance(op, DeleteRange | Txn):
        narrowed = narrowed_op(op)
        return op if narrowed == op else narrowed  # type: ignore[return-value]
    return op
