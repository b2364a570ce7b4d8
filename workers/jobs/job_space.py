"""What all parts of the job store share: client, keys, clock and leases."""

from attrs import evolve, field, frozen

from coord.recipes.parts.expiry import ExpiryLeases
from coord.recipes.parts.timer import Timer, WallTimer
from coord.workers.jobs.activity import ActivityLog
from coord.workers.jobs.admission.direct_admission import KnownLimits
from coord.workers.jobs.admission.quota_guard import QuotaGuard
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
lazy from coord.workers.jobs.waiting_rows import ReadOutboxes

TRIES_MAX = 100  # attempts that fail because of concurrent changes


@frozen
class JobSpace:
    """One space of one cluster, accessed through one client.

    It has the caches and the shared leases, so create one for each connection and pass it on.
    Every store accepts it instead of a client, keys and a clock.
    """

    client: JobClient
    places: Places
    timer: Timer
    leases: ExpiryLeases = field()
    read_outboxes: "ReadOutboxes | None" = field(default=None, kw_only=True)  # noqa: UP037  # lazy
    """Set by an application, so that cancellations reach the jobs in its outboxes."""
    activity: ActivityLog = field(init=False)
    levels: FormatLevel = field(init=False)
    quotas: QuotaGuard = field(init=False)
    limits: KnownLimits = field(init=False)

    @staticmethod
    def of(
        source: JobClient | JobSpace, places: Places | None = None, timer: Timer | None = None
    ) -> JobSpace:
        """Return the job space for the arguments of a store: the given one, or a new one."""
        if not isinstance(source, JobSpace):
            return JobSpace(source, places or Places(), timer or WallTimer())
        assert places in (None, source.places), "a job space has its own keys"
        assert timer in (None, source.timer), "a job space has its own clock"
        return source

    def through(self, client: JobClient) -> JobSpace:
        """Return this space with the same leases, for a wrapper of its client."""
        return self if client is self.client else evolve(self, client=client)

    @leases.default
    def _no_leases(self) -> ExpiryLeases:
        """Create the shared leases, of which none is granted yet."""
        return ExpiryLeases(self.client, self.timer)

    @activity.default
    def _activity_log(self) -> ActivityLog:
        """Create the log of manual changes."""
        return ActivityLog(self.client, self.places, self.timer)

    @levels.default
    def _no_levels(self) -> FormatLevel:
        """Create the cache of the space's format level."""
        return FormatLevel(self.client, self.places, self.timer)

    @quotas.default
    def _no_quotas(self) -> QuotaGuard:
        """Create the quota guard, which has read no quotas yet."""
        return QuotaGuard(self.client, self.places, self.timer)

    @limits.default
    def _no_limits(self) -> KnownLimits:
        """Create the empty cache of limit rules."""
        return KnownLimits(self.places, self.timer)
