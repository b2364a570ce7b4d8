"""What living workers announce that they know, so that a rolling upgrade can switch it on.

Each worker writes ``feature/FEATURE/WORKER`` for every feature of its version, in the transaction
and under the lease of its registry entry. All workers know a feature if it has as many keys as the
registry.

This version runs beside the previous release, and no older one. So it asks only about features that
are newer than that release. The others are still announced, because that release counts them.
"""

from enum import Enum

from coord.client import ops
from coord.errors import Refused
from coord.protocol.requests import Put, RangeReply
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.jobs.keys import KeyLayout


class Feature(Enum):
    """Something that workers of the release before it would get wrong."""

    # Since 0.4.0; only announced.
    CONDITIONS = "conditions"  #: gates and stages wait for the same, including new conditions
    SOFT_CANCEL = "soft-cancel"  #: a cancelled pipeline still runs its stages with when="always"
    BATCH_MEMBERS = "batch-members"  #: a batch gate releases only the jobs that wait as it opens
    CALENDARS = "calendars"  #: rules have calendars, zones for intervals, and ranges that wrap
    SIGNALS = "signals"  #: signals pass through codecs, and are forwarded to a successor
    ORDER = "order"  #: jobs with one order key run one at a time, oldest first
    METERED_STARTS = "metered-starts"  #: workers report the start of a job under a rate
    RUNS = "runs"  #: runs have parameters, relative times and deadlines; backfills go in order
    PAGED_RESULTS = "paged-results"  #: a job of a pipeline returns a list larger than one value
    # Since 0.5.0.
    LIMIT_COSTS = "limit-costs"  #: jobs have costs in limits, and limits have pauses
    WAITING_CLAIMS = "waiting-claims"  #: a steward says when it waits for a worker with room
    DIRECT_ADMISSION = "direct-admission"  #: a steward expects producers to admit jobs too
    REPAIRS = "repairs"  #: pipelines keep going, skip and time out; schedules owe due times
    PUSHES = "pushes"  #: schedules have titles and gaps, expire, and run at a role's request


def announcing(places: KeyLayout, worker: str, lease: int) -> list[Put]:
    """Return the operations with which a worker announces all features."""
    name = worker.encode()
    return [ops.put(places.feature(each.value) + name, lease=lease) for each in Feature]


async def all_know(client: KeyStore, places: KeyLayout, feature: Feature) -> bool:
    """Tell whether every living worker knows a feature; True if there is no worker."""
    prefixes = (places.workers, places.feature(feature.value))
    counting = [ops.get(prefix, prefix=True, count_only=True) for prefix in prefixes]
    living, knowing = (await client.txn(success=counting)).replies
    assert isinstance(living, RangeReply)
    assert isinstance(knowing, RangeReply)
    return knowing.count >= living.count


class Features:
    """The features that one client has found all workers to know."""

    def __init__(self, client: KeyStore, places: KeyLayout) -> None:
        self._client = client
        self._places = places
        self._known: set[Feature] = set()

    async def require(self, feature: Feature, what: str) -> None:
        """Check that every living worker knows a feature; once they did, nothing is read.

        Args:
            feature: the feature.
            what: what needs it, for the error: "a job with an order key".

        Raises:
            Refused: a worker of an older version is running.
        """
        if not await self.is_known(feature):
            raise Refused(
                f"{what} needs all workers to be upgraded first, and a worker of an older version "
                "of coord is running; nothing was done"
            )

    async def is_known(self, feature: Feature) -> bool:
        """Tell whether every living worker knows a feature; once they did, nothing is read."""
        if feature not in self._known and await all_know(self._client, self._places, feature):
            self._known.add(feature)
        return feature in self._known
