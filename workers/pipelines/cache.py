"""The steward's copy of the runs and job counts of unfinished pipelines, updated by watches."""

import asyncio

from coord.errors import Misuse
from coord.old_names.renamed import add_old_names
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
    """The runs and job counts of living pipelines; run `follow_runs` and `follow_groups` as tasks.

    These two watches keep all of it up to date, without polling. Job counts may be slightly older
    or newer than the runs; `plan` explains why that does no harm.
    """

    def __init__(self, client: KeyStore, places: PipelinePlaces, runs: Mirror) -> None:
        """Prepare; nothing is sent.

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
        self._lives: dict[str, tuple[int, int]] = {}
        self._changed: set[str] = {self._id_of(key) for key in runs.keys}
        self._declared: tuple[int, dict[str, str]] = 0, {}
        self.news = asyncio.Event()
        self.gates = StageGates(client, places.space, self.mark_changed)
        """What stages wait for outside of their pipelines; run its `follow` as a task too."""

    def take_changed(self) -> list[str]:
        """Return the pipelines that have changed since the last call."""
        changed, self._changed = sorted(self._changed), set()
        self.news.clear()
        return changed

    def mark_changed(self, pipeline: str) -> None:
        """Treat a pipeline as changed."""
        self._changed.add(pipeline)
        self.news.set()

    def run(self, pipeline: str) -> KeyValue | None:
        """Return the key of a pipeline's run; None once it has ended."""
        return self._runs.keys.get(self._places.run(pipeline))

    def notice(self, pipeline: str, kv: KeyValue, run: Run) -> None:
        """Forget what is known of a pipeline if it was repaired since, which may change all."""
        if self._lives.get(pipeline) != (life := (kv.create_revision, run.retries)):
            self._tallies.pop(pipeline, None)
            self._specs.pop(pipeline, None)
            self._lives[pipeline] = life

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
            if run is not None and any(stage.name not in run.stages for stage in spec.stages):
                return None
            self._specs[pipeline] = spec
        return self._specs[pipeline]

    async def declared(self, spec: Pipeline) -> dict[str, str]:
        """Return the options that workers have published for the functions of a pipeline."""
        prefix = last_functions_key(self._places.space)
        revision, known = self._declared
        unchanged = [unchanged_since(prefix, revision)]
        if not (await self._client.txn(unchanged)).succeeded:
            records, revision = await read_all(self._client, prefix, prefix=True)
            self._declared = revision, (known := declared_options(records.values()))
        names = sorted({call.name for stage in spec.stages for call in stage.calls} & known.keys())
        return {name: known[name] for name in names}

    async def tallies(self, pipeline: str) -> FollowedTallies:
        """Return the job counts of a pipeline, read on the first call."""
        tallies = self._tallies.get(pipeline)
        if tallies is None:
            groups = self._places.groups(pipeline)
            # Register it with the watch before reading, so that no change is missed in between.
            tallies = self._tallies[pipeline] = FollowedTallies(groups)
            found, revision = await read_all(self._client, groups, prefix=True)
            tallies.read(found.values(), revision)
        return tallies

    def facts(self, pipeline: str, spec: Pipeline, tallies: Tallies, now_unix_ms: int) -> Facts:
        """Return what is known about a pipeline besides its run."""
        hard = self._reason(self._places.cancel(pipeline))
        soft = self._reason(self._places.soft_cancel(pipeline))
        return Facts(tallies.of, self._signals(pipeline, spec), hard, now_unix_ms, soft_cancel=soft)

    def absent_cancels(self, pipeline: str) -> tuple[bytes, ...]:
        """Return the keys of the kinds of cancel that are not known to be requested."""
        keys = (self._places.cancel(pipeline), self._places.soft_cancel(pipeline))
        return tuple(key for key in keys if key not in self._runs.keys)

    def forget(self, pipeline: str) -> None:
        """Forget a pipeline that has ended."""
        self._tallies.pop(pipeline, None)
        self._specs.pop(pipeline, None)
        self._lives.pop(pipeline, None)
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

    def _reason(self, key: bytes) -> str | None:
        kv = self._runs.keys.get(key)
        return None if kv is None else kv.value.decode(errors="replace")

    def _signals(self, pipeline: str, spec: Pipeline) -> dict[str, SignalRecord]:
        given = {}
        for name in spec.signal_names:
            kv = self._runs.keys.get(self._places.signal(pipeline, name))
            if kv is not None:
                given[name] = decode_given(kv.value)
        return given

    def _on_events(self, events: tuple[Event, ...]) -> None:
        for event in events:
            self._changed.add(self._id_of(event.kv.key))
        self.news.set()

    def _id_of(self, key: bytes) -> str:
        return key.removeprefix(self._places.live)[:ID_CHARS].decode(errors="replace")


add_old_names(__name__)
