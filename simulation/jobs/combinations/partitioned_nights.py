"""Nightly runs on partitioned uploads, compared with a plain sum of the uploaded files.

Uploads are early, late, duplicated, corrected, bad or missing. Meanwhile the clocks change, an
operator pauses and repairs, a release adds a shop, and workers die. These rules are checked after
every step, without exemptions:

- A successful run has the figures of a plain sum, or is listed as outdated.
- A day is first scanned with all its files, unless the operator has opened its gate.
- A day does not wait if it has all its files, or if it was scanned before.
- With `queue_all`, no run lets a later one pass.
- An upload never overwrites a later one. With `latest_wins`, not even if the operator replays it.
- Only approved figures are published, and outdated ones are approved only on explicit request.

In the end, one backfill command must repair all outdated runs of both schedules.
"""

from collections import defaultdict
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from random import Random
from zoneinfo import ZoneInfo

from coord.errors import Refused
from coord.workers.functions.context import Context, NoRetry
from coord.workers.gates.conditions import AllOf, Approval, RunDone, all_done
from coord.workers.jobs.calls.order import Order
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.states import State
from coord.workers.pipelines.building.pipeline_builder import PipelineBuilder
from coord.workers.pipelines.run import Run, StageState
from coord.workers.schedules.schedule import Overlap
from coord.workers.testing.kit import Kit
from simulation.cluster.campaign import Outcome
from simulation.cluster.violation import Violation
from simulation.jobs.combinations.stories import SeededStory, run_story

_ZONE = "Europe/Berlin"
_DAYS = tuple(date(2026, 3, day) for day in (28, 29, 30))  # 29 March has 23 hours
_STEP_HOURS = 12
_STEPS = 2 * len(_DAYS)
_DEATHS_MAX = 4  # a job has five attempts
_BAD = -1
_FATES = ("regular",) * 5 + ("early", "late", "duplicate", "corrected", "bad", "missing")


def run_partitioned(seed: int, show: Callable[[str], None] | None = None) -> Outcome:
    """Run one seed, and pass each line of its trace to `show`."""
    return run_story(seed, _Story(seed, show), f"{_DAYS[0]}T12:30:00Z")


class _Story(SeededStory):
    """The application of a seed, its shops and its operator."""

    def __init__(self, seed: int, show: Callable[[str], None] | None) -> None:
        super().__init__("partitioned", seed, show, death_rates=(0, 0.002, 0.006))
        self._lag = timedelta(self._random.choice((0, 1)))
        self._has_times = self._random.random() < 0.3
        self._has_approval = self._random.random() < 0.5
        self._is_cumulative = self._random.random() < 0.5
        self._faults = Random(f"{seed}/upload faults")
        self._latest_wins = self._faults.random() < 0.5
        self._overlap = Random(f"{seed}/overlap").choice((Overlap.QUEUE_ALL, Overlap.MERGE))
        self._last_written: dict[tuple[date, str], int] = {}
        self._shops = ["north", "south"]
        self._files: defaultdict[date, dict[str, int]] = defaultdict(dict)
        self._rejected: defaultdict[date, set[str]] = defaultdict(set)
        self._opened_by_hand: set[date] = set()
        self._totals: dict[date, int] = {}
        self._approved: dict[date, int] = {}
        self._published: dict[date, int] = {}
        self._bills: dict[date, int] = {}
        self._violations: list[str] = []
        self._declare()

    def dies(self, has_jobs: bool) -> bool:
        """Decide whether the worker dies before its next write."""
        if self.counts["partitioned nights: deaths"] >= _DEATHS_MAX:
            return False
        dies = self._deaths.random() < self._death_rate * (8 if has_jobs else 1)
        if dies:
            self._note("deaths")
        return dies

    # --- the application ------------------------------------------------------------------------

    def _declare(self) -> None:
        @self.app.job(
            name="upload",
            queue="uploads",
            partition="{label}/{shop}",
            result_ttl=0,
            order=None if self._latest_wins else Order("{day}.{shop}", on_dead="skip"),
            latest_wins=self._latest_wins,
        )
        def upload(label: str, day: date, shop: str, sold: int, number: int) -> None:
            if number < self._last_written.get((day, shop), 0):
                self._violations.append(f"an older upload of {shop} ran again for {day}")
            self._last_written[day, shop] = number
            if sold == _BAD:
                self._rejected[day].add(shop)
                raise NoRetry("a bad file")
            self._rejected[day].discard(shop)
            self._files[day][shop] = sold

        @self.app.job(name="scan")
        def scan(ctx: Context, shops: int) -> int:
            day = ctx.run.day - self._lag
            is_accepted = day in self._totals or day in self._opened_by_hand
            if not is_accepted and (len(self._files[day]) < shops or self._rejected[day]):
                self._violations.append(f"{day} was scanned with only {self._files[day]}")
            self._totals[day] = sum(self._files[day].values())
            self._note("scans", day, self._totals[day])
            return self._totals[day]

        @self.app.job(name="publish")
        def publish(ctx: Context, total: int) -> None:
            day = ctx.run.day - self._lag
            if self._has_approval and self._approved.get(day) != total:
                self._violations.append(f"{total} was published for {day} without approval")
            self._published[day] = total

        @self.app.job(name="bill")
        def bill(ctx: Context) -> None:
            day = ctx.run.day - self._lag
            carried = self._bills.get(day - timedelta(1), 0) if self._is_cumulative else 0
            self._bills[day] = self._published[day] + carried
            self._note("bills", day, self._bills[day])

    def _release(self) -> None:
        job = self.app.job_type
        count = len(self._shops)
        night = PipelineBuilder("nightly")
        total = night.stage(
            job("scan"),
            gate=all_done("uploads", count),
            gate_timeout="6h",
            partition_days_ago=self._lag.days,
        )(count)
        if self._has_approval:
            night.stage(job("publish"), gate=Approval("release"))(total.result())
        else:
            night.stage(job("publish"))(total.result())
        upstream = ["nightly", "bill"] if self._is_cumulative else ["nightly"]
        bill = PipelineBuilder("bill")
        bill.stage(job("bill"), gate=AllOf(tuple(map(RunDone, upstream))))()
        line = "30 0 * * *" if self._lag else "30 23 * * *"
        for pipeline in (night.build(), bill.build()):
            self.app.schedule(pipeline.name, line, pipeline, zone=_ZONE, overlap=self._overlap)

    # --- the shops and the operator -------------------------------------------------------------

    def _draw_uploads(self, release_step: int) -> list[tuple[int, date, str, int]]:
        """Return the step, day, shop and figure of each upload."""
        uploads = []
        for number, day in enumerate(_DAYS):
            due = 2 * number
            for shop in ("north", "south", "west")[: 3 if release_step <= due else 2]:
                sold = self._random.randrange(1, 1000)
                later = self._random.randint(due + 1, _STEPS)
                steps = {
                    "regular": [(due, sold)],
                    "early": [(0, sold)],
                    "late": [(later, sold)],
                    "duplicate": [(due, sold), (self._random.choice((due, later)), sold)],
                    "corrected": [(due, sold), (later, sold + 1000)],
                    "bad": [(due, _BAD), (self._random.choice((due, later)), sold)],
                    "missing": [],
                }[self._random.choice(_FATES)]
                uploads += [(step, day, shop, figure) for step, figure in steps]
        return uploads

    def live(self, kit: Kit) -> None:
        """Play all nights, and then repair whatever is left."""
        schedules = self.app.schedules
        self._release()
        release_step = self._random.randrange(2 * _STEPS)
        pause_step = self._random.randrange(2 * _STEPS)
        uploads = self._draw_uploads(release_step)
        for step in range(_STEPS + 1):
            if step == release_step:
                self._shops.append("west")
                self._note("releases")
                self._release()
            if step == pause_step and self._overlap is Overlap.QUEUE_ALL:  # it catches up later
                self._note("pauses")
                schedules.pause("nightly")
            if step in (pause_step + 2, _STEPS):
                schedules.resume("nightly")
            for _, day, shop, sold in (upload for upload in uploads if upload[0] == step):
                moment = datetime.combine(day, time(0, 15), ZoneInfo(_ZONE))
                label = moment.isoformat() if self._has_times else str(day)
                hours = self._random.choice((0, 0, _STEP_HOURS - 0.5)) if step < _STEPS else 0
                self._note("uploads", day, shop, sold, f"after {hours} h")
                self.app.job_type("upload").options(delay=hours * 3600).enqueue(
                    label, day, shop, sold, number=len(self.trace)
                )
            if self._latest_wins and self._faults.random() < 0.5:
                self._replay_uploads()
            kit.advance(hours=_STEP_HOURS if step < _STEPS else 0)
            self._delete_corrected_uploads(kit)
            self._check()
            self._operate(diligence=0.5)
            if self._random.random() < 0.3 and not any(
                map(schedules.get_backfill, ("nightly", "bill"))
            ):
                self._backfill_outdated()
        self._finish_runs(kit)
        self._backfill_outdated()
        self._finish_runs(kit)
        for name in ("nightly", "bill"):
            if left := schedules.intervals(name, _DAYS[0] + self._lag, holes=True, outdated=True):
                raise Violation(f"{name} is still incomplete or outdated: {left}")
        if len(self._bills) < len(_DAYS):
            raise Violation(f"only these days were billed: {self._bills}")

    def _replay_uploads(self) -> None:
        for dead in self.app.jobs.list("uploads", State.DEAD).jobs:
            try:
                self.app.jobs.replay(dead.id)
            except NotReplayable:
                self._note("rejected replays", dead.id)
            else:
                self._note("replays", dead.id)

    def _delete_corrected_uploads(self, kit: Kit) -> None:
        """Without `latest_wins`, a dead upload closes the gate until an operator deletes it."""
        if self._latest_wins:
            return
        for dead in self.app.jobs.list("uploads", State.DEAD).jobs:
            args = dead.args or {}
            if args["shop"] not in self._rejected[date.fromisoformat(str(args["day"]))]:
                self.app.jobs.delete(dead.id)
        kit.run()

    def _backfill_outdated(self) -> None:
        for name, due_times in self.app.schedules.backfill_outdated("nightly", _DAYS[0]).items():
            for due in due_times:
                self._note(f"reruns of {name}", due.date() - self._lag)

    def _finish_runs(self, kit: Kit) -> None:
        for _ in range(4 * len(_DAYS)):
            kit.run()
            if not self._operate(diligence=1):
                break
        self._check()

    def _unfinished_nights(self) -> list[tuple[date, str, Run]]:
        return [
            (record.due.date() - self._lag, record.id, self.app.pipelines.status(record.id))
            for record in self.app.schedules.intervals("nightly", _DAYS[0])
            if record.id and record.state != "done"
        ]

    def _operate(self, diligence: float) -> bool:
        """Deal with some unfinished nights; return whether there were any."""
        nights = self._unfinished_nights()
        is_turn_held = any(not run._lacks_turn for _, _, run in nights)
        for day, pipeline, run in nights:
            if run._lacks_turn and self._overlap is Overlap.QUEUE_ALL:
                raise Violation(f"{day} has given up its overlap lock, despite queue_all")
            if run._lacks_turn and is_turn_held and self._is_complete(day):
                continue  # it gave up its turn for a dead upload, and another night has it now
            scan = run.stages["scan"].state
            if scan is StageState.WAITING and self._is_complete(day):
                raise Violation(f"{day} is waiting, although it has {self._files[day]}")
            if self._random.random() >= diligence:
                continue
            if scan is StageState.DONE:
                self._approve(day, pipeline)
            elif self._is_complete(day):
                self._note("repairs", day)
                self.app.schedules.run("nightly", due=day + self._lag, overlap=True)
            else:
                self._note("gates opened", day)
                self._opened_by_hand.add(day)
                self.app.pipelines.open_gate(pipeline, "scan", "a shop was closed")
        return bool(nights)

    def _approve(self, day: date, pipeline: str) -> None:
        self._note("approvals", day, self._totals[day])
        self._approved[day] = self._totals[day]
        is_wrong = self._totals[day] != sum(self._files[day].values())
        try:
            self.app.pipelines.signal(pipeline, "release")
        except Refused as error:
            due = day + self._lag
            if not self.app.schedules.intervals("nightly", due, due, outdated=True):
                raise Violation(f"{day} is current, but was not approved: {error}") from error
            self._note("rejected approvals", day)
            self.app.pipelines.signal(pipeline, "release", allow_outdated=True)
        else:
            if is_wrong:
                raise Violation(f"nightly of {day} was approved, although it is outdated")

    def _is_complete(self, day: date) -> bool:
        has_all = len(self._files[day]) >= len(self._shops) and not self._rejected[day]
        return has_all or day in self._totals

    def _check(self) -> None:
        if self._violations:
            raise Violation(self._violations[0])
        sums = {day: sum(self._files[day].values()) for day in _DAYS}
        running = {day: sum(sums[other] for other in _DAYS if other <= day) for day in _DAYS}
        self._compare("nightly", self._published, sums)
        self._compare("bill", self._bills, running if self._is_cumulative else sums)

    def _compare(self, name: str, actual: dict[date, int], expected: dict[date, int]) -> None:
        for day in (day for day in actual if actual[day] != expected[day]):
            due = day + self._lag
            (record,) = self.app.schedules.intervals(name, due, due)
            if record.state != "done":
                continue
            if not self.app.schedules.intervals(name, due, due, outdated=True):
                raise Violation(
                    f"{name} of {day} has {actual[day]} instead of {expected[day]}, and is not "
                    "listed as outdated"
                )
            self._note(f"wrong and listed in {name}", day)
