"""The application of `versioned_nights`, which runs one shift at a time.

The previous release runs this file as a script, and gets the shifts as lines of JSON. It must
therefore import only names that both releases have.
"""

import logging
import sys
from datetime import UTC, date, datetime
from random import Random
from typing import Literal

import msgspec
from structlog.testing import capture_logs

from coord.store.loading.restore import SnapshotLoader
from coord.workers import (
    AnyOf,
    App,
    Context,
    NoRetry,
    PipelineBuilder,
    Retry,
    RunDone,
    RunTime,
    State,
    all_done,
)
from simulation.jobs.combinations.mortal_kit import MortalKit

SHOPS = ("north", "south")
_DAY = date(2026, 3, 1)
_START_UNIX_MS = int(datetime(2026, 3, 1, 23, tzinfo=UTC).timestamp() * 1000)
_SHIFT_HOURS = 12  # longer than the backoff of frequent recomputations
_DEATHS_MAX = 2  # in one shift; a job has five attempts
_PARTIAL = 100  # what a failing attempt leaves behind

Fate = Literal["succeeds", "has no version", "is retried", "dies"]


class Upload(msgspec.Struct, frozen=True):
    """A file that a shop sends at some second of a shift."""

    second: int
    shop: str
    sold: int
    fate: Fate = "succeeds"


class Shift(msgspec.Struct, frozen=True):
    """What happens during the life of one worker and its replacements."""

    uploads: list[Upload]
    failing_stage: str = ""
    death_rate: float = 0.0
    death_seed: int = 0


class ShopState(msgspec.Struct):
    """The store, and all data outside of it.

    Attributes:
        awaited_stage: the stage that the report waits for; "" for the whole run.
        snapshot, cluster, elapsed_ms: the store, the ID of its cluster, and its clock.
        files: the sales of each shop.
        damaged: the shops whose last upload has written data and then failed.
        outputs: the last figure that each stage has written.
        events: the stages that ran in the last shift, and its changes, failures and deaths.
    """

    awaited_stage: str
    snapshot: bytes = b""
    cluster: int = 1
    elapsed_ms: int = 0
    files: dict[str, int] = {}
    damaged: set[str] = set()
    outputs: dict[str, int] = {}
    events: list[str] = []


def work_shift(state: ShopState, shift: Shift) -> ShopState:
    """Run a shift with a real store, worker and steward, and return the updated state."""
    logging.disable(logging.ERROR)  # jobs die on purpose
    try:
        with capture_logs():
            _Shop(state, shift).work()
    finally:
        logging.disable(logging.NOTSET)
    return state


class _Shop:
    """Uploads feed a nightly total, which is mailed, and which a report copies."""

    def __init__(self, state: ShopState, shift: Shift) -> None:
        self._app = App()
        self._state = state
        self._shift = shift
        self._deaths = Random(shift.death_seed)
        self._declare_uploads()
        self._declare_stages()

    def _declare_uploads(self) -> None:
        state = self._state

        @self._app.job(
            name="upload",
            queue="uploads",
            partition="{day}/{shop}",
            latest_wins=True,
            max_attempts=5,
        )
        def upload(ctx: Context, day: date, shop: str, sold: int, fate: str) -> None:
            if fate == "dies" or (fate == "is retried" and ctx.attempt == 1):
                state.files[shop] = _PARTIAL
                state.damaged.add(shop)
                state.events.append("failure")
                raise NoRetry if fate == "dies" else Retry(after="20m")
            if state.files.get(shop) != sold:
                state.events.append("changed file")
            state.files[shop] = sold
            state.damaged.discard(shop)
            if fate != "has no version":
                ctx.data_version(str(sold))

        @self._app.job(name="deliver", max_attempts=5)
        def deliver(ctx: Context, shop: str, sold: int, fate: str) -> None:
            ctx.spawn(upload.call(_DAY, shop, sold, fate))

    def _declare_stages(self) -> None:
        state = self._state

        @self._app.job(name="scan", max_attempts=5)
        def scan() -> int:
            sold = sum(state.files.values())
            if state.outputs.get("scan") != sold:
                state.events.append("changed total")
            return self._write("scan", sold)

        @self._app.job(name="total", max_attempts=5)
        def total(ctx: Context, sold: int) -> int:
            ctx.data_version(str(sold))
            return self._write("total", sold)

        @self._app.job(name="mail", max_attempts=5)
        def mail(sold: int) -> None:
            self._write("mail", sold)

        @self._app.job(name="report", max_attempts=5)
        def report() -> None:
            self._write("report", state.outputs[state.awaited_stage or "mail"])

    def _write(self, stage: str, sold: int) -> int:
        state = self._state
        fails = stage == self._shift.failing_stage and stage not in state.events
        state.outputs[stage] = _PARTIAL if fails else sold
        state.events.append(stage)
        if fails:
            state.events.append("failure")
            raise Retry(after="3m")
        return sold

    def _add_schedules(self) -> None:
        job = self._app.job_type
        night = PipelineBuilder("nightly")
        uploaded = AnyOf((all_done("uploads", len(SHOPS)), RunTime("23:50")))
        scanned = night.stage(job("scan"), gate=uploaded)()
        total = night.stage(job("total"))(scanned.result())
        night.stage(job("mail"))(total.result())
        report = PipelineBuilder("report")
        report.stage(job("report"), gate=RunDone("nightly", stage=self._state.awaited_stage))()
        for pipeline in (night.build(), report.build()):
            # The previous release can read only schedules with its own defaults.
            self._app.schedule(
                pipeline.name,
                "30 23 1 3 *",
                pipeline,
                covers="same day",
                recompute="35d",
                overlap="skip",
            )

    def _dies(self, has_jobs: bool) -> bool:
        events = self._state.events
        if events.count("death") >= _DEATHS_MAX or self._deaths.random() >= self._shift.death_rate:
            return False
        events.append("death")
        return True

    def work(self) -> None:
        """Load the store, play the shift, and save the store."""
        state = self._state
        state.events = []
        start = datetime.fromtimestamp((_START_UNIX_MS + state.elapsed_ms) / 1000, UTC)
        with MortalKit(self._app, start.isoformat(), self._dies, []) as kit:
            cluster = kit._world.cluster
            cluster.number = state.cluster
            cluster.advance(by=state.elapsed_ms / 1000)
            if state.snapshot:
                loader = SnapshotLoader()
                loader.feed(state.snapshot)
                cluster.store = loader.finish()
            else:
                self._add_schedules()
            for upload in self._shift.uploads:
                deliver = self._app.job_type("deliver").options(delay=upload.second)
                deliver.enqueue(upload.shop, upload.sold, upload.fate)
            kit.advance(hours=_SHIFT_HOURS)
            if kit.jobs("uploads", State.DEAD):
                self._app.jobs.purge("uploads", State.DEAD)  # so that they leave no trace
            for name in ("nightly", "report"):
                if self._app.schedules.intervals(name, holes=True, outdated=True):
                    state.events.append("outdated or failed")
            state.elapsed_ms = kit.now_unix_ms - _START_UNIX_MS
            state.snapshot = b"".join(cluster.store.snapshot())


if __name__ == "__main__":
    for line in sys.stdin.buffer:
        new_state = work_shift(*msgspec.json.decode(line, type=tuple[ShopState, Shift]))
        sys.stdout.buffer.write(msgspec.json.encode(new_state) + b"\n")
        sys.stdout.flush()
