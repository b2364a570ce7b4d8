"""The definition of a pipeline: stages of jobs, what each waits for, and what failures mean.

This module has only values; `checks` validates and `run` encodes them. A stage gets its jobs in
one of three ways: they are listed (`jobs`), there is one for each result of an earlier stage
(`for_each`), or a single one gets the results of earlier stages (`collect`). Jobs of earlier stages
can add jobs to any stage that `feeds` names.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import cached_property
from itertools import chain
from typing import TYPE_CHECKING, Any, Literal, Self

import msgspec
from msgspec.structs import asdict, astuple, replace

from coord.aliases import ALIAS, AliasedMeta, Duration
from coord.workers.gates.conditions import (
    Condition,
    Ended,
    RunDone,
    RunTime,
    Size,
    StoreLeaf,
    Timeout,
    approval_names_of,
    as_seconds,
    leaves,
    signal_names_of,
    store_leaves,
)
from coord.workers.jobs.calls.options import STORED, stored_job
from coord.workers.jobs.calls.order import (
    Order,
    skips_dead,
    split_order,
    with_order,
    with_partition_order,
)
from coord.workers.jobs.fields.headers import exchange_headers
from coord.workers.jobs.fields.partition_names import partition_name
from coord.workers.jobs.fields.tag_templates import finish_tags
from coord.workers.jobs.fields.templates import limit_names
from coord.workers.jobs.fields.type_notes import (
    fit_into_job,
    note_headers,
    notes_in_headers,
    without_notes,
)
from coord.workers.jobs.job import DAY_MS, PRIORITY_DEFAULT, Backoff, Job

KEEP_MS_DEFAULT = 7 * DAY_MS
StageWhen = Literal["success", "failure", "ended", "always"]


class JobTemplate(
    msgspec.Struct,
    metaclass=AliasedMeta,
    frozen=True,
    omit_defaults=True,
    forbid_unknown_fields=True,
):
    """A job to enqueue later, with its function, arguments and options; see `Job`.

    `expires_after_ms` counts from when the job is enqueued; 0 for never. `limits` and the key of
    `order` may be templates of arguments, including those that the pipeline adds, and so may
    `partition`. `retry_for_ms` is set only if it differs from the function's own, and
    `attempts_max` must then be large enough to retry for that long. `tags` is in its stored form,
    and can have one more entry than the job will have.
    """

    name: str
    args: dict[str, object] = {}
    queue: str = "default"
    priority: int = PRIORITY_DEFAULT
    tags: tuple[str, ...] = ()
    attempts_max: int = 5
    backoff: Backoff = Backoff()
    soft_limit_ms: int = 0
    hard_limit_ms: int = 0
    result_ttl_ms: int = DAY_MS
    expires_after_ms: int = 0
    limits: tuple[str, ...] = ()
    total_limit_ms: int = 0
    order: Order | None = None
    retry_for_ms: int = 0
    partition: str = ""
    latest_wins: bool = False
    if TYPE_CHECKING:
        retry_for: Duration = ALIAS
        max_attempts: int = ALIAS
        soft_limit: Duration = ALIAS
        hard_limit: Duration = ALIAS
        total_limit: Duration = ALIAS
        result_ttl: Duration = ALIAS
        expires_after: Duration = ALIAS

    @property
    def headers(self) -> dict[str, str]:
        """The headers that the job will have."""
        _, headers = exchange_headers(self.tags, {})
        return headers

    @property
    def _job_tags(self) -> tuple[str, ...]:
        """The tags that the job will have."""
        tags, _ = exchange_headers(self.tags, {})
        return tags

    def _with_headers(self, headers: Mapping[str, str]) -> Self:
        tags, _ = exchange_headers(self.tags, headers)
        return replace(self, tags=tags)

    @property
    def all_limits(self) -> tuple[str, ...]:
        """The job's limits, including the limit that implements its order key."""
        return with_order(self.limits, self.order)

    def with_all_limits(self, limits: tuple[str, ...]) -> Self:
        """Return a copy with other `all_limits`, such as with templates filled in."""
        plain_limits, order = split_order(limits, skip=skips_dead(self.order))
        return replace(self, limits=plain_limits, order=order)

    def job(self, group: str, now_unix_ms: int, feeds: tuple[str, ...] = ()) -> Job:
        """Return the job to enqueue.

        Raises:
            Misuse: a limit's name or the partition cannot be built from its arguments.
        """
        job = replace(
            stored_job(self),
            name=self.name,
            args=self.args,
            tags=finish_tags(self.name, self._job_tags, self.args),
            created_unix_ms=now_unix_ms,
            expires_unix_ms=now_unix_ms + self.expires_after_ms if self.expires_after_ms else 0,
            limits=limit_names(self.name, self.all_limits, self.args),
            skip_if_dead=skips_dead(self.order),
            group=group,
            feeds=feeds,
            partition=partition_name(self.name, self.partition, self.args),
            latest_wins=self.latest_wins,
            retry_for_ms=self.retry_for_ms,
        )
        if (notes := notes_in_headers(job.headers)) and not fit_into_job(job.headers):
            job = replace(job, headers=without_notes(job.headers), _type_notes=notes)
        return with_partition_order(job, self.queue)

    @classmethod
    def of(cls, queue: str, priority: int, job: Job) -> Self:
        """Return a template for a job like this one, without its times and group."""
        limits, order = split_order(job.limits, skip=job.skip_if_dead)
        options = {name: getattr(job, name) for name in STORED}
        headers = options.pop("headers") | note_headers(job._type_notes)
        options["limits"] = limits
        template = replace(
            cls(job.name),
            args=job.args,
            queue=queue,
            priority=priority,
            expires_after_ms=max(0, job.expires_unix_ms - job.created_unix_ms),
            order=order,
            partition=job.partition,
            latest_wins=job.latest_wins,
            **options,
        )
        return template._with_headers(headers) if headers else template

    def with_arg(self, name: str, value: object) -> JobTemplate:
        """Return a copy with one more argument."""
        return replace(self, args={**self.args, name: value})


# The two subclasses add no stored fields. They only tell the process that builds a pipeline how
# the arguments of a template are validated, and compare equal to a plain `JobTemplate`.


class CheckedCall(JobTemplate, frozen=True):
    """A template with all its arguments, which were already validated against the function."""

    def __eq__(self, other: object) -> bool:
        return isinstance(other, JobTemplate) and astuple(self) == astuple(other)

    __hash__ = JobTemplate.__hash__


class DeclaredCall(JobTemplate, frozen=True, dict=True):
    """A template that lacks some arguments; its `Stage` validates the names of those it adds."""

    __eq__ = CheckedCall.__eq__
    __hash__ = JobTemplate.__hash__

    @classmethod
    def checking(cls, call: JobTemplate, check: Callable[[Collection[str]], None]) -> Self:
        """Copy a call and attach `check`, which validates the argument names a stage adds."""
        declared_call = cls(**asdict(call))
        vars(declared_call)["check"] = check  # not a field, so that it is never encoded
        return declared_call

    def check_added_args(self, names: Collection[str]) -> None:
        """Raise BadArguments unless these arguments complete the call. Copies check nothing."""
        if check := vars(self).get("check"):
            check(names)


class ForEach(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """One job for each result of the jobs of `stage`; for a result that is a list, one per item.

    Attributes:
        stage: the stage with the results, which must have ended.
        call: the job, to which the result is added.
        arg: the name of the argument for the result.
        whole: whether a list counts as one result.
    """

    stage: str
    call: JobTemplate
    arg: str
    whole: bool = False


class Collect(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """One job that gets all results of some stages, in the order in which their jobs were enqueued.

    Attributes:
        stages: the stages with the results, which must have ended.
        call: the job, to which the list of results is added.
        arg: the name of the argument for the list; "" if the job reads the results itself, see
            `results`.
        failures_arg: the name of an argument for what has failed, a list of `Failure`: the failed
            jobs of these stages, and what made any other stage of the pipeline fail; "" for none.
    """

    stages: tuple[str, ...]
    call: JobTemplate
    arg: str = ""
    failures_arg: str = ""


class Stage(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True, dict=True):
    """A set of jobs that wait for the same conditions.

    Attributes:
        name: its name, unique in the pipeline.
        jobs, for_each, collect: the source of its jobs; at most one of them.
        after: stages that must succeed before it opens, in addition to those of `for_each` and
            `collect`.
        gate: a further condition: any that a `Gate` can have, or one on other stages.
        on_failure: what a failed job means. "stop": the stage and the pipeline fail; see
            `Pipeline.fail_fast`. "continue": the failure is ignored. "retry": once all jobs have
            ended, the failed ones are run again, in up to `retries` rounds; after that, as for
            "stop".
        retries: the number of these rounds.
        feeds: later stages to which jobs of this one may add jobs.
        id_arg: the name of an argument that gives each listed or collecting job the pipeline's id.
        when: how the stages that it waits for must end. "success": all succeed. "failure": one of
            them fails or is stopped by a failure; otherwise this stage is skipped. "ended": in any
            way. "always": the same, for a cleanup stage, which only a hard cancel stops. Failures
            of other stages stop none of the last three.
        inputs: further arguments for each of its jobs. The name of a stage stands for the result of
            its only job, or None if it has none; a tuple of names for the list of all results.
        skip_if: how many of the stages that it waits for must be skipped for it to be skipped too.
        gate_timeout: how long it may wait for its gate once those stages end; 0 for no limit.
        on_timeout: whether it then fails or is skipped.
        removes: the stages whose output its jobs delete, so that a retry can recreate it. A
            retry does not guess this for a stage with when="always"; () says that there is none.
        partition_days_ago: its gate waits for the partitions of this many days before the run's
            own days. Use 1 for a morning run on yesterday's data.
        item_key: a template of its jobs' arguments that identifies an item, such as
            "{share[payee]}"; any constant for a stage with one job. When a schedule runs the same
            period again, only new and changed items run; see `Context.previous`.
        repeat: whether a recomputation may run all its jobs again with new idempotency keys.
            Without this or `item_key`, a recomputed job fails when it reads `ctx.key`.

    Raises:
        BadArguments: the function of a `template` does not take the arguments that it would get.
    """

    name: str
    jobs: tuple[JobTemplate, ...] = ()
    for_each: ForEach | None = None
    collect: Collect | None = None
    after: tuple[str, ...] = ()
    gate: Condition | None = None
    on_failure: Literal["stop", "continue", "retry"] = "stop"
    retries: int = 0
    feeds: tuple[str, ...] = ()
    id_arg: str = ""
    when: StageWhen = "success"
    inputs: dict[str, str | tuple[str, ...]] = {}
    skip_if: Literal["any", "all", "never"] = "any"
    gate_timeout: Timeout = 0
    on_timeout: Literal["fail", "skip"] = "fail"
    removes: tuple[str, ...] | None = None
    partition_days_ago: int = 0
    item_key: str = ""
    repeat: bool = False

    def __post_init__(self) -> None:
        as_seconds(self, "gate_timeout")
        # `checks` has not validated the fields yet, so they may have any type.
        source: Any = self.for_each or self.collect
        calls: object = self.jobs if source is None else (getattr(source, "call", None),)
        for call in calls if isinstance(calls, tuple | list) else ():
            if isinstance(call, DeclaredCall):
                call.check_added_args(self.added_args)

    @property
    def input_stages(self) -> tuple[str, ...]:
        """The stages that `inputs` names."""
        name_groups = (
            (source,) if isinstance(source, str) else source for source in self.inputs.values()
        )
        return tuple(*names for names in name_groups)

    @property
    def calls(self) -> tuple[JobTemplate, ...]:
        """The stage's listed jobs, or the template of `for_each` or `collect`."""
        source = self.for_each or self.collect
        return self.jobs if source is None else (source.call,)

    @property
    def added_args(self) -> tuple[str, ...]:
        """The names of the arguments that the pipeline adds to `calls`."""
        names = [self.id_arg, *self.inputs]
        if self.for_each is not None:
            names.append(self.for_each.arg)
        if self.collect is not None:
            names += (self.collect.arg, self.collect.failures_arg)
        return tuple(name for name in names if name)

    @property
    def last_round(self) -> int | None:
        """The round, from 0, in which a failed job fails the stage; None if it never does."""
        return {"stop": 0, "retry": self.retries, "continue": None}[self.on_failure]

    @cached_property
    def awaits(self) -> tuple[str, ...]:
        """All stages that must end before this one opens, without those in its gate."""
        names = [*self.after, *self.input_stages]
        if self.for_each is not None:
            names.append(self.for_each.stage)
        if self.collect is not None:
            names += self.collect.stages
        return tuple(dict.fromkeys(names))

    @cached_property
    def needs(self) -> tuple[str, ...]:
        """All stages that this one waits for, including those in its gate."""
        gate_leaves = () if self.gate is None else tuple(leaves(self.gate))
        gate_stages = [leaf.stage for leaf in gate_leaves if isinstance(leaf, Ended | Size)]
        return tuple(dict.fromkeys((*self.awaits, *gate_stages)))


class Pipeline(
    msgspec.Struct,
    metaclass=AliasedMeta,
    frozen=True,
    omit_defaults=True,
    forbid_unknown_fields=True,
    dict=True,
):
    """A set of stages that run in the order of their dependencies.

    Attributes:
        name: a display name, which does not have to be unique.
        stages: its stages, in any order.
        keep: how long its data and results are stored after its end.
        fail_fast: whether the first failure stops all jobs. With False, a failure holds back only
            the stages that depend on it, and all other jobs run to their end.
        timeout: how long the run may take from its start or last retry; 0 for no limit.
    """

    name: str
    stages: tuple[Stage, ...]
    keep_ms: int = KEEP_MS_DEFAULT
    fail_fast: bool = True
    timeout: Timeout = 0
    if TYPE_CHECKING:
        keep: Duration = ALIAS

    def __post_init__(self) -> None:
        as_seconds(self, "timeout")

    def stage(self, name: str) -> Stage:
        """Return the stage with this name, which must exist."""
        return self._by_name[name]

    @cached_property
    def _by_name(self) -> dict[str, Stage]:
        return {stage.name: stage for stage in self.stages}

    @cached_property
    def _followers(self) -> dict[str, list[str]]:
        """For each stage, the stages that wait for it directly, including through gates."""
        followers: dict[str, list[str]] = {stage.name: [] for stage in self.stages}
        for stage in self.stages:
            for name in stage.needs:
                followers[name].append(stage.name)
        return followers

    @cached_property
    def _awaiters(self) -> defaultdict[str, list[str]]:
        """For each stage, the stages that wait for it directly, other than through gates."""
        awaiters: defaultdict[str, list[str]] = defaultdict(list)
        for stage in self.stages:
            for name in stage.awaits:
                awaiters[name].append(stage.name)
        return awaiters

    def awaiting(self, names: Iterable[str]) -> set[str]:
        """Return the stages that wait directly for any of the named stages."""
        return set(chain.from_iterable(map(self._awaiters.__getitem__, names)))

    @cached_property
    def positions(self) -> dict[str, int]:
        """The place of each stage in `stages`, by its name."""
        return {stage.name: position for position, stage in enumerate(self.stages)}

    def later_than(self, *names: str) -> set[str]:
        """Return the named stages and all stages that wait for them, directly or indirectly."""
        return reachable(names, self._followers.__getitem__)

    def earlier_than(self, *names: str) -> set[str]:
        """Return the named stages and all stages that they wait for, directly or indirectly."""
        return reachable(names, lambda name: self.stage(name).needs)

    def suppliers(self, stage: Stage) -> set[str]:
        """Return the stages whose work a stage may rely on.

        The search stops at a stage that can run after a failure, because such a stage does not need
        the work before it.
        """
        return reachable(
            stage.awaits,
            lambda name: self.stage(name).awaits if self.stage(name).when == "success" else (),
        )

    @cached_property
    def fed(self) -> frozenset[str]:
        """The stages to which jobs of others may add jobs."""
        return frozenset(*stage.feeds for stage in self.stages)

    @property
    def store_leaves(self) -> list[StoreLeaf]:
        """The gates' conditions on anything outside the pipeline, without duplicates."""
        all_leaves = (*store_leaves(stage.gate) for stage in self.stages)
        return list(dict.fromkeys(all_leaves))

    def waits_for_runs_of(self, schedule: str) -> bool:
        """Return whether any gate waits for a run of a schedule."""
        return any(
            isinstance(leaf, RunDone) and leaf.schedule == schedule for leaf in self.store_leaves
        )

    @property
    def has_run_times(self) -> bool:
        """Whether any gate depends on the run's scheduled time."""
        return any(
            isinstance(leaf, RunTime | RunDone)
            for stage in self.stages
            for leaf in leaves(stage.gate)
        )

    @cached_property
    def signal_names(self) -> list[str]:
        """The signals and approvals that the pipeline's gates wait for, without duplicates."""
        names = (*signal_names_of(stage.gate) for stage in self.stages)
        return list(dict.fromkeys((*names, *self.approvals)))

    @cached_property
    def approvals(self) -> dict[str, str]:
        """The name of each approval, with the stage that waits for it."""
        return {name: stage.name for stage in self.stages for name in approval_names_of(stage.gate)}

    @cached_property
    def item_stages(self) -> tuple[str, ...]:
        """The names of the stages that have an `item_key`."""
        return tuple(stage.name for stage in self.stages if stage.item_key)


def reachable(roots: Iterable[str], get_neighbours: Callable[[str], Iterable[str]]) -> set[str]:
    """Return the names in `roots` and all names reachable from them via `get_neighbours`."""
    visited = set(roots)
    pending = list(visited)
    while pending:
        discovered = set(get_neighbours(pending.pop())) - visited
        visited |= discovered
        pending += discovered
    return visited


def map_calls(pipeline: Pipeline, change: Callable[[JobTemplate, Stage], JobTemplate]) -> Pipeline:
    """Return a copy of a pipeline with `change` applied to every listed job and template."""
    stages = (
        _with_calls(stage, [change(call, stage) for call in stage.calls])
        for stage in pipeline.stages
    )
    return replace(pipeline, stages=tuple(stages))


def _with_calls(stage: Stage, calls: list[JobTemplate]) -> Stage:
    if stage.for_each is not None:
        return replace(stage, for_each=replace(stage.for_each, call=calls[0]))
    if stage.collect is not None:
        return replace(stage, collect=replace(stage.collect, call=calls[0]))
    return replace(stage, jobs=tuple(calls))
