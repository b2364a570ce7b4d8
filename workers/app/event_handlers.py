"""Declares the handlers of lifecycle events."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Unpack

import msgspec
from attrs import evolve

from coord.aliases import Duration, alias_of, seconds
from coord.errors import Misuse
from coord.workers.app.registry import Registry
from coord.workers.functions.function import JobType, RunIn
from coord.workers.jobs.calls.options import STORED, refuse_field_names, resolve_options
from coord.workers.jobs.job import PRIORITY_MAX
from coord.workers.jobs.lifecycle.events import EventType, LifecycleEvent
lazy from coord.workers.events.subscription import Subscription, event_types
lazy from coord.workers.events.webhook import Webhook
lazy from coord.workers.functions.call import new_job
lazy from coord.workers.jobs.calls.option_types import OptionChanges

DELIVERY_ATTEMPTS = 25  # with the default backoff, more than two hours
_SUPPORTED_OPTIONS = ("queue", "priority", "retry_for_ms", *STORED)
_URGENT_TYPES = frozenset(
    {
        EventType.JOB_DEAD,
        EventType.JOB_EXPIRED,
        EventType.PIPELINE_FAILED,
        EventType.DEADLINE_MISSED,
        EventType.SCHEDULE_SKIPPED,
        EventType.GATE_FAILED,
    }
)


class EventHandlers(Registry):
    """The methods of `App` that subscribe to lifecycle events."""

    def on_event(
        self,
        *types: str,
        only: str | Iterable[str] = "*",
        name: str | None = None,
        run_in: RunIn | None = None,
        **options: Unpack[OptionChanges],
    ) -> Callable[[Callable[..., Any]], JobType[..., Any]]:
        """Declare a handler: `@app.on_event("job.dead", "pipeline.*")`.

        It is a job function whose one argument is a `LifecycleEvent`. Each event becomes one job,
        which runs at least once. The subscription begins when a worker of the application starts,
        and ends when the workers run a release without the handler.

        Args:
            types: values of `EventType`, or shell patterns of them.
            only: handle only events of the functions, pipelines or schedules that match these names
                or shell patterns.
            name: as for `job`.
            run_in: as for `job`.
            options: see JobOptions; `max_attempts` is 25 unless given. Start times, expiry,
                groups, unique keys and order keys are not supported. A handler of failures or
                deadlines has the `priority` 9 unless given, so that it overtakes a backlog.

        Raises:
            Misuse: as for `job`; or a type is unknown, or the function does not take one event.
        """
        subscribed_types = event_types(types)
        names = (only,) if isinstance(only, str) else tuple(only)
        if not names or not all(isinstance(pattern, str) for pattern in names):
            raise Misuse(f"only {only!r:.100}: must be names or patterns")
        refuse_field_names(options)
        resolved = resolve_options(options)
        if not resolved.get("retry_for_ms"):
            options.setdefault("max_attempts", DELIVERY_ATTEMPTS)
        if _URGENT_TYPES.intersection(subscribed_types):
            options.setdefault("priority", PRIORITY_MAX)
        if unsupported := [
            alias_of(option) or option for option in resolved if option not in _SUPPORTED_OPTIONS
        ]:
            raise Misuse(f"an event handler cannot have the option {unsupported[0]}")

        def declare(function: Callable[..., Any]) -> JobType[..., Any]:
            handler: JobType[..., Any] = self.job(name=name, run_in=run_in, **options)(function)
            parameter = _get_event_parameter(handler)
            self._runnables[handler.name] = evolve(
                self._runnables[handler.name], handles_events=True
            )
            template = new_job(
                handler.name,
                handler.default_options,
                {},
                0,
                tag_templates=handler.default_options.tags,
            )
            job = msgspec.structs.replace(template.job, checked=True)
            self._subscriptions[handler.name] = Subscription(
                types=subscribed_types,
                names=names,
                job=job,
                parameter=parameter,
                queue=template.queue,
                priority=template.priority,
            )
            return handler

        return declare

    def webhook(
        self,
        url: str,
        *types: str,
        secret: str | None = None,
        http_headers: Mapping[str, str] | None = None,
        timeout: Duration = 15,
        only: str | Iterable[str] = "*",
        name: str = "webhook",
        **options: Unpack[OptionChanges],
    ) -> JobType[..., Any]:
        """Declare a handler that POSTs each event to a URL, and retries unless it gets a 2xx.

        The URL, the secret and the HTTP headers stay in the application; they are not stored.

        Args:
            url: the receiver, with http or https.
            types: as for `on_event`.
            secret: signs each request as Standard Webhooks describes; None for no signature.
            http_headers: further headers, such as Authorization.
            timeout: the attempt fails if the receiver sends nothing for this long.
            only: as for `on_event`.
            name: the name of the handler; it must be unique within the space.
            options: as for `on_event`.

        Raises:
            Misuse: as for `on_event`; or the URL or the secret is invalid, or the name is taken.
        """
        if name in self._jobs:
            detail = f"a job named {name!r} already exists; give this webhook another name="
            raise Misuse(detail)
        receiver = Webhook(url, secret, http_headers or {}, seconds("timeout", timeout))

        def post(event: LifecycleEvent) -> None:
            receiver.post(event)

        return self.on_event(*types, only=only, name=name, run_in="thread", **options)(post)

    @property
    def subscriptions(self) -> tuple[Subscription, ...]:
        """The subscriptions of the application's event handlers."""
        return tuple(self._subscriptions.values())


def _get_event_parameter(handler: JobType[..., Any]) -> str:
    """Return the name of a handler's only parameter; raise Misuse unless it takes an event."""
    parameters = handler.signature.parameters
    if [parameter.annotation for parameter in parameters] != [LifecycleEvent]:
        detail = f"event handler {handler.name} must take one argument, `event: LifecycleEvent`"
        raise Misuse(detail)
    return parameters[0].name
