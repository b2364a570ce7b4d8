"""The steward's copy of the runs and job counts of unfinished pipelines, updated by watches."""

import asyncio

from coord.errors import Misuse
from coord.protocol.model import Event, KeyValue
from coord.recipes.mirror import Mirror, read_all
from coord.recipes.parts.interfaces import KeyStore, next_batch, only
from coord.workers.gates.conditions import SignalRecord, decode_given
from coord.workers.jobs.fleet.functions import last_functions_key
from coord.workers.jobs.lifecycle.transitions import unchanged_since
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.option_changes import declared_options
from coord.workers.pipelines.plan import (
    Facts,
)
from coord.workers.pipelines.run import (
    Run,
    decode_pipeline,
)
from coord.workers.pipelines.spec import Pipeline
from coord.workers.pipelines.stage_gates import StageGates
from coord.workers.pipelines.tally import FollowedTallies, Tallies

ID_CHARS = 20


class PipelineCache:
    """Caches live pipelines' runs and job counts. Run both `follow_*` methods as tasks.

    These two watches keep all of it up to date, without polling. Job counts may be slightly older
    or newer than the runs; `plan` explains why that does no harm.
    """

    def __init__(self, client: KeyStore, places: PipelinePlaces, runs: Mirror) -> None:
        """Initialise the cache without sending any request.

        Args:
            client: connection to the store.
            places: the keys of pipelines.
            runs: a mirror of `places.live`, already entered.
        """
        self._client = client
        self._places = places
        self._runs = runs
        self._tallies: dict[str, FollowedTallies] = {}
        self._specs: dict[str, Pipeline] = {}
        self._incarnations: dict[str, tuple[int, int]] = {}
        self._changed: set[str] = {self._parse_pipeline_id(key) for key in runs.keys}
        self._declared: tuple[int, dict[str, str]] = 0, {}
        self.news = asyncio.Event()
        self.gates = StageGates(client, places.space, self.mark_changed)
        """What stages wait for outside of their pipelines; run its `follow` as a task too."""

    def take_changed(self) -> list[str]:
        """Return the pipelines that have changed since the last call."""
        changed_ids = sorted(self._changed)
        self._changed = set()
        self.news.clear()
        return changed_ids

    def mark_changed(self, pipeline: str) -> None:
        """Treat a pipeline as changed."""
        self._changed.add(pipeline)
        self.news.set()

    def run(self, pipeline: str) -> KeyValue | None:
        """Return a pipeline's cached run record, or None once the pipeline has ended."""
        return self._runs.keys.get(self._places.run(pipeline))

    def invalidate_if_repaired(self, pipeline: str, kv: KeyValue, run: Run) -> None:
        """Drop a pipeline's cached definition and counts if it has been repaired since."""
        # A repair can replace the definition before the steward has dropped its cached copy.
        incarnation = (kv.create_revision, run.retries)
        if self._incarnations.get(pipeline) != incarnation:
            self._tallies.pop(pipeline, None)
            self._specs.pop(pipeline, None)
            self._incarnations[pipeline] = incarnation

    async def spec(self, pipeline: str, run: Run | None = None) -> Pipeline | None:
        """Return a pipeline's definition; None if it is missing, unreadable or not of `run`."""
        if pipeline not in self._specs:
            kv = only(await self._client.get(self._places.spec(pipeline)))
            if kv is None:
                return None
            try:
                spec = decode_pipeline(kv.value)
            except Misuse:
                return None
            # The definition is read from the store and the run from the mirror, so a repair in
            # between can make the definition newer than the run.
            if run is not None and any(stage.name not in run.stages for stage in spec.stages):
                return None
            self._specs[pipeline] = spec
        return self._specs[pipeline]

    async def declared(self, spec: Pipeline) -> dict[str, str]:
        """Return the options that workers have published for the functions of a pipeline."""
        prefix = last_functions_key(self._places.space)
        revision, options_by_function = self._declared
        guards = [unchanged_since(prefix, revision)]
        if not (await self._client.txn(guards)).succeeded:
            records, revision = await read_all(self._client, prefix, prefix=True)
            options_by_function = declared_options(records.values())
            self._declared = revision, options_by_function
        names = sorted(
            {call.name for stage in spec.stages for call in stage.calls}
            & options_by_function.keys()
        )
        return {name: options_by_function[name] for name in names}

    async def tallies(self, pipeline: str) -> FollowedTallies:
        """Return the job counts of a pipeline, read on the first call."""
        tallies = self._tallies.get(pipeline)
        if tallies is None:
            groups = self._places.groups(pipeline)
            # Register it with the watch before reading, so that no change is missed in between.
            tallies = self._tallies[pipeline] = FollowedTallies(groups)
            group_kvs, revision = await read_all(self._client, groups, prefix=True)
            tallies.read(group_kvs.values(), revision)
        return tallies

    def facts(self, pipeline: str, spec: Pipeline, tallies: Tallies, now_unix_ms: int) -> Facts:
        """Collect the job counts, signals and cancel requests that planning needs."""
        hard_reason = self._get_cancel_reason(self._places.cancel(pipeline))
        soft_reason = self._get_cancel_reason(self._places.soft_cancel(pipeline))
        return Facts(
            tallies.of,
            self._get_signals(pipeline, spec),
            hard_reason,
            now_unix_ms,
            soft_cancel=soft_reason,
        )

    def absent_cancels(self, pipeline: str) -> tuple[bytes, ...]:
        """Return the pipeline's hard and soft cancel keys that are absent from the cache."""
        keys = (self._places.cancel(pipeline), self._places.soft_cancel(pipeline))
        return tuple(key for key in keys if key not in self._runs.keys)

    def forget(self, pipeline: str) -> None:
        """Forget a pipeline that has ended."""
        self._tallies.pop(pipeline, None)
        self._specs.pop(pipeline, None)
        self._incarnations.pop(pipeline, None)
        self.gates.forget(pipeline)

    async def follow_runs(self) -> None:
        """Follow changes of the runs, until cancelled."""
        while True:
            self._on_events(await self._runs.change())

    async def follow_groups(self, revision: int) -> None:
        """Follow changes of the groups after `revision`, until cancelled.

        Raises:
            Refused: COMPACTED; start again.
        """
        prefix = self._places.groups("").removesuffix(b".")
        async with self._client.watch(prefix, prefix=True, start_revision=revision + 1) as watch:
            while True:
                for event in (await next_batch(watch)).events:
                    pipeline = event.kv.key[len(prefix) :][:ID_CHARS].decode(errors="replace")
                    tallies = self._tallies.get(pipeline)
                    if tallies is not None:
                        tallies.take(event)
                        self._changed.add(pipeline)
                        self.news.set()

    def _get_cancel_reason(self, key: bytes) -> str | None:
        kv = self._runs.keys.get(key)
        return None if kv is None else kv.value.decode(errors="replace")

    def _get_signals(self, pipeline: str, spec: Pipeline) -> dict[str, SignalRecord]:
        signals = {}
        for name in spec.signal_names:
            kv = self._runs.keys.get(self._places.signal(pipeline, name))
            if kv is not None:
                signals[name] = decode_given(kv.value)
        return signals

    def _on_events(self, events: tuple[Event, ...]) -> None:
        for event in events:
            self._changed.add(self._parse_pipeline_id(event.kv.key))
        self.news.set()

    def _parse_pipeline_id(self, key: bytes) -> str:
        return key.removeprefix(self._places.live)[:ID_CHARS].decode(errors="replace")
