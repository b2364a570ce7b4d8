"""What the steward knows about living pipelines: their runs, and the numbers of their jobs.

Two watches keep all of it up to date, without polling. Job counts may be slightly older or newer
than the runs; `plan` explains why that does no harm.
"""

import asyncio

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import Event, KeyValue
from coord.protocol.requests import Compare
from coord.recipes.mirror import Mirror, read_all
from coord.recipes.parts.interfaces import KeyStore, next_batch, only
from coord.workers.gates.given import Given, decode_given
from coord.workers.pipelines.codec import decode_pipeline
from coord.workers.pipelines.places import PipelinePlaces
from coord.workers.pipelines.plan import Facts
from coord.workers.pipelines.spec import Pipeline
from coord.workers.pipelines.tally import FollowedTallies, Tallies

ID_CHARS = 20


class View:
    """The living pipelines; run `follow_runs` and `follow_groups` as tasks."""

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
        self._changed: set[str] = {self._id_of(key) for key in runs.keys}
        self.news = asyncio.Event()

    def take_changed(self) -> list[str]:
        """Return the pipelines that have changed since the last call."""
        changed, self._changed = sorted(self._changed), set()
        self.news.clear()
        return changed

    def look_again(self, pipeline: str) -> None:
        """Treat a pipeline as changed."""
        self._changed.add(pipeline)
        self.news.set()

    def run(self, pipeline: str) -> KeyValue | None:
        """Return the key of a pipeline's run; None once it has ended."""
        return self._runs.keys.get(self._places.run(pipeline))

    async def spec(self, pipeline: str) -> Pipeline | None:
        """Return the definition of a pipeline; None if it is missing or unreadable."""
        if pipeline not in self._specs:
            kv = only(await self._client.get(self._places.spec(pipeline)))
            if kv is None:
                return None
            try:
                self._specs[pipeline] = decode_pipeline(kv.value)
            except Misuse:
                return None
        return self._specs[pipeline]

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
        return Facts(tallies.of, self._signals(pipeline, spec), self.cancel(pipeline), now_unix_ms)

    def cancel(self, pipeline: str) -> str | None:
        """Return why a pipeline is to be cancelled; None if that was not requested."""
        kv = self._runs.keys.get(self._places.cancel(pipeline))
        return None if kv is None else kv.value.decode(errors="replace")

    def forget(self, pipeline: str) -> None:
        """Forget a pipeline that has ended."""
        self._tallies.pop(pipeline, None)
        self._specs.pop(pipeline, None)

    async def follow_runs(self) -> None:
        """Follow changes of the runs, until cancelled."""
        while True:
            self._tell(await self._runs.change())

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

    def _signals(self, pipeline: str, spec: Pipeline) -> dict[str, Given]:
        given = {}
        for name in spec.signal_names:
            kv = self._runs.keys.get(self._places.signal(pipeline, name))
            if kv is not None:
                given[name] = decode_given(kv.value)
        return given

    def _tell(self, events: tuple[Event, ...]) -> None:
        for event in events:
            self._changed.add(self._id_of(event.kv.key))
        self.news.set()

    def _id_of(self, key: bytes) -> str:
        return key.removeprefix(self._places.live)[:ID_CHARS].decode(errors="replace")


def open_jobs(places: PipelinePlaces, pipeline: str, stage: str) -> Compare:
    """Return the condition that no job of a stage is open."""
    return ops.missing(places.groups(pipeline) + stage.encode() + b"/open/", prefix=True)
