"""Checks the queues, partitioners and services that programs have declared.

Work that waits for a program is a problem only if that program did not end normally, because
nightly programs leave such states behind. Healthy queues and partitioners cost only a few counts,
whatever their size.
"""

import asyncio
import shlex
from collections.abc import Iterator, Sequence
from itertools import batched, chain

from attrs import evolve

from coord.client import ops
from coord.doctor.finding import Finding, Remedy, Subject, error, note, see, warning
from coord.durations import span_text
from coord.protocol.requests import Range, SortOrder
from coord.recipes.mirror import read_all
from coord.recipes.partitions.keys import ERRORS, ITEMS, MEMBERS
from coord.recipes.partitions.status import decode_failure
from coord.recipes.parts.declarations import Declared, RecipeKind
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import read_each
from coord.recipes.queue import Queue
from coord.recipes.queue_status import COMMAND_PREFIX, Blocker, DeadItem, read_queue_status
from coord.recipes.registry import PREFIX as SERVICES
from coord.recipes.services.records import InstanceStatus, decode_status, usable
from coord.workers.doctor.declared_recipes import DeclaredRecipes, key_text
from coord.workers.doctor.isolation import Isolation
from coord.workers.doctor.setting_findings import find_misspelt_settings
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.job_space import JobSpace
from coord.workers.overview.values import Overview

NAMES_LISTED = 3
DRAIN_FORGOTTEN_MS = DAY_MS
# No code runs after such a SIGTERM. coord installs no handler, because a Python handler would keep
# a program alive while its main thread is in a long C call, and would replace those of C libraries.
DIED = "crashed, was killed, or got SIGTERM without a handler"


async def find_recipe_findings(job_space: JobSpace, overview: Overview) -> list[Finding]:
    """Return the findings about all declared recipes that this user may read."""
    client = job_space.client
    recipes = await DeclaredRecipes.read(client)
    isolation = Isolation(job_space)
    found = await asyncio.gather(
        isolation.read("item_queues", _check_queues(client, recipes), []),
        isolation.read("partitioners", _check_partitioners(client, recipes), []),
        isolation.read("services", _check_services(client, recipes, overview.unix_ms), []),
        isolation.read("setting_names", find_misspelt_settings(client, recipes), []),
    )
    return [*chain(*found), *isolation.failures, *map(_describe_denial, recipes.denied)]


def _describe_denial(prefix: bytes) -> Finding:
    name = key_text(prefix)
    grant = f"coord role grant ROLE read --prefix {shlex.quote(name)}"
    text = f"was not checked: this user may not read it; as root, run {grant}"
    return note(Subject("recipe", name), text)


# --- queues ---


async def _check_queues(client: KeyStore, recipes: DeclaredRecipes) -> list[Finding]:
    queues = recipes.by_prefix(RecipeKind.QUEUE)
    counts = await read_each(client, [_count(Queue(client, prefix).dead) for prefix in queues])

    async def check(prefix: bytes) -> list[Finding]:
        details = [declared.details for declared in queues[prefix]]
        status = await read_queue_status(client, prefix, details)
        dead = Queue(client, prefix).dead
        last = only(await client.get(dead, prefix=True, limit=1, sort_order=SortOrder.DESCEND))
        blockers = [blocker for blocker in status.blockers if blocker.dead is not None]
        findings = [_describe_blocker(prefix, blocker) for blocker in blockers[:NAMES_LISTED]]
        if status.dead and last and status.counts.dead > len(findings):
            finding = _describe_dead(prefix, status.counts.dead, status.dead[0])
            findings.append(finding.named("dead_items", status.counts.dead, last.create_revision))
        return findings

    with_dead = [prefix for prefix, reply in zip(queues, counts, strict=True) if reply.count]
    return [*chain(*await with_each(with_dead, check))]


def _describe_blocker(prefix: bytes, blocker: Blocker) -> Finding:
    assert blocker.dead is not None
    text = f"the item {blocker.id} is dead, and its gate holds back all other items"
    subject = Subject("items", key_text(prefix))
    remedy = _dead_item_remedy(blocker.dead, "release the others without it")
    detail = f"{blocker.item}: {blocker.dead.cause}"
    return error(subject, text, detail, scope=blocker.id, remedy=remedy).named("blocked")


def _describe_dead(prefix: bytes, count: int, first: DeadItem) -> Finding:
    remedy = _dead_item_remedy(first, "delete it", item="it" if count == 1 else "the first")
    if queue := _name_in_commands(prefix, COMMAND_PREFIX):
        remedy = see(f"items list --place dead {queue}") + remedy
    text = f"{_counted(count, 'item')} {'is' if count == 1 else 'are'} dead"
    return warning(Subject("items", key_text(prefix)), text, first.cause, remedy=remedy)


def _dead_item_remedy(dead: DeadItem, discarding: str, item: str = "it") -> Remedy:
    return (
        f"to retry {item}: {dead.revive_command or 'call Queue.revive'}",
        f"to {discarding}: {dead.discard_command or 'call Queue.discard'}",
    )


# --- partitioners ---


async def _check_partitioners(client: KeyStore, recipes: DeclaredRecipes) -> list[Finding]:
    partitioners = recipes.by_prefix(RecipeKind.PARTITIONER)
    reads = [
        read
        for prefix in partitioners
        for read in (
            _count(prefix + ITEMS + b"/"),
            _count(prefix + MEMBERS + b"/"),
            ops.get(prefix + ERRORS + b"/", prefix=True, limit=NAMES_LISTED),
        )
    ]
    replies = batched(await read_each(client, reads), 3, strict=True)
    findings = []
    for (prefix, declarations), (items, members, errors) in zip(
        partitioners.items(), replies, strict=True
    ):
        subject = Subject("partitioner", key_text(prefix))
        # While there are members, an item is unheld only for the moment in which it moves.
        if items.count and not members.count and not _have_ended(declarations):
            text = f"nobody holds its {_counted(items.count, 'item')}: its last member {DIED}"
            remedy: Remedy = ("start a member", *_if_intended(subject))
            finding = warning(subject, text, remedy=remedy)
            findings.append(finding.named("unheld", _last_start(declarations)))
        if errors.count:
            folder = prefix + ERRORS + b"/"
            detail = "; ".join(
                f"{key_text(kv.key.removeprefix(folder))}: {decode_failure(kv).error}"
                for kv in errors.kvs
            )
            text = f"the work on {_counted(errors.count, 'item')} fails or does not stop"
            remedy = see(f"get --prefix {shlex.quote(key_text(folder))}")
            findings.append(
                warning(subject, text, detail, remedy=remedy).named("failing", errors.count)
            )
    return findings


# --- services ---


async def _check_services(
    client: KeyStore, recipes: DeclaredRecipes, now_unix_ms: int
) -> list[Finding]:
    services = recipes.by_prefix(RecipeKind.INSTANCE, RecipeKind.CALLER)

    async def check(prefix: bytes) -> list[Finding]:
        kvs, _ = await read_all(client, prefix, prefix=True)
        statuses = [status for kv in kvs.values() if (status := decode_status("", kv))]
        findings = [
            *_check_availability(prefix, services[prefix], statuses),
            *_check_drains(prefix, statuses, now_unix_ms),
        ]
        name = _name_in_commands(prefix, SERVICES)
        listing = see(f"service list --all {name}") if name and statuses else ()
        return [evolve(finding, remedy=listing + finding.remedy) for finding in findings]

    return [*chain(*await with_each(list(services), check))]


def _check_availability(
    prefix: bytes, declarations: Sequence[Declared], statuses: Sequence[InstanceStatus]
) -> Iterator[Finding]:
    subject = Subject("service", key_text(prefix))
    undrained = [status for status in statuses if status.drain is None]
    unhealthy = [status for status in undrained if status.unhealthy is not None]
    if not usable(statuses):
        callers = sum(each.running for each in declarations if each.kind is RecipeKind.CALLER)
        instances = [each for each in declarations if each.kind is RecipeKind.INSTANCE]
        if statuses:
            why = "all its instances are drained"
        elif not _have_ended(instances):
            why = f"its last instance {DIED}"
        elif callers:
            why = f"{_counted(callers, 'running program')} would call it"
        else:
            return
        remedy = () if statuses else ("start an instance", *_if_intended(subject))
        finding = warning(subject, f"has no usable instance: {why}", remedy=remedy)
        yield finding.named("unavailable", _last_start(instances))
    elif len(unhealthy) == len(undrained):
        text = "the health checks of all its instances fail, so all of them still get calls"
        yield warning(subject, text).named("unhealthy")
    elif unhealthy:
        yield note(subject, f"the health check fails at {_list_addresses(unhealthy)}")


def _check_drains(
    prefix: bytes, statuses: Sequence[InstanceStatus], now_unix_ms: int
) -> Iterator[Finding]:
    subject = Subject("service", key_text(prefix))
    drains = [(status.drain, status) for status in statuses if status.drain is not None]
    forgotten = [
        (drain, status)
        for drain, status in drains
        if now_unix_ms - drain.since_unix_ms >= DRAIN_FORGOTTEN_MS
    ]
    if not drains:
        return
    drain, oldest = min(forgotten or drains, key=lambda pair: pair[0].since_unix_ms)
    remedy: Remedy = ()
    if name := _name_in_commands(prefix, SERVICES):
        instance = f"{name} {shlex.quote(oldest.instance.address)}"
        remedy = (f"to end a drain: coord service undrain {instance}",)
    addresses = _list_addresses([status for _, status in forgotten or drains])
    text = f"has drained {addresses} for up to {span_text(now_unix_ms - drain.since_unix_ms)}"
    if forgotten:
        finding = warning(subject, text, drain.reason, remedy=remedy)
        yield finding.named("drained", max(each.since_unix_ms for each, _ in forgotten))
    else:
        yield note(subject, text, remedy=remedy)


def _list_addresses(statuses: Sequence[InstanceStatus]) -> str:
    listed = ", ".join(status.instance.address for status in statuses[:NAMES_LISTED])
    more = len(statuses) - NAMES_LISTED
    return f"{listed} and {more:,} more" if more > 0 else listed


# --- shared ---


def _have_ended(declarations: Sequence[Declared]) -> bool:
    return all(declared.has_ended for declared in declarations)


def _last_start(declarations: Sequence[Declared]) -> int:
    """Return an extent that grows at a restart, so an acknowledgement hides no later outage."""
    return max((declared.revision for declared in declarations), default=0)


def _if_intended(subject: Subject) -> Remedy:
    """Return the command that silences a finding until its declarations expire."""
    command = f"coord acknowledge --for 7d {subject.kind} {shlex.quote(subject.name)}"
    return (f"if that is intended: {command}",)


def _count(prefix: bytes) -> Range:
    return ops.get(prefix, prefix=True, count_only=True)


def _counted(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def _name_in_commands(prefix: bytes, default_parent: str) -> str:
    """Return the arguments that name PARENT/NAME/ in a command; "" for any other prefix."""
    text = key_text(prefix)
    parent, slash, name = text.removesuffix("/").rpartition("/")
    if not name or name.startswith("-") or not text.endswith("/"):
        return ""
    option = [] if parent + slash == default_parent else [f"--prefix={parent}{slash}"]
    return shlex.join([*option, name])
