"""Ends a recomputation at a stage that states the same data version as last time. No I/O.

A successful run records the version of a stage only if all later stages have processed exactly that
data. An automatic recomputation gets those versions as its `Baseline`. If a stage repeats its
version, the later stages would repeat their output, so they are skipped. In any doubt, the run
continues as it does without versions.

An equal version of a stage still counts as a change in these cases:

- The run is a backfill, a manual run or a repair.
- A later stage has started since the last successful run, or a run has failed, was cancelled or has
  an entry in `lacks`.
- A later stage takes the results of an earlier stage, and those have changed. coord compares their
  versions, or else the stored results. Encrypted results and large lists without a version always
  count as changed.
- The stage raised `Skip` in the previous run, or a stage was rerun or an overlapping run started
  since then.
- A job of this stage or of an earlier one has run more than once.
- The run's parameters or the definitions of later stages have changed.
- Since the last version, a backup was restored or copied into the job space.
"""

import hashlib
from collections.abc import Callable

import msgspec
from msgspec.structs import replace

from coord.workers.jobs.run_info import NO_VERSIONS, DataVersions
from coord.workers.pipelines import cause_codes
from coord.workers.pipelines.data_flow import REACTING, find_consumers, iter_sources
from coord.workers.pipelines.gating.run_gates import needs_reading
from coord.workers.pipelines.run import (
    STAGE_ENDED_WELL,
    Baseline,
    Run,
    RunState,
    StageState,
    encode,
    is_skipped_as_unchanged,
)
from coord.workers.pipelines.spec import Pipeline
from coord.workers.pipelines.tally import Tally

_DIGEST_CHARS = 32

type GetTally = Callable[[str], Tally]


def compare_version(spec: Pipeline, run: Run, name: str, tally: GetTally) -> Run:
    """Skip the stages after one that has just ended, if it has repeated its data version."""
    if not tally(name).versions:
        return run
    warning = _explain_unusable_version(spec, run, name, tally)
    run = run.with_stage(name, replace(run.stages[name], _version_warning=warning))
    baseline = run._baseline
    if warning or baseline is None or not _is_undisturbed(spec, run, name, baseline, tally):
        return run
    if baseline.versions.by_stage.get(name) != _compute_digest(spec, run, name, tally):
        return run
    return _skip_later_stages(spec, run, name, baseline, tally)


def record_versions(spec: Pipeline, run: Run, tally: GetTally) -> Run:
    """Give a run that has just succeeded the versions for its next recomputation."""
    if find_unchanged_stage(run):
        return run
    if any(map(is_skipped_as_unchanged, run.stages.values())):
        # A repair has mixed the output of two runs, which no version describes.
        return replace(run, _versions=DataVersions(results_in=run._versions.results_in))
    digests = _collect_digests(spec, run, tally)
    is_complete = digests and not (run.lacks or run.is_partial)
    return replace(run, _versions=DataVersions(digests) if is_complete else NO_VERSIONS)


def find_unchanged_stage(run: Run) -> str:
    """Return the stage at which a run has found its data unchanged; "" if there is none."""
    automatic_retries = run._baseline.retries if run._baseline else 0
    return run._versions.unchanged_at if run.retries == automatic_retries else ""


def carry_baseline(run: Run, retries: int = 0) -> Baseline | None:
    """Return the baseline for the automatic recomputation of a waiting or rejected run, if any.

    `retries` is the value of `Run.retries` with which that recomputation starts.
    """
    baseline = run._baseline
    if baseline is None or baseline.retries != run.retries:
        return None
    if run.causes or run.failed or run.lacks or run._versions.unchanged_at:
        return None
    started = (name for name, stage_run in run.stages.items() if stage_run.opened_unix_ms)
    overwritten = tuple(sorted({*baseline.overwritten, *started}))
    return replace(baseline, overwritten=overwritten, retries=retries)


def _explain_unusable_version(spec: Pipeline, run: Run, name: str, tally: GetTally) -> str:
    """Return why a stage's version cannot stand for the whole run; "" if it can."""
    if spec.stage(name).for_each or tally(name).total != 1:
        return "the stage can have several jobs. State the version in a later stage with one job"
    if spec.stage(name).when in REACTING:
        return f'the stage has when="{spec.stage(name).when}"'
    earlier_names = spec.earlier_than(name)
    later_names = spec.later_than(name) - {name}
    consumers = find_consumers(spec, _find_skippable_stages(spec, name))
    for stage in spec.stages:
        if stage.name in earlier_names - {name} and later_names.intersection(stage.feeds):
            return f"the earlier stage {stage.name} adds jobs to a later stage"
        if stage.name in later_names:
            if needs_reading(stage, run):
                return f"the later stage {stage.name} waits for input of its own"
            if stage.when == "always" and stage.name in consumers:
                return f"the cleanup stage {stage.name} needs the results of a later stage"
        elif stage.name not in earlier_names and stage.when not in REACTING:
            return f"stage {stage.name} runs neither before nor after this stage"
    return ""


def _find_skippable_stages(spec: Pipeline, name: str) -> set[str]:
    """Return the stages after `name`, except those that clean up or report failures."""
    later_names = spec.later_than(name) - {name}
    return {later for later in later_names if spec.stage(later).when not in REACTING}


def _is_undisturbed(
    spec: Pipeline, run: Run, name: str, baseline: Baseline, tally: GetTally
) -> bool:
    """Tell whether every job up to a stage has run exactly once, and no later stage has begun."""
    if run.state is not RunState.RUNNING or run.retries != baseline.retries or run.lacks:
        return False
    for earlier in spec.earlier_than(name):
        stage_run = run.stages[earlier]
        if stage_run.state not in STAGE_ENDED_WELL or stage_run.rounds or tally(earlier).repeated:
            return False
    later_names = _find_skippable_stages(spec, name)
    return later_names.isdisjoint(baseline.overwritten) and all(
        run.stages[later].state is StageState.WAITING for later in later_names
    )


def _skip_later_stages(
    spec: Pipeline, run: Run, name: str, baseline: Baseline, tally: GetTally
) -> Run:
    previous = baseline.versions
    skipped_names = _find_skippable_stages(spec, name)
    results_in = previous.results_in if previous.unchanged_at == name else baseline.pipeline
    for later in sorted(skipped_names):
        skipped = replace(
            run.stages[later],
            state=StageState.SKIPPED,
            since_unix_ms=run.stages[name].since_unix_ms,
            cause=f"the data of stage {name} is unchanged",
            cause_code=cause_codes.UNCHANGED,
        )
        run = run.with_stage(later, skipped)
    digests = _collect_digests(spec, run, tally) | {
        stage: digest
        for stage, digest in previous.by_stage.items()
        if stage == name or stage in skipped_names
    }
    versions = DataVersions(
        by_stage=digests,
        unchanged_at=name,
        results_in=results_in,
        has_same_output=digests == previous.by_stage,
        unversioned=tuple(sorted(spec.earlier_than(name) - digests.keys())),
    )
    return replace(run, _versions=versions)


def _collect_digests(spec: Pipeline, run: Run, tally: GetTally) -> dict[str, str]:
    """Return the digest of each stage whose version describes the output of the run."""
    return {
        name: _compute_digest(spec, run, name, tally)
        for name, stage_run in run.stages.items()
        if tally(name).versions and stage_run.state is StageState.DONE
        if not _explain_unusable_version(spec, run, name, tally)
        if _has_run_in_order(spec, run, name)
    }


def _has_run_in_order(spec: Pipeline, run: Run, name: str) -> bool:
    """Tell whether a stage ran after all earlier stages and before all later ones.

    A repair can rerun a stage and keep the output of those after it.
    """
    stage_run = run.stages[name]
    earlier_runs = (run.stages[earlier] for earlier in spec.earlier_than(name) - {name})
    later_runs = (run.stages[later] for later in _find_skippable_stages(spec, name))
    return all(
        earlier.since_unix_ms <= stage_run.opened_unix_ms for earlier in earlier_runs
    ) and all(
        stage_run.since_unix_ms <= (later.opened_unix_ms or later.since_unix_ms)
        for later in later_runs
    )


def _compute_digest(spec: Pipeline, run: Run, name: str, tally: GetTally) -> str:
    """Hash all that later stages depend on: a version, their input, definition and parameters."""
    (version,) = tally(name).versions.values()
    later_stages = tuple(map(spec.stage, sorted(_find_skippable_stages(spec, name))))
    definition = encode(replace(spec, stages=later_stages))
    params = msgspec.json.encode(run.info.params if run.info else {}, order="sorted")
    digest = hashlib.sha256(version.encode() + params + definition)
    sources = {source for stage in later_stages for source, use in iter_sources(spec, stage) if use}
    for source in sorted(sources & spec.earlier_than(name) - {name}):
        digest.update(msgspec.json.encode((source, _list_output_hashes(tally(source)))))
    return digest.hexdigest()[:_DIGEST_CHARS]


def _list_output_hashes(tally: Tally) -> list[str]:
    """Return the version of each successful job, or else the hash of its result, oldest first."""
    # After the queue and the priority, an ID has the job's position in the order of enqueuing.
    jobs = sorted(tally.checksums, key=lambda job: job.rpartition(":")[2][1:])
    return [tally.versions.get(job) or f"{tally.checksums[job]:x}" for job in jobs]
