"""Detects problems of members, and names the command that helps. Pure functions.

Values that an older version does not report cause no finding.

The condition of each finding about a member:

- cut off: it runs, but for 5 s there has been no link between it and the working group, in at least
  one direction.
- cannot be reached from here: it does not answer this machine, but another member receives its
  messages.
- lagging: after a second, it has not applied what was committed at the start, and is 10,000 entries
  or 5 s behind.
- stuck: it answers and is behind, but has applied nothing for 5 s, and neither a snapshot nor its
  disk explains that.
- diverged: the hash of its contents, at a revision that all members have, differs from the
  majority's.
- other cluster: it has the name or address of a member, but another cluster id.
- clock off: its clock differs from most others by more than 2 s and more than half the duration of
  the request.
- disk full soon: at the rate of the last ten minutes; or the free space is less than 256 MiB above
  the reserve, or less than twice the reserve.
- disk slow: half of the log writes of the last ten seconds took more than 64 ms, or one has taken
  100 ms and has not finished.
- packets lost: 5 % or more of the packets to another member were sent again in the last half
  minute.
- open files: more than 90 % of the limit is in use.
- lacks CPU time: its disk or links seem slow, and it waits for a CPU at least half of the time.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from coord.doctor.catching_up import catch_up_text
from coord.doctor.cluster_facts import ClockReading, ClusterFacts
from coord.doctor.clusters import ForeignNode, foreigners, own_cluster
from coord.doctor.finding import Finding, Subject, error, note, warning, with_scope
from coord.doctor.links import SILENT_MS, Links
from coord.doctor.links import joined as _and
from coord.doctor.members import Member, leader_text, statuses_of
from coord.doctor.network_findings import CONTACT, is_cut_off, misses_leader, network_findings
from coord.doctor.renewal_findings import backup_findings, certificate_findings
from coord.durations import span_text
from coord.protocol.member_warnings import (
    EXPOSED_PAGE,
    MEMORY_ALARM,
    is_held_up,
    lacks_cpu,
    warnings_by_kind,
)
from coord.protocol.requests import Caller, MemberState, MemberStatus, StatusReply
from coord.transport.link_fault import ACCEPTED_ONLY
from coord.version import VERSION

LAG_ENTRIES = 10_000
LAG_MS = 5_000
SLOW_TURN_MS = 1_000.0
WAITS_MS = 60_000  # for a new member to start, to get its vote, or to be admitted
CALLED_MS = 60_000  # ignore attempts to join that are older
CLOCK_MS = 2_000.0
_DISK_WARNING_BYTES = 256 * 2**20  # before the alarm; twice what a snapshot of a full log needs
_DISK_WARNING_SHARE = 0.7
FULL_SOON_S = 4 * 3_600
DISK_SPACE = "disk_space"  # the scope of findings about a filling or full disk
MEMBERSHIP = "membership"  # the scope of findings about members that have not fully joined


def cluster_findings(members: Sequence[Member], facts: ClusterFacts) -> Iterator[Finding]:
    """Yield all findings about the members; see `cluster_checks` for the arguments."""
    for _, findings in cluster_checks(members, facts):
        yield from findings


def cluster_checks(
    members: Sequence[Member], facts: ClusterFacts
) -> Iterator[tuple[str, Iterator[Finding]]]:
    """Yield the name and the findings of each check. A check runs when its findings are read.

    Args:
        members: the members as first read.
        facts: the facts collected afterwards.
    """
    answers = statuses_of(members)
    ours = own_statuses(members)
    foreign_nodes = {foreigner.name: foreigner for foreigner in foreigners(answers)}
    yield "cluster_ids", _other_clusters(ours, foreign_nodes)
    links = Links(ours, facts.listed)
    yield "contact", with_scope(CONTACT, _silent(members, ours, facts.listed, foreign_nodes, links))
    if not ours:
        return
    short_of_cpu = [status.node for status in ours if lacks_cpu(status.machine)]
    yield "network", network_findings(links, short_of_cpu)
    # Members that the network separates from the leader are already reported above.
    together = [status for status in ours if not misses_leader(links, status.node)]
    yield "leader", with_scope("quorum", _agreement(members, together))
    yield "quorum", with_scope("quorum", _tolerance(ours, facts.listed))
    yield "lag", with_scope("lag", _progress(answers, together, facts))
    yield "snapshots", with_scope("lag", _transfers(ours, facts.listed))
    yield "new_members", with_scope(MEMBERSHIP, _newcomers(ours, facts.listed))
    yield "data", with_scope("data", _contents(ours, facts))
    yield "disks", with_scope(DISK_SPACE, _disks(ours))
    yield "room_for_copies", with_scope(DISK_SPACE, _room_for_copies(ours))
    yield "backups", backup_findings(ours)
    yield "certificates", certificate_findings(ours)
    yield "exposed_certificates", _exposed_certificates(ours)
    yield "clocks", with_scope("clock", _clocks(facts.clocks))
    yield "versions", _versions(ours, facts.listed)
    yield "event_loops", _blocked_loops(ours)


def own_statuses(members: Iterable[Member]) -> list[StatusReply]:
    """Return the statuses of all members that belong to this cluster."""
    answers = statuses_of(members)
    own = own_cluster(answers)
    return [status for status in answers.values() if status.cluster == own]


def tolerance_text(statuses: Sequence[StatusReply], listed: Sequence[MemberState] = ()) -> str:
    """Return a sentence about which losses the cluster survives; "" if no member answers.

    Args:
        statuses: the members that answer, all of one cluster.
        listed: the members as known to the leader, if it answers.
    """
    if not statuses:
        return ""
    voters, silent, cut = _voters(statuses, listed)
    needed = len(voters) // 2 + 1
    available = len(voters) - len(silent) - len(cut)
    spare = available - needed
    down = f"{_and(silent)} {'does' if len(silent) == 1 else 'do'} not answer; " if silent else ""
    down += f"{_and(cut)} {'is' if len(cut) == 1 else 'are'} cut off; " if cut else ""
    if spare < 0:
        missing = f": start {_and(silent)}" if silent else ""
        has_peers = any(status.peers for status in statuses)
        missing += ", or fix the network if they are running" if silent and has_peers else ""
        return f"{available} of {len(voters)} voters answer; {needed} are needed{missing}"
    if spare == 0 and len(voters) > 2:
        return f"{down}if one more member is lost, the cluster cannot accept writes"
    if spare == 0:
        counted = "1 voter" if len(voters) == 1 else "2 voters"
        return f"{down}with {counted} the cluster cannot survive the loss of any member"
    left = [name for name in voters if name not in silent and name not in cut]
    text = f"{down}the cluster survives the loss of any {spare} of {_and(left)}"
    if len(voters) % 2 == 0 and not silent and not cut:
        text += (
            f": {len(voters) - 1} voters would tolerate as many failures, so add one or remove one"
        )
    return text


def _voters(
    statuses: Sequence[StatusReply], listed: Sequence[MemberState]
) -> tuple[list[str], list[str], list[str]]:
    """Return the names of all voters, of those that do not run, and of those that are cut off.

    A voter runs if it answers or another member hears it: this machine may not reach it.
    """
    links = Links(statuses, listed)
    voters = [member for member in links.members.values() if member.voter]
    silent = [member.name for member in voters if member.node not in links.alive]
    cut = [member.name for member in voters if is_cut_off(links, member.node)]
    return [member.name for member in voters], silent, cut


def _tolerance(statuses: Sequence[StatusReply], listed: Sequence[MemberState]) -> Iterator[Finding]:
    voters, silent, cut = _voters(statuses, listed)
    missing = len(silent) + len(cut)
    spare = len(voters) - missing - (len(voters) // 2 + 1)
    if spare < 0:
        yield error(Subject("cluster"), tolerance_text(statuses, listed))
    elif missing and spare == 0:
        yield warning(Subject("cluster"), tolerance_text(statuses, listed), scope="tolerance")
    elif missing or len(voters) % 2 == 0 or len(voters) == 1:
        yield note(Subject("cluster"), tolerance_text(statuses, listed))


# --- presence -----------------------------------------------------------------------------------


def _other_clusters(
    ours: Sequence[StatusReply], foreign_nodes: Mapping[str, ForeignNode]
) -> Iterator[Finding]:
    names = {member.name for status in ours for member in status.members}
    for name, foreigner in foreign_nodes.items():
        advice = "to use it in this cluster, stop it, empty its data folder"
        advice += f", run coord member replace {name}" if name in names else ""
        advice += " and start it as before" if name in names else " and start it with --join"
        yield error(Subject("member", name), f"{foreigner}; {advice}", scope=MEMBERSHIP)


def _silent(
    members: Sequence[Member],
    ours: Sequence[StatusReply],
    listed: Sequence[MemberState],
    foreign_nodes: Iterable[str],
    links: Links,
) -> Iterator[Finding]:
    """Yield findings about members that do not answer, even if their client address is unknown."""
    known = {member.client: member for status in ours for member in status.members}
    states = {state.name: state for state in listed if state.node}
    reported_names = {status.name for status in ours} | set(foreign_nodes)
    for node in links.endings:
        reported_names.add(links.name(node))
        yield error(Subject("member", links.name(node)), links.describe(node))
    for member in members:
        if member.status is not None:
            continue
        text = f"does not answer: {member.error}"
        member_status = known.get(member.endpoint)
        if member_status is not None and member_status.node in links.endings:
            continue
        if member_status is not None and links.hearers(member_status.node):
            reported_names.add(member_status.name)
            yield _out_of_reach(member, member_status, links)
            continue
        if member_status is not None:
            reported_names.add(member_status.name)
            text += f"; this is {member_status.name}"
            text += _contact_text(states.get(member_status.name)) or _last_contact(
                links, member_status.node
            )
            rejection = _turned_away(ours, member_status.name)
            text += rejection
            if ACCEPTED_ONLY in member.error:
                text += (
                    ". Its machine accepts connections, but the process does not respond: "
                    "restart it"
                )
            elif not rejection:
                text += _restart_advice(states.get(member_status.name))
        yield error(Subject("member", member.endpoint), text)
    for name, state in states.items():
        if name not in reported_names and not 0 <= state.silent_ms < SILENT_MS:
            text = f"is unreachable{_contact_text(state)}{_turned_away(ours, name)}"
            yield error(Subject("member", name), text)


def _restart_advice(state: MemberState | None) -> str:
    """Return what to do about a member with which the leader has no contact; otherwise ""."""
    if state is None or 0 <= state.silent_ms < SILENT_MS:
        return ""
    return (
        ". Start it, or check its network. To replace a lost server, run"
        f" `coord member invite {state.name} HOST --replace` on another one"
    )


def _out_of_reach(member: Member, member_status: MemberStatus, links: Links) -> Finding:
    """Return the finding about a running member that does not answer this machine."""
    why = member.error.rpartition(f"{member.endpoint}: ")[2]
    text = f"this machine cannot reach it at {member.endpoint}: {why}"
    if ACCEPTED_ONLY in why:
        helps = (
            "it is not accepting new clients, so raise its limit of open files (LimitNOFILE, "
            "ulimit -n)"
        )
    else:
        helps = "check its client address and firewalls"
    return warning(
        Subject("member", member_status.name),
        f"{text}. {links.describe(member_status.node)}: {helps}",
    )


def _last_contact(links: Links, node: int) -> str:
    silent_ms = links.silent_ms(node)
    if silent_ms is None:
        return ""
    since = "by no other member" if silent_ms < 0 else f"{span_text(silent_ms)} ago"
    return f", last heard {since}"


def _contact_text(state: MemberState | None) -> str:
    if state is None:
        return ""
    if 0 <= state.silent_ms < SILENT_MS:
        return ", but other members are in contact with it: check its client address"
    since = "never" if state.silent_ms < 0 else f"{span_text(state.silent_ms)} ago"
    return f", last contact with the leader: {since}"


def _turned_away(ours: Iterable[StatusReply], name: str) -> str:
    """Return how the last attempt to join under this name was answered."""
    calls = [call for status in ours for call in status.callers if call.name == name]
    calls = [call for call in calls if not call.cluster and call.answer]
    if not calls:
        return ""
    last = min(calls, key=lambda call: (not call.is_refused, call.ago_ms))
    what = "was rejected" if last.is_refused else "is waiting to be admitted"
    return f". It tried to join {span_text(last.ago_ms)} ago and {what}: {last.answer}"


def _newcomers(ours: Sequence[StatusReply], listed: Sequence[MemberState]) -> Iterator[Finding]:
    """Yield findings about members that do not start or get no vote, and about unexpected ones."""
    for state in listed:
        about = Subject("member", state.name)
        since = span_text(state.since_ms)
        if state.since_ms < WAITS_MS or state.role not in ("expected", "learner"):
            continue
        if state.role == "expected":
            advice = f"start it, or remove it: coord member remove {state.name}"
            refusal = _turned_away(ours, state.name)
            yield warning(about, f"has not started in {since}: {advice}{refusal}")
        elif state.observer or state.snapshot_bytes or not 0 <= state.silent_ms < SILENT_MS:
            continue  # it needs no vote, or is reported as receiving or silent
        elif state.behind or state.receives_snapshot:
            what = "installing a snapshot" if state.receives_snapshot else "catching up"
            text = (
                f"has been {what} for {since}, {state.behind} log entries behind, and has no vote"
            )
            yield warning(about, text)
        else:
            advice = (
                f"run coord member promote {state.name}, which promotes it or explains why it "
                "cannot"
            )
            yield warning(about, f"has caught up, but has had no vote for {since}: {advice}")
    names = {state.name for state in listed} | {member.name for s in ours for member in s.members}
    unknown_callers: dict[str, Caller] = {}
    for call in (*status.callers for status in ours):
        is_late = call.is_refused or call.since_ms > WAITS_MS
        if call.name not in names and not call.cluster and call.ago_ms < CALLED_MS and is_late:
            unknown_callers[call.name] = call
    for name in unknown_callers:
        text = _turned_away(ours, name).removeprefix(". It ")
        yield warning(Subject("member", name), f"is not a member yet; it {text}")


# --- agreement ----------------------------------------------------------------------------------


def _agreement(members: Sequence[Member], ours: Sequence[StatusReply]) -> Iterator[Finding]:
    if len({(status.leader, status.term) for status in ours}) > 1:
        known = [member for member in members if member.status in ours]
        yield error(Subject("cluster"), f"members do not agree: {leader_text(known)}")
    elif ours and not ours[0].leader:
        since_ms = min(status.standing_ms for status in ours)
        since = (
            f"there has been no leader for {span_text(since_ms)}"
            if since_ms >= 0
            else "there is no leader"
        )
        yield error(Subject("cluster"), f"{since}: the cluster cannot serve writes or reads")


def _progress(
    before: dict[str, StatusReply], ours: Sequence[StatusReply], facts: ClusterFacts
) -> Iterator[Finding]:
    """Yield findings about members that still lack entries committed at the first reading."""
    later = statuses_of(facts.later)
    if not ours:
        return
    latest = [later.get(at, status) for at, status in before.items() if status in ours]
    committed = max(status.commit_index for status in ours)
    newest = max(latest, key=lambda status: status.commit_index)
    receiving = {state.name for state in facts.listed if state.receives_snapshot}
    reported = {state.name for state in facts.listed if state.snapshot_bytes}
    reported.update(status.name for status in ours if status.machine.snapshot_lacks_bytes)
    for endpoint, status in before.items():
        if status not in ours or (facts.later and endpoint not in later):
            continue
        last = later.get(endpoint, status)
        behind = newest.commit_index - last.applied_index
        about = Subject("member", status.name)
        entries = f"{behind} log entries behind"
        if last.applied_index >= committed or behind <= 0 or status.name in reported:
            continue
        if last.installs_snapshot or status.name in receiving:
            yield note(about, f"is installing a snapshot from the leader, {entries}")
        elif (
            facts.later
            and last.applied_index == status.applied_index
            and not (is_held_up(last) or lacks_cpu(last.machine))
        ):
            text = (
                f"is stuck, {entries}: it responds but applies no entries. Restart it; if that does"
            )
            advice = f"not help, stop it, run coord member replace {status.name}, empty its data"
            yield error(about, f"{text} {advice} folder and start it again")
        elif last.catch_up is not None:
            is_far = behind > LAG_ENTRIES or newest.applied_time_ms - last.applied_time_ms > LAG_MS
            yield (warning if is_far else note)(about, catch_up_text(last.catch_up))
        else:
            late_ms = newest.applied_time_ms - last.applied_time_ms if last.applied_time_ms else 0
            if behind > LAG_ENTRIES or late_ms > LAG_MS:
                by = f", about {span_text(late_ms)}" if late_ms > 0 else ""
                yield warning(about, f"is {entries}{by}")


def _transfers(ours: Sequence[StatusReply], listed: Sequence[MemberState]) -> Iterator[Finding]:
    """Yield the progress of snapshots, except of those that the leader offers in vain."""
    refusing = {status.name for status in ours if status.machine.snapshot_lacks_bytes}
    for state in listed:
        if state.snapshot_bytes and state.name not in refusing:
            yield _transfer(state)


def _transfer(state: MemberState) -> Finding:
    """Return the progress of the snapshot that a member receives."""
    sent = state.snapshot_sent_bytes
    total = state.snapshot_bytes
    took_ms = state.snapshot_ms
    text = f"is receiving a snapshot: {100 * sent // total}% of {total / 2**20:,.1f} MiB"
    if sent and took_ms:
        left = span_text(took_ms * (total - sent) // sent)
        text += f" at {sent / took_ms / 125:,.1f} Mbit/s, about {left} left"
    return (note if took_ms < WAITS_MS else warning)(Subject("member", state.name), text)


def _contents(ours: Sequence[StatusReply], facts: ClusterFacts) -> Iterator[Finding]:
    """Yield findings about members whose data differs from that of the others."""
    if facts.keys_not_compared:
        text = f"{facts.keys_not_compared} keys were not compared between members"
        yield note(Subject("cluster"), f"{text}: run coord doctor --compare to compare them")
    for name, why in facts.unhashed.items():
        yield note(Subject("member", name), f"its data was not compared: {why}")
    by_digest: dict[bytes, list[str]] = {}
    for name, reply in facts.hashes.items():
        by_digest.setdefault(reply.digest, []).append(name)
    groups = sorted(by_digest.values(), key=len, reverse=True)
    if len(groups) < 2:
        # The same log must give the same number of revisions everywhere.
        positions = {(reply.applied_index, reply.revision) for reply in facts.hashes.values()}
        if len({index for index, _ in positions}) < len(positions):
            revisions_text = ", ".join(f"{n} {r.revision}" for n, r in sorted(facts.hashes.items()))
            yield error(
                Subject("cluster"),
                f"members have different revisions for the same log: {revisions_text}",
            )
        return
    revision = next(iter(facts.hashes.values())).of_revision
    if len(groups[0]) == len(groups[1]):
        sides = " than ".join(_and(group) for group in groups[:2])
        text = f"different keys or values on {sides}, as of revision {revision}: find out which are"
        advice = "right (coord get KEY --serializable --endpoints HOST:PORT)"
        advice += ", and replace the others: coord member replace NAME"
        yield error(Subject("cluster"), f"members have diverged: {text} {advice}")
        return
    for group in groups[1:]:
        for name in group:
            text = (
                f"has diverged: its keys or values as of revision {revision} differ from those of"
            )
            advice = f"stop it, run coord member replace {name}, empty its data folder, start it"
            yield error(
                Subject("member", name), f"{text} {_and(groups[0])}. To repair it, {advice} again"
            )


# --- machines -----------------------------------------------------------------------------------


def _exposed_certificates(ours: Sequence[StatusReply]) -> Iterator[Finding]:
    for page in sorted({*status.exposed_pages for status in ours}):
        yield warning(Subject("certificates"), f"{page}: {EXPOSED_PAGE}", scope=page)


def _blocked_loops(ours: Sequence[StatusReply]) -> Iterator[Finding]:
    for status in ours:
        if status.longest_turn_ms > SLOW_TURN_MS:
            text = f"its event loop was blocked for up to {status.longest_turn_ms:.0f} ms at a time"
            yield warning(Subject("member", status.name), text, scope="event_loop")


def _disks(ours: Sequence[StatusReply]) -> Iterator[Finding]:
    names = {member.node: member.name for status in ours for member in status.members}
    short = {*status.short_of_space for status in ours}
    for node in sorted(short):
        text = "is short of disk space: all members reject writes that add data"
        text += " until it has room again; free space on its disk, purge a queue, or delete keys"
        yield error(Subject("member", names.get(node, f"{node:x}")), text)
    for status in ours:
        about = Subject("member", status.name)
        if not status.short_of_space:
            for alarm in status.alarms:
                yield error(
                    about, f"has raised the alarm {alarm}: writes that add data are rejected"
                )
        is_full = "no_space" in dict(status.machine.troubles)
        if status.node not in short and not is_full and (text := _disk_warning(status)):
            yield warning(about, text)
        for kind, text in warnings_by_kind(status.machine, status.sync_ms).items():
            yield (error if text.startswith(MEMORY_ALARM) else warning)(about, text, scope=kind)


def _room_for_copies(ours: Sequence[StatusReply]) -> Iterator[Finding]:
    """Yield findings about disks without room for the leader's snapshot next to their own data."""
    for status in ours:
        about = Subject("member", status.name)
        room_bytes = status.disk_free_bytes - status.disk_reserve_bytes
        is_half_full = 0 <= room_bytes < status.disk_used_bytes
        if lacked_bytes := status.machine.snapshot_lacks_bytes:
            text = (
                "cannot catch up: it needs a full copy of the data, and its disk lacks "
                f"{_mib(lacked_bytes + 2**19)} for that. Free that space or enlarge the disk. Or, "
                "if the cluster accepts writes, delete its old copy: stop it, run coord member "
                f"replace {status.name}, empty its data folder and start it again (on a prepared "
                "server: coord member rejoin --delete)"
            )
            yield error(about, text)
        elif is_half_full and len(status.members) > 1 and not is_disk_filling(status):
            text = (
                f"has {_mib(status.disk_free_bytes)} of disk space left, and "
                f"{_mib(status.disk_used_bytes)} of data. After a long absence it needs room for a "
                "second copy in order to catch up: enlarge the disk, or store less"
            )
            yield warning(about, text)


def is_disk_filling(status: StatusReply) -> bool:
    """Tell whether a member is short of disk space, or has a warning that it will be."""
    return bool(status.short_of_space or _disk_warning(status))


def _disk_warning(status: StatusReply) -> str:
    """Return why a member may run out of disk space; "" if there is no sign of that."""
    if status.disk_free_bytes < 0:
        return ""
    room_bytes = status.disk_free_bytes - status.disk_reserve_bytes
    text = f"has {_mib(status.disk_free_bytes)} of disk space left"
    if room_bytes < max(status.disk_reserve_bytes, _DISK_WARNING_BYTES):
        return f"{text}; below {_mib(status.disk_reserve_bytes)} it refuses new data"
    rate_bytes_s = status.disk_shrinks_bytes_s
    if rate_bytes_s > 0:
        text += (
            f": enough for {span_text(int(1000 * room_bytes / rate_bytes_s))} at the current rate"
        )
    # The rate of ten minutes varies too much to predict days, so slow growth is found by its level.
    used_share = status.disk_used_bytes / (status.disk_used_bytes + room_bytes)
    if used_share >= _DISK_WARNING_SHARE:
        advice = "enlarge the disk, or store less"
        return f"{text}; its data takes {used_share:.0%} of the space available to it; {advice}"
    return text if room_bytes < rate_bytes_s * FULL_SOON_S else ""


def _mib(size_bytes: int) -> str:
    return f"{size_bytes / 2**20:,.0f} MiB"


def _clocks(clocks: Mapping[str, ClockReading]) -> Iterator[Finding]:
    """Yield findings about clocks that differ from most others, including this machine's."""
    times_ms = [0.0, *(reading.ahead_ms for reading in clocks.values())]
    # The reference is the median clock; of two, the one closer to this machine's.
    usual_ms = min(
        times_ms, key=lambda ms: (sum(abs(ms - other_ms) for other_ms in times_ms), abs(ms))
    )
    within_ms = max((reading.within_ms for reading in clocks.values()), default=0)
    if abs(usual_ms) > CLOCK_MS + within_ms:
        yield warning(
            Subject("this", "machine"), f"its clock is {off_text(-usual_ms)} the members' clocks"
        )
    for name, reading in clocks.items():
        off_ms = reading.ahead_ms - usual_ms
        if abs(off_ms) > CLOCK_MS + reading.within_ms:
            yield warning(Subject("member", name), f"its clock is {off_text(off_ms)} the others")


def off_text(ms: float) -> str:
    """Return "5 s ahead of" or "5 s behind"."""
    return f"{span_text(int(abs(ms)))} {'ahead of' if ms > 0 else 'behind'}"


def _versions(ours: Sequence[StatusReply], listed: Sequence[MemberState]) -> Iterator[Finding]:
    """Yield a finding about members that a rolling update has not reached yet."""
    versions = {state.name: state.version for state in listed if state.version}
    versions |= {status.name: status.version for status in ours}
    addresses = [member.client for status in ours for member in status.members]
    is_local = len(addresses) == 1 and addresses[0].startswith("ipc://")
    for finding in version_findings("members", versions):
        restart = (
            "; run `coord embedded stop`, and the next program will restart the embedded store"
        )
        yield note(finding.subject, finding.summary + restart) if is_local else finding


def version_findings(who: str, versions: Mapping[str, str]) -> Iterator[Finding]:
    """Yield a finding if members, or workers, and this program have different versions."""
    by_version: dict[str, list[str]] = {}
    for name, version in versions.items():
        by_version.setdefault(version, []).append(name)
    if not set(by_version) - {VERSION}:
        return
    newest = max((*by_version, VERSION), key=_in_order)
    versions_text = ", ".join(
        f"{version} on {_and(by_version[version])}" for version in sorted(by_version, key=_in_order)
    )
    old = [name for name, version in versions.items() if version != newest]
    late = [_and(old)] if old else []
    late += ["this program"] if newest != VERSION else []
    text = f"{who} and this program have different versions: {versions_text} and here {VERSION}"
    yield note(Subject("versions"), f"{text}; still to be updated: {' and '.join(late)}")


def _in_order(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)]
