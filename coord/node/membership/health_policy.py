"""Keeps work away from members that cannot do it, so that a sick minority harms only itself.

- A member in trouble hands over its leadership, and lets others stand for election first.
- A member with a full disk gets no entries while the others are a quorum, and catches up later.
- A member that does not keep up, for whatever reason, is told to send its clients to others.
- Only if too few voters have space, the leader raises space alarms, and refuses growth. Like the
  memory alarm, they are not in the log: each leader finds them again, and tells the others.
- A new leader keeps an alarm that it knows of, until the members themselves report space.

The troubles are reported by each member itself (coord.node.membership.degradation).

A leader that has just started, has space and has received no report accepts writes until the
reports arrive, usually within a second.
"""

from collections.abc import Mapping, Set

from coord.node.log.consensus import Consensus
from coord.node.membership.directory import Directory
from coord.node.peers import Degradation
from coord.node.report import Report
from coord.node.settings import NodeSettings
from coord.protocol.ids import NodeId
from coord.raft.leader import is_caught_up
from coord.raft.membership import all_nodes, all_voters
from coord.raft.messages import DeferCampaign, Membership, PauseReplication, Transfer
from coord.raft.quorum import has_quorum

_PAUSE_MS = 2_000.0  # between attempts to hand over, doubled each time: writes wait meanwhile
_PAUSE_MS_MAX = 120_000.0
# While members are only silent, those with full disks fill in for them this long without an alarm:
# they may just be restarting. With less than half of the reserve, it is one election timeout.
_ALARM_DELAY_MS = 3_000.0
# An alarm lasts longer than the shortage of the majority, so that a slower member can free its
# space too.
_ALARM_GRACE_MS = 3_000.0
_STALL_TIMEOUTS = 3
_DELAYING = Degradation.SLOW_DISK | Degradation.LOSSY_LINKS


class HealthPolicy:
    """Decides who leads, who gets entries, and whose alarm is due.

    "Troubles" are the reasons for which a member is degraded. To "spare" a follower is to send it
    no entries. A member "stands back" by delaying its candidacy in elections.
    """

    def __init__(
        self, settings: NodeSettings, consensus: Consensus, directory: Directory, report: Report
    ) -> None:
        self.spared: frozenset[int] = frozenset()
        """The followers to which this leader sends no entries."""
        self.lagging: frozenset[int] = frozenset()
        """The followers whose clients would wait: those spared, and others that do not keep up."""
        self._awaited: dict[int, tuple[int, float]] = {}  # by follower: a commit index, its time
        self.short_of_space: frozenset[int] = frozenset()
        """The members with a space alarm, as the last leader has decided."""
        self._own = int(settings.node)
        self._consensus = consensus
        self._directory = directory
        self._report = report
        self._patience_ms = settings.election_ticks * settings.tick_ms
        self._silence_ms = 5 * self._patience_ms
        self._heard_ms: dict[int, float] = {}
        self._last_leader = 0
        self._stands_back = False
        self._lacking_since_ms: float | None = None
        self._alarm_until_ms = 0.0
        self._pause_ms = _PAUSE_MS
        self._hand_over_from_ms = 0.0

    def evaluate(self, own: Degradation, now_ms: float) -> None:
        """Act on the present troubles; called every few ticks.

        Args:
            own: the troubles of this member.
            now_ms: the node's clock.
        """
        troubles = {**self._directory.troubles, self._own: own}
        if not own:
            self._pause_ms = _PAUSE_MS
        if self._consensus.leads:
            self._lead(troubles, now_ms)
        else:
            self.spared = self.lagging = frozenset()
            reported_shortages = self._directory.reported_short_of_space
            leader = self._consensus.soft_state.leader
            self.short_of_space = reported_shortages.get(leader, self.short_of_space)
            self._awaited.clear()
            self._lacking_since_ms = None
            self._heard_ms.clear()
        self._last_leader = self._consensus.soft_state.leader or self._last_leader
        stands_back = bool(own) and self._has_substitute(troubles, now_ms)
        if stands_back != self._stands_back:
            self._stands_back = stands_back
            self._consensus.step(DeferCampaign(stands_back))

    def _has_substitute(self, troubles: Mapping[int, Degradation], now_ms: float) -> bool:
        """Whether a voter without troubles could lead after the present leader."""
        heard_ms = self._directory.spoke_ms
        return any(
            node not in (self._own, self._last_leader)
            and not troubles.get(node)
            and now_ms - heard_ms.get(node, -self._silence_ms) < self._silence_ms
            for node in all_voters(self._consensus.core.membership)
        )

    # --- leading ----------------------------------------------------------------------------

    def _lead(self, troubles: Mapping[int, Degradation], now_ms: float) -> None:
        members = self._consensus.core.membership
        alive = self._alive(now_ms)
        # One that is stalled, as by a snapshot that does not fit, cannot replace a full one.
        stalled = self._stalled_followers(now_ms)
        unconfirmed = self._unconfirmed(members, troubles)
        to_spare = self._check_space(members, troubles, alive - stalled, unconfirmed, now_ms)
        self._spare(to_spare - {self._own})
        self.lagging = self.spared | stalled
        if not any(troubles.values()):
            return
        fit = {node for node in alive - unconfirmed if not troubles.get(node)}
        if has_quorum(members, fit):
            self.lagging |= {node for node, its in troubles.items() if its & _DELAYING}
            if troubles[self._own] and now_ms >= self._hand_over_from_ms:
                self._hand_over(troubles[self._own], fit, now_ms)

    def _stalled_followers(self, now_ms: float) -> set[int]:
        """Return the followers that have not confirmed what was committed a while ago.

        They cannot know that themselves: heartbeats arrive also if their own messages do not.
        """
        core = self._consensus.core
        before = self._awaited
        self._awaited = {}
        for progress in core.followers:
            index, since_ms = before.get(progress.node, (0, now_ms))
            has_confirmed = progress.match >= index
            self._awaited[progress.node] = (
                (core.commit, now_ms) if has_confirmed else (index, since_ms)
            )
        late_ms = now_ms - _STALL_TIMEOUTS * self._patience_ms
        return {node for node, (_, since_ms) in self._awaited.items() if since_ms < late_ms}

    def _alive(self, now_ms: float) -> frozenset[int]:
        for progress in self._consensus.core.followers:
            if progress.is_responsive:
                self._heard_ms[progress.node] = now_ms
        since_ms = now_ms - self._patience_ms
        return frozenset(
            {
                self._own,
                *(node for node, heard_ms in self._heard_ms.items() if heard_ms >= since_ms),
            }
        )

    def _unconfirmed(self, members: Membership, troubles: Mapping[int, Degradation]) -> set[int]:
        """Return the voters that may be full, and have not reported since this member started.

        A voter may be full if an alarm has named it. If this member is full, any voter may be,
        because one with space would have been preferred as the leader.
        """
        unheard = {int(node) for node in all_voters(members) if node not in troubles}
        if not unheard or Degradation.NO_SPACE in troubles[self._own]:
            return unheard
        alarms = self._directory.reported_short_of_space.values()
        return {node for node in unheard if any(node in alarm for alarm in alarms)}

    def _check_space(
        self,
        members: Membership,
        troubles: Mapping[int, Degradation],
        alive: frozenset[int],
        unconfirmed: Set[int],
        now_ms: float,
    ) -> frozenset[int]:
        """Decide whose full disks raise an alarm; return the members to spare in place of one."""
        full = _having(Degradation.NO_SPACE, troubles)
        full = full and full.intersection(all_nodes(members))
        full_voters = full and full.intersection(all_voters(members))
        # Track since when the live members with space have not been a quorum.
        if has_quorum(members, alive - full):
            self._lacking_since_ms = None
        elif self._lacking_since_ms is None:
            self._lacking_since_ms = now_ms
        # A spared member misses the deletes that would free its disk. So disks that fill up
        # together stop together, and none is left behind for the little that the others can take.
        full_replicating = (full_voters & alive) - self.spared
        unfit = full | _having(Degradation.LOW_SPACE, troubles) if full_replicating else full
        with_space = set(all_voters(members)) - unfit
        is_short = bool(full_voters) and not has_quorum(members, with_space)
        may_be_short = bool(full_voters) and not has_quorum(members, with_space - unconfirmed)
        if is_short:
            self._alarm_until_ms = now_ms + _ALARM_GRACE_MS
        is_in_grace = bool(full_replicating) and now_ms < self._alarm_until_ms
        since_ms = self._lacking_since_ms
        has_reserve = all(map(self._directory.has_disk_reserve.get, full_voters))
        delay_ms = _ALARM_DELAY_MS if has_reserve else self._patience_ms
        is_lasting = since_ms is not None and now_ms - since_ms >= delay_ms
        # Raise the alarm, clear it, or, until the delay has passed, keep only existing alarms.
        if may_be_short or is_in_grace or is_lasting:
            self.short_of_space = full_voters
        elif since_ms is None:
            self.short_of_space = frozenset()
            return full
        else:
            self.short_of_space &= full_voters
        return full - full_voters

    def _spare(self, spared: frozenset[int]) -> None:
        if spared == self.spared:
            return
        for node, is_spared in [
            *((node, True) for node in sorted(spared - self.spared)),
            *((node, False) for node in sorted(self.spared - spared)),
        ]:
            event = "sends no entries, as its disk is full" if is_spared else "sends entries again"
            self._report(event, {"member": self._directory.name_of(node)})
        self.spared = spared
        self._consensus.step(PauseReplication(spared))

    def _hand_over(self, own: Degradation, fit: Set[int], now_ms: float) -> None:
        """Let a voter without troubles lead, if it has all entries."""
        target = self._best(fit)
        if not target:
            return
        self._hand_over_from_ms = now_ms + self._pause_ms
        self._pause_ms = min(2 * self._pause_ms, _PAUSE_MS_MAX)
        fields = {"to": self._directory.name_of(target), "because": describe(own)}
        self._report("hands over the leadership", fields)
        self._consensus.step(Transfer(NodeId(target)))

    def successor(self, now_ms: float) -> int:
        """Return the best voter to lead after this one; 0: none is without troubles."""
        directory = self._directory
        alive = self._alive(now_ms)
        fit = {node for node in alive if not directory.troubles.get(node)}
        linked = directory.connectivity.successors(self._consensus.core.membership, alive, now_ms)
        return self._best(fit & linked) or self._best(fit)

    def _best(self, nodes: Set[int]) -> int:
        """Return the most advanced voter of `nodes` that has caught up; 0 for none."""
        core = self._consensus.core
        ready = [
            (progress.match, progress.node)
            for progress in core.followers
            if progress.node in nodes
            and progress.node in core.membership.voters
            and is_caught_up(progress, core.commit)
        ]
        return max(ready, default=(0, 0))[1]


def _having(trouble: Degradation, troubles: Mapping[int, Degradation]) -> frozenset[int]:
    return frozenset(node for node, its in troubles.items() if its and trouble in its)


_TEXTS = {
    Degradation.NO_SPACE: "its disk is full",
    Degradation.LOW_SPACE: "its disk is nearly full",
    Degradation.SLOW_DISK: "its disk is slow",
    Degradation.CROWDED: "it cannot accept connections",
    Degradation.LOW_MEMORY: "its memory is nearly used up",
    Degradation.LOSSY_LINKS: "its links lose packets",
}


def describe(troubles: Degradation) -> str:
    """Return the troubles in words; empty for none."""
    if Degradation.NO_SPACE in troubles:
        troubles &= ~Degradation.LOW_SPACE
    return " and ".join(text for trouble, text in _TEXTS.items() if trouble in troubles)
