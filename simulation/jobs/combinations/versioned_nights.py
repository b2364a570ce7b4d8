"""One night whose jobs state data versions, compared with a plain sum of the uploaded files.

Shops send duplicates, corrections that cancel out, and corrections that they later revert. Attempts
fail after writing, workers die between two writes, backups are restored, and the previous release
takes over for a shift. These rules are checked after each shift:

- Unless a shop's last upload has failed, every stage has written the plain sum.
- No run is outdated or has failed.
- If nothing has gone wrong since the last version, identical files start no job, and an identical
  total is not mailed again. It is reported again only if the report waits for the unversioned scan.
"""

import atexit
import functools
import hashlib
import os
import subprocess
import sys
import time
import traceback
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from random import Random

import msgspec

from simulation.cluster.campaign import Outcome
from simulation.cluster.violation import Violation
from simulation.jobs.combinations import versioned_shop
from simulation.jobs.combinations.versioned_shop import (
    SHOPS,
    Fate,
    Shift,
    ShopState,
    Upload,
    work_shift,
)

_CHECKOUT = Path(__file__).parents[3]
_SHIFTS = 4
_SECONDS = (0, 1, 62, 90, 600)  # few distinct times, so that uploads meet recomputations
_UNVERSIONED_FATES: tuple[Fate, ...] = ("has no version", "dies")
_FATES: tuple[Fate, ...] = ("succeeds", "succeeds", "is retried", *_UNVERSIONED_FATES)
_STAGES = ("scan", "total", "mail", "report")


def run_versioned(
    seed: int, show: Callable[[str], None] | None = None, previous: Path | None = None
) -> Outcome:
    """Run one seed. Some shifts use the code of the previous release in the folder `previous`."""
    started = time.monotonic()
    story = _Story(seed, show, previous)
    failure = ""
    try:
        story.play()
    except Violation as violation:
        failure = f"Violation: {violation}"
    except Exception:  # noqa: BLE001 - a finding
        failure = traceback.format_exc()
    digest = hashlib.sha256(repr(story.trace).encode()).hexdigest()[:32]
    return Outcome(seed, failure, dict(story.counts), digest, time.monotonic() - started)


class _Story:
    """Draws the shifts of a seed, and checks their results."""

    def __init__(
        self, seed: int, show: Callable[[str], None] | None, previous: Path | None
    ) -> None:
        self.counts: Counter[str] = Counter()
        self.trace: list[str] = []
        self._show = show
        self._previous = previous
        self._random = Random(f"{seed}/versioned")
        self._state = ShopState(self._random.choice(("", "scan", "total", "mail")))
        self._versioned: set[str] = set()
        """The shops, and "total", for which coord must know the current version."""

    def play(self) -> None:
        """Play all shifts, and raise Violation if a rule is broken."""
        self._work(Shift([Upload(0, shop, sold) for sold, shop in enumerate(SHOPS, 1)]))
        self._change_and_revert()
        for _ in range(_SHIFTS):
            if self._random.random() < 0.5:
                self._work(self._draw_calm_shift())
            else:
                self._work_disturbed(self._draw_faulty_shift())
        if damaged := sorted(self._state.damaged):
            self._work(Shift([Upload(0, shop, self._random.randint(1, 2)) for shop in damaged]))

    def _change_and_revert(self) -> None:
        """Replace a file without a version, let a run read it, and send the old file again.

        This exposes a stale version, and random shifts rarely produce it.
        """
        shop, other_shop = self._random.sample(SHOPS, 2)
        original = Upload(0, shop, self._state.files[shop])
        fate = self._random.choice(_UNVERSIONED_FATES)
        self._work_disturbed(Shift([Upload(0, shop, 3, fate), Upload(0, other_shop, 3)]))
        self._work(Shift([original]))

    def _work_disturbed(self, shift: Shift) -> None:
        """Play a shift, possibly with the previous release or followed by a restore."""
        kind = self._random.choice(("faults", "faults", "rollback", "restore"))
        backup = self._state.snapshot
        self._work(shift, self._previous if kind == "rollback" else None)
        if kind == "restore":
            self._note("restores")
            self._state.snapshot = backup
            self._state.cluster += 1
            self._versioned.clear()

    def _draw_calm_shift(self) -> Shift:
        if not self._state.damaged and self._random.random() < 0.3:  # keep the total
            figures = [self._state.files[shop] for shop in reversed(SHOPS)]
            return Shift([Upload(0, shop, sold) for shop, sold in zip(SHOPS, figures, strict=True)])
        shops = self._random.sample(SHOPS, self._random.choice((1, 2, 2)))
        return Shift([Upload(0, shop, self._random.randint(1, 2)) for shop in shops])

    def _draw_faulty_shift(self) -> Shift:
        draw = self._random
        uploads = [
            Upload(
                draw.choice(_SECONDS), draw.choice(SHOPS), draw.randint(1, 2), draw.choice(_FATES)
            )
            for _ in range(draw.randint(1, 4))
        ]
        failing_stage = draw.choice(_STAGES) if draw.random() < 0.3 else ""
        return Shift(uploads, failing_stage, draw.choice((0, 0.02, 0.05)), draw.getrandbits(32))

    def _work(self, shift: Shift, release: Path | None = None) -> None:
        self._note("shifts of the previous release" if release else "shifts", shift)
        if release:
            self._state = _work_with_release(release, self._state, shift)
        else:
            self._state = work_shift(self._state, shift)
        events = self._state.events
        for event in events:
            self._note(event)
        self._check_results()
        has_faults = "death" in events or "failure" in events
        is_calm = all(upload.fate == "succeeds" and not upload.second for upload in shift.uploads)
        if release or has_faults or not is_calm:
            self._versioned.clear()
            return
        shops = {upload.shop for upload in shift.uploads}
        self._check_nothing_is_repeated(shops)
        self._versioned |= shops | {"total"}.intersection(events)

    def _check_results(self) -> None:
        state = self._state
        if "outdated or failed" in state.events:
            raise Violation("a run is outdated or has failed")
        if not state.damaged and state.outputs != dict.fromkeys(_STAGES, sum(state.files.values())):
            raise Violation(f"the stages have written {state.outputs} for the files {state.files}")

    def _check_nothing_is_repeated(self, shops: set[str]) -> None:
        events = self._state.events
        if shops <= self._versioned and "changed file" not in events:
            self._note("shifts with identical files")
            if events:
                raise Violation(f"identical files have started {events}")
        elif "total" in self._versioned and "changed total" not in events:
            self._note("shifts with an identical total")
            # The scan states no version, so each run of it counts as a change.
            needs_report = self._state.awaited_stage == "scan" and "scan" in events
            if "mail" in events or ("report" in events) != needs_report:
                raise Violation(f"an identical total has started {events}")

    def _note(self, event: str, *details: object) -> None:
        self.trace.append(" ".join(map(str, (event, *details))))
        self.counts[f"versioned nights: {event}"] += 1
        if self._show:
            self._show(self.trace[-1])


def _work_with_release(folder: Path, state: ShopState, shift: Shift) -> ShopState:
    process = _start_release(folder)
    assert process.stdin is not None
    assert process.stdout is not None
    process.stdin.write(msgspec.json.encode((state, shift)) + b"\n")
    process.stdin.flush()
    return msgspec.json.decode(process.stdout.readline(), type=ShopState)


@functools.cache
def _start_release(folder: Path) -> subprocess.Popen[bytes]:
    """Start the process that runs shifts with the code in a folder. It ends with this process."""
    if not (folder / "coord" / "workers").is_dir():  # the installed coord would run instead
        raise FileNotFoundError(f"{folder} is not a checkout of coord")
    process = subprocess.Popen(
        [sys.executable, "-P", versioned_shop.__file__],
        env=os.environ | {"PYTHONPATH": f"{folder}{os.pathsep}{_CHECKOUT}"},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    atexit.register(process.communicate)
    return process
