"""Detects broken and lossy links between members. Pure functions."""

from collections.abc import Collection, Iterator
from urllib.parse import urlsplit

from coord.doctor.finding import Finding, Subject, error, warning
from coord.doctor.links import Link, Links, joined
from coord.durations import span_text
from coord.protocol.member_warnings import LOSS_SHARE, MORE_CPU

CONTACT = "contact"  # the scope of findings about members that are down or cannot be reached


def network_findings(links: Links, starved: Collection[int] = ()) -> Iterator[Finding]:
    """Yield all findings about the network between the members; `starved` lack CPU time."""
    for group in links.groups[1:]:
        yield _cut_off(links, group)
    for link in links.broken:
        if any(link.one in group and link.other in group for group in links.groups):
            yield _broken(links, link)
    yield from _lossy(links, starved)


def is_cut_off(links: Links, node: int) -> bool:
    """Whether a member runs, but exchanges nothing with the working group."""
    return any(node in group for group in links.groups[1:])


def misses_leader(links: Links, node: int) -> bool:
    """Whether the network explains that a member is behind or knows no leader."""
    is_broken = any({link.one, link.other} == {node, links.leader} for link in links.broken)
    return is_broken or is_cut_off(links, node)


def _cut_off(links: Links, group: set[int]) -> Finding:
    main = links.groups[0]
    across = [
        link
        for link in links.broken
        if (link.one in group and link.other in main) or (link.other in group and link.one in main)
    ]
    names = joined(map(links.name, group))
    others = joined(map(links.name, main))
    addresses = joined(links.members[node].peer for node in group)
    subject, verb, them = ("member", "is", "it") if len(group) == 1 else ("members", "are", "them")
    text = f"{verb} cut off from {others}{_since(across)}{_why(across)}"
    if all(link.is_one_way and link.one in main for link in across):
        text += f", though still receiving messages from {'it' if len(main) == 1 else 'them'}"
    after = (
        f"the cluster continues without {them}" if links.leader in main else "there is no leader"
    )
    helps = f"check the network and firewalls between {addresses} and the others"
    return error(
        Subject(subject, names), f"{text}; {after}. Keep the data, and {helps}", scope=CONTACT
    )


def _broken(links: Links, link: Link) -> Finding:
    receiver = links.name(link.one)
    other = links.name(link.other)
    since = _since([link])
    if link.is_one_way:
        text = (
            f"{receiver} has received nothing from {other}{since}, "
            f"though {other} receives messages "
            f"from {receiver}"
        )
    else:
        text = f"{joined((receiver, other))} have had no contact with each other{since}"
    text += _why([link])
    fatal = [node for node in sorted(links.alive) if not links.can_lead_without(node)]
    if fatal:
        stops = " or ".join(sorted(links.name(node) for node in fatal))
        text += f"; if {stops} stops, the cluster cannot accept writes"
    ends = joined(links.members[node].peer for node in (link.one, link.other))
    text += f". Check the network and firewalls between {ends}"
    return warning(Subject("network"), text, scope="/".join(sorted((receiver, other))))


def _since(links: list[Link]) -> str:
    """Return since when the first of some links has been broken."""
    silent_ms = max((link.silent_ms for link in links), default=-1)
    return f" for {span_text(silent_ms)}" if silent_ms >= 0 else ""


def _why(links: list[Link]) -> str:
    fault = next((link.fault for link in links if link.fault), "")
    return f" ({fault})" if fault else ""


def _lossy(links: Links, starved: Collection[int]) -> Iterator[Finding]:
    late: set[int] = set()
    shares: dict[tuple[str, str], float] = {}
    broken = {frozenset((link.one, link.other)) for link in links.broken}
    for node, row in links.rows.items():
        for peer in row.values():
            is_reported = frozenset((node, peer.node)) in broken
            if peer.resent_share >= LOSS_SHARE and peer.node in links.members and not is_reported:
                if causes := {node, peer.node}.intersection(starved):
                    late |= causes
                    continue
                first, second = sorted((links.name(node), links.name(peer.node)))
                shares[first, second] = max(peer.resent_share, shares.get((first, second), 0.0))
    for name in sorted(map(links.name, late)):
        text = "lacks CPU time, and responds so late that packets are retransmitted"
        yield warning(Subject("member", name), f"{text}: {MORE_CPU}", scope="cpu")
    if shares:
        listed = ", ".join(
            f"{first} and {second} ({share:.0%})"
            for (first, second), share in sorted(shares.items())
        )
        text = f"packets are lost between {listed}: writes are delayed by retransmissions"
        hosts = {urlsplit(member.peer).hostname or node for node, member in links.members.items()}
        where = (
            "the load of their machine" if len(hosts) == 1 else "cables, switches and their load"
        )
        yield warning(Subject("network"), f"{text}. Check {where}", scope="packet_loss")
