"""Collects facts about members for `coord doctor`: clocks, progress, and equality of data."""

from collections.abc import Iterable, Mapping
from typing import Protocol, runtime_checkable

from attrs import evolve, field, frozen

from coord.client.capabilities import implements
from coord.doctor.clusters import own_cluster
from coord.doctor.comparison import Comparison, HashesSlices, ask_each
from coord.doctor.members import AsksMembers, Member, read_member_list, statuses_of
from coord.errors import CoordError, ErrorCode
from coord.protocol.limits import MIB
from coord.protocol.requests import HashReply, MemberState, StatusReply
from coord.recipes.parts.timer import Timer

ASK_MS = 2_000.0
PROGRESS_MS = 1_000  # time for a member that was behind to catch up with the first reading
STUCK_MS = 5_000  # a member without progress for so long is stuck
# If members cannot hash their store in slices, it is compared by default only up to this size:
COMPARED_KEYS_MAX = 200_000
_COMPARED_BYTES_MAX = 64 * MIB
_HASHED_BYTES_MS = 20_000
HASH_MS = 10_000.0
HASH_KEY_MS = 0.03  # added per key, because a busy member is slower


@runtime_checkable
class ExaminesMembers(AsksMembers, Protocol):
    """A client that can ask single members."""

    async def status(
        self, endpoint: str | None = None, *, timeout: float | None = None
    ) -> StatusReply:
        """Ask one member about itself."""
        ...

    async def hash_state(
        self,
        endpoint: str | None = None,
        *,
        revision: int = 0,
        timeout: float | None = None,
    ) -> HashReply:
        """Ask one member for the hash of its keys at a revision."""
        ...


@frozen
class ClockReading:
    """How far a clock is ahead of this machine's (negative: behind), and the possible error."""

    ahead_ms: float
    within_ms: float


@frozen
class ClusterFacts:
    """Facts about the members.

    Attributes:
        listed: all members as known to the leader; empty if it does not answer.
        later: the members a while later; empty if none was behind the first time.
        clocks: clock readings by member name, for members that report their time.
        hashes: hashes by member name, of the same keys at one revision that all members have.
        unhashed: by member name, why there is no hash.
        keys_not_compared: number of keys that are left for later checks.
    """

    listed: tuple[MemberState, ...] = ()
    later: tuple[Member, ...] = ()
    clocks: Mapping[str, ClockReading] = field(factory=dict)
    hashes: Mapping[str, HashReply] = field(factory=dict)
    unhashed: Mapping[str, str] = field(factory=dict)
    keys_not_compared: int = 0


async def find_cluster_facts(
    client: object, members: Iterable[Member], timer: Timer, *, compare_all: bool = False
) -> ClusterFacts:
    """Collect facts about the members that answered; none if the client cannot ask members.

    Args:
        client: the client to ask with.
        members: the members as just read.
        timer: this machine's clock, also used to wait.
        compare_all: compare all data of the members, instead of the next slice.
    """
    if not implements(client, ExaminesMembers):
        return ClusterFacts()
    began_unix_ms = timer.now_unix_ms()
    statuses = statuses_of(members)
    own = own_cluster(statuses)
    ours = {at: status for at, status in statuses.items() if status.cluster == own}
    return evolve(
        await _compare(client, ours, compare_all),
        listed=await read_member_list(client),
        clocks={status.name: await _clock(client, at, timer) for at, status in ours.items()
                if status.unix_ms},
        later=await _later(client, ours, timer, began_unix_ms),
    )  # fmt: skip


async def _clock(client: ExaminesMembers, endpoint: str, timer: Timer) -> ClockReading:
    """Read a member's clock, which was read at an unknown moment between request and answer."""
    asked_unix_ms = timer.now_unix_ms()
    try:
        unix_ms = (await client.status(endpoint, timeout=ASK_MS / 1000)).unix_ms
    except CoordError:
        return ClockReading(0, ASK_MS)  # it has just died, which the next report shows
    waited_ms = timer.now_unix_ms() - asked_unix_ms
    return ClockReading(unix_ms - asked_unix_ms - waited_ms / 2, waited_ms / 2)


async def _compare(
    client: ExaminesMembers, statuses: Mapping[str, StatusReply], compare_all: bool
) -> ClusterFacts:
    """Compare the members at the newest revision that all have; return only those facts."""
    if len(statuses) < 2:
        return ClusterFacts()
    endpoints = {status.name: endpoint for endpoint, status in statuses.items()}
    # A member that is far behind must not keep the others from being compared.
    compacted = max(status.compact_revision for status in statuses.values())
    revision = min(status.revision for status in statuses.values() if status.revision >= compacted)
    keys = max(status.keys for status in statuses.values())
    size_bytes = max(status.disk_used_bytes for status in statuses.values())
    may_hash_all = compare_all or (keys <= COMPARED_KEYS_MAX and size_bytes <= _COMPARED_BYTES_MAX)
    if implements(client, HashesSlices):
        comparison = Comparison(client, endpoints, revision)
        start = await comparison.read_position()
        if comparison.has_error(ErrorCode.PERMISSION_DENIED) and not compare_all:
            # All members are asked in the same way, even if they disagree about the permission.
            comparison = Comparison(client, endpoints, revision, is_sealed=True)
            start = await comparison.read_position()
            may_hash_all = False
        if not (may_hash_all and comparison.has_error(ErrorCode.MEMBERS_TOO_OLD)):
            await (comparison.compare_all() if compare_all else comparison.compare_slice(start))
            is_partial = bool(comparison.hashes) and not (compare_all or comparison.is_complete)
            return ClusterFacts(
                hashes=comparison.hashes,
                unhashed={name: str(error) for name, error in comparison.errors.items()},
                keys_not_compared=max(keys - comparison.keys, 0) if is_partial else 0,
            )
    if not may_hash_all:
        return ClusterFacts(keys_not_compared=keys)
    timeout_ms = HASH_MS + HASH_KEY_MS * keys + size_bytes / _HASHED_BYTES_MS
    calls = {
        name: client.hash_state(endpoint, revision=revision, timeout=timeout_ms / 1000)
        for name, endpoint in endpoints.items()
    }
    replies, errors = await ask_each(calls)
    return ClusterFacts(
        # Older versions hash other data.
        hashes={name: reply for name, reply in replies.items() if reply.of_revision == revision},
        unhashed={name: str(error) for name, error in errors.items()},
    )


async def _later(
    client: ExaminesMembers,
    before: Mapping[str, StatusReply],
    timer: Timer,
    began_unix_ms: int,
) -> tuple[Member, ...]:
    """Read the members again if any was behind, and a third time if it has made no progress."""
    committed = max((status.commit_index for status in before.values()), default=0)
    if all(status.applied_index >= committed for status in before.values()):
        return ()
    members: tuple[Member, ...] = ()
    for wait_ms in (PROGRESS_MS, STUCK_MS):
        await timer.until(began_unix_ms + wait_ms)
        answers = await client.statuses()
        members = tuple(Member.of(endpoint, answer) for endpoint, answer in sorted(answers.items()))
        now = statuses_of(members)
        if not any(
            now[at].applied_index == status.applied_index < committed
            for at, status in before.items()
            if at in now
        ):
            break
    return members
