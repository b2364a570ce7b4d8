"""List the instances of services; drain one, and end its drain."""

from typing import Annotated

import msgspec
from attrs import evolve
from starlette.requests import Request

from coord.durations import parse_ms, span_text
from coord.errors import Misuse, Refused
from coord.recipes.registry import PREFIX
from coord.recipes.services.drains import DrainPreview, Drains
from coord.recipes.services.records import Drain
from coord.workers.actions.plan import Change, Plan, read_conditions
from coord.workers.console.console import console_of
from coord.workers.console.coordination.display import key_text, parse_key
from coord.workers.console.coordination.key_space import KeySpace
from coord.workers.console.coordination.services import (
    InstanceState,
    ServiceInstance,
    ServiceSummary,
    read_declared_services,
    scan_instances,
    summarize,
)
from coord.workers.console.operation import After, Body, Done, operation

PAGE_ROWS = 50
PERMANENT = "permanent"


class ServicePage(msgspec.Struct):
    """A page of a registry.

    Attributes:
        prefix: that of the registry.
        instances: the matching instances.
        services: the services among its first 10,000 keys, and those that programs declare.
        registries: the prefixes of all registries that programs declare.
        is_partial: whether the user may not read all of the registry.
        after: where the next page starts; empty on the last one.
    """

    prefix: str
    instances: list[ServiceInstance]
    services: list[ServiceSummary]
    registries: list[str]
    is_partial: bool
    after: str


class InstanceName(Body, frozen=True):
    """An instance in the registry at `prefix`."""

    service: Annotated[str, msgspec.Meta(pattern="^[^/]+$")]
    address: str
    prefix: str = PREFIX


class NewDrain(InstanceName, frozen=True):
    """A drain.

    Attributes:
        duration: the time until it expires, such as "30m", or "permanent".
        reason: shown with the drain.
        force: drain even the last usable instance. A confirmed plan does not need this.
    """

    duration: str = "1h"
    reason: Annotated[str, msgspec.Meta(max_length=500)] = ""
    force: bool = False


@operation("GET /services")
async def list_services(
    request: Request,
    prefix: str = "",
    service: str = "",
    state: InstanceState | None = None,
    search: str = "",
    after: After = "",
) -> ServicePage:
    """Return a page of the instances in the registry at `prefix`, with their health and drains.

    `search` is a part of the address or of the metadata.
    """
    space = await KeySpace.of(console_of(request).jobs)
    registry_prefix = parse_key(prefix or PREFIX)
    declared = await read_declared_services(space)
    scan = await scan_instances(space, registry_prefix)
    services = summarize(scan.instances, declared.get(registry_prefix, ()))
    if after:
        scan = await scan_instances(space, registry_prefix, parse_key(after))
    matches = [
        each
        for each in scan.instances
        if service in ("", each.service)
        and state in (None, each.state)
        and search.casefold() in _searchable_text(each)
    ]
    return ServicePage(
        prefix=key_text(registry_prefix),
        instances=matches[:PAGE_ROWS],
        services=services,
        registries=list(map(key_text, sorted(declared))),
        is_partial=not space.may_read_all(registry_prefix),
        after=matches[PAGE_ROWS].key if len(matches) > PAGE_ROWS else scan.after,
    )


def _searchable_text(instance: ServiceInstance) -> str:
    pairs = (f"{name}={value}" for name, value in instance.metadata.items())
    return " ".join((instance.address, *pairs)).casefold()


async def _preview(request: Request, body: InstanceName) -> tuple[DrainPreview, Plan]:
    """Return the state of an instance, and a plan that becomes stale if its drain changes."""
    client = console_of(request).jobs.client
    drains = Drains(client, body.service, parse_key(f"{body.prefix}{body.service}/"))
    conditions = await read_conditions(client, drains.key(body.address))
    preview = await drains.preview(body.address)
    return preview, Plan(
        targets=(body.prefix, body.service, preview.existing), conditions=conditions
    )


def _describe_drain(drain: Drain | None) -> str:
    if drain is None:
        return "in service"
    return f"drained by {drain.by}" + (f": {drain.reason}" if drain.reason else "")


def _parse_duration_ms(text: str) -> int | None:
    if text == PERMANENT:
        return None
    if not (duration_ms := parse_ms(text)):
        raise Misuse(f'duration must be a time such as "30m", or "{PERMANENT}"; got {text!r:.100}')
    return duration_ms


async def _plan_drain(request: Request, body: NewDrain) -> Plan:
    duration_ms = _parse_duration_ms(body.duration)
    preview, plan = await _preview(request, body)
    period = "until the drain is ended" if duration_ms is None else f"for {span_text(duration_ms)}"
    is_last = f"This is the last usable instance, so callers of {body.service} will find none."
    return evolve(
        plan,
        question=f"Drain {body.address} of {body.service}?",
        rows=[Change(body.address, _describe_drain(preview.existing), f"drained {period}")],
        effects=["It gets no new calls, even after a restart. Calls in progress continue."],
        warnings=[is_last] if preview.is_last else [],
        targets=(plan.targets, preview.is_last),
        prepared=preview.is_last,
    )


@operation("POST /services/drain", plan=_plan_drain)
async def drain_instance(request: Request, body: NewDrain, plan: Plan | None = None) -> Drain:
    """Stop new calls to an instance. This replaces an earlier drain."""
    duration_ms = _parse_duration_ms(body.duration)
    return await console_of(request).recipes.drain(
        parse_key(body.prefix),
        body.service,
        body.address,
        duration_s=None if duration_ms is None else duration_ms / 1000,
        permanent=duration_ms is None,
        reason=body.reason,
        force=plan.prepared if plan else body.force,
    )


async def _plan_undrain(request: Request, body: InstanceName) -> Plan:
    preview, plan = await _preview(request, body)
    if preview.existing is None:
        raise _not_drained(body)
    return evolve(
        plan,
        question=f"End the drain of {body.address} of {body.service}?",
        rows=[Change(body.address, _describe_drain(preview.existing), _describe_drain(None))],
        effects=["It gets calls again whenever it is running and healthy."],
    )


@operation("POST /services/undrain", plan=_plan_undrain)
async def undrain_instance(request: Request, body: InstanceName) -> Done:
    """Let a drained instance get calls again."""
    recipes = console_of(request).recipes
    if not await recipes.undrain(parse_key(body.prefix), body.service, body.address):
        raise _not_drained(body)
    return Done()


def _not_drained(body: InstanceName) -> Refused:
    return Refused(f"{body.address} of {body.service} is not drained")
