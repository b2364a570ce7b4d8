"""Renews leases three times per time to live; all that are due share a frame.

A lease counts as held until its time to live has passed since the last successful renewal was
*sent*. The cluster starts counting later, so the holder never relies on the lease longer than the
cluster does. A renewal does not wait for the answer to the one before, and slow answers count too.

A patient holder is told of a loss only by the cluster, whose leases do not age while it is down.
"""

from collections.abc import Callable

import msgspec

from coord.client.sans_io.packets import NEVER_MS
from coord.errors import CoordError, ErrorCode
from coord.protocol.requests import LeaseKeepAlive, LeaseKeepAliveReply

RENEW_FRACTION = 3.0  # three renewals per time to live, like etcd's clients
EARLY_FRACTION = 12.0  # a lease that is due this soon is renewed together with others
AGAIN_FRACTION = 10.0  # pause after a failed renewal
AGAIN_MS_MAX = 500.0


class KeptLease(msgspec.Struct, eq=False):
    """A lease that is being renewed."""

    lease: int
    ttl_ms: float
    ends_ms: float
    due_ms: float
    lose: Callable[[], None]
    under_way: Renewal | None = None  # the newest renewal, until one is answered
    is_over: bool = False  # the holder was told, and a late answer does not change it
    blocked_ms_max: float = 0.0  # how long the watchdog renews it for a blocked event loop
    backup_ends_ms: float = 0.0  # like `ends_ms`, from the renewals of the watchdog
    is_patient: bool = False

    @property
    def held_until_ms(self) -> float:
        """When it ends, unless it is renewed."""
        return max(self.ends_ms, self.backup_ends_ms)

    @property
    def lost_at_ms(self) -> float:
        """When it counts as lost, unless it is renewed."""
        return NEVER_MS if self.is_patient else self.held_until_ms


class Renewal:
    """Receives the answer to one renewal."""

    __slots__ = ("_keeper", "_kept", "sent_ms")

    def __init__(self, keeper: LeaseKeeper, kept: KeptLease, sent_ms: float) -> None:
        self._keeper = keeper
        self._kept = kept
        self.sent_ms = sent_ms

    def done(self) -> bool:
        """Whether the lease is no longer renewed."""
        return not self._keeper.keeps(self._kept)

    def set_result(self, reply: LeaseKeepAliveReply, /) -> None:
        """Handle the cluster's answer."""
        self._keeper.renewed(self._kept, self.sent_ms, reply.ttl_ms)

    def set_exception(self, error: BaseException, /) -> None:
        """Handle an error."""
        self._keeper.not_renewed(self._kept, error)


Submit = Callable[[LeaseKeepAlive, float, Renewal], None]
"""Sends a renewal that must be answered before the given time."""


class LeaseKeeper:
    """All leases that a client renews."""

    def __init__(self, submit: Submit) -> None:
        self._submit = submit
        self._kept: dict[int, KeptLease] = {}
        self._now_ms = 0.0
        self._incarnation = 0
        self.wake_ms = NEVER_MS
        """When something is due next."""

    def start_renewing(
        self, lease: int, ttl_ms: float, sent_ms: float, lose: Callable[[], None]
    ) -> KeptLease:
        """Start renewing a lease, and return its record.

        Args:
            lease: its id.
            ttl_ms: its time to live.
            sent_ms: when the grant or last renewal was sent.
            lose: called once if the lease is lost; not after `release`.
        """
        due_ms = sent_ms + ttl_ms / RENEW_FRACTION
        kept = self._kept[lease] = KeptLease(lease, ttl_ms, sent_ms + ttl_ms, due_ms, lose)
        self.wake_ms = min(self.wake_ms, due_ms)
        return kept

    def all(self) -> list[KeptLease]:
        """Return the leases that are being renewed. Any thread may call this."""
        return list(self._kept.copy().values())

    @property
    def ends_ms(self) -> float:
        """When the first of them ends, unless it is renewed."""
        return min((kept.lost_at_ms for kept in self._kept.values()), default=NEVER_MS)

    def held_until_ms(self, lease: int) -> float:
        """Return when a lease ends unless it is renewed; 0 if it is not kept."""
        kept = self._kept.get(lease)
        return 0.0 if kept is None else kept.held_until_ms

    def has_ended(self, lease: int, now_ms: float) -> bool:
        """Return whether a lease has expired; after True, it stays so."""
        kept = self._kept.get(lease)
        if kept is not None and now_ms >= kept.lost_at_ms:
            kept.is_over = True
        return kept is not None and kept.is_over

    def release(self, lease: int) -> None:
        """Stop renewing."""
        kept = self._kept.pop(lease, None)
        if kept is not None:
            kept.under_way = None

    def keeps(self, kept: KeptLease) -> bool:
        """Whether a lease is still renewed."""
        return self._kept.get(kept.lease) is kept

    def on_incarnation(self, incarnation: int) -> None:
        """Give up all leases if a greeting shows that the cluster was restored.

        A restored lease has the keys of the backup. Renewing it would keep locks and claims for
        ever that this program has released since, and would hide the loss of newer ones.
        """
        if incarnation and self._incarnation not in (0, incarnation):
            for kept in self.all():
                kept.is_over = True
            self.wake_ms = self._now_ms
        self._incarnation = incarnation or self._incarnation

    def tick(self, now_ms: float) -> None:
        """Renew the leases that are due, and report expired ones as lost."""
        self._now_ms = now_ms
        if now_ms < self.wake_ms:
            return
        for kept in list(self._kept.values()):
            if now_ms >= kept.lost_at_ms or kept.is_over:
                self._lose(kept)
            elif kept.due_ms <= now_ms + kept.ttl_ms / EARLY_FRACTION:
                self._renew(kept, now_ms)
        self._plan()

    def renewed(self, kept: KeptLease, sent_ms: float, ttl_ms: float) -> None:
        """Handle the answer to a renewal; `ttl_ms` 0 means that the lease has ended."""
        kept.under_way = None
        if ttl_ms <= 0 or kept.is_over:
            self._lose(kept)
            return
        kept.ttl_ms = ttl_ms
        # Renewals overlap, so an older one may be answered after a newer one.
        kept.ends_ms = max(kept.ends_ms, sent_ms + ttl_ms)
        kept.due_ms = max(kept.due_ms, sent_ms + ttl_ms / RENEW_FRACTION)
        self.wake_ms = min(self.wake_ms, kept.due_ms)

    def not_renewed(self, kept: KeptLease, error: BaseException) -> None:
        """Handle a failed renewal: retry soon, unless the error means that the lease has ended."""
        kept.under_way = None
        code = error.code if isinstance(error, CoordError) else None
        is_replaced = kept.is_patient and code == ErrorCode.WRONG_CLUSTER  # it will never answer
        if code == ErrorCode.LEASE_NOT_FOUND or is_replaced:
            self._lose(kept)
            return
        again_ms = self._now_ms + min(kept.ttl_ms / AGAIN_FRACTION, AGAIN_MS_MAX)
        kept.due_ms = min(kept.due_ms, again_ms)
        self.wake_ms = min(self.wake_ms, kept.due_ms)

    def _renew(self, kept: KeptLease, now_ms: float) -> None:
        kept.due_ms = now_ms + kept.ttl_ms / RENEW_FRACTION
        until_ms = now_ms + kept.ttl_ms - kept.ttl_ms / RENEW_FRACTION
        kept.under_way = Renewal(self, kept, now_ms)
        try:
            self._submit(LeaseKeepAlive(kept.lease), until_ms, kept.under_way)
        except CoordError as error:
            self.not_renewed(kept, error)

    def _lose(self, kept: KeptLease) -> None:
        kept.under_way = None
        if self._kept.pop(kept.lease, None) is not None:
            kept.lose()

    def _plan(self) -> None:
        self.wake_ms = min(
            (min(kept.due_ms, kept.lost_at_ms) for kept in self._kept.values()),
            default=NEVER_MS,
        )
