"""UUIDs and random numbers, which keep their values when a release adds or removes other draws.

The draws of a task come from one sequence that depends only on the job, so a run that has lost its
records draws the same again. Each draw is also recorded, under the names in its line of code. Once
a release has shifted the sequence, the records hold, and new draws get seeds of their own.

Only a sample of the draws of a busy line is recorded. The others cannot be restored after a shift,
which therefore suspends the function.
"""

import uuid
from collections.abc import Callable
from random import Random
from typing import TypeVar

from msgspec.structs import replace

from coord.workers.flows.records import Kind, Status
from coord.workers.flows.replay.calls import DrawSite, Strand
from coord.workers.flows.replay.matching import Ambiguity
from coord.workers.flows.replay.run import Run
from coord.workers.flows.source import callers, calling_frame, is_library, names_in_line
from coord.workers.flows.steps import encode_value

RECORDED_DRAWS = 16  # per line and task; after these, the 32nd, the 64th and so on
DRAW_BITS_MAX = 4096  # a multiple of the generator's words, so that splitting changes no value
_OWN_SEED = b"own seed"
T = TypeVar("T", str, float)


def draw_uuid(run: Run, strand: Strand) -> uuid.UUID:
    """Return the next UUID of a task."""
    value = run.key(strand.name("@uuid"))
    value = _draw(run, strand, "@uuid", 128, value, lambda source: source.randbytes(16).hex())
    return uuid.UUID(value, version=4)


class RecordedRandom(Random):
    """A generator whose draws are recorded while `caller` returns a strand."""

    def __init__(self, run: Run, seed: str, caller: Callable[[], Strand | None]) -> None:
        super().__init__(seed)
        self._run = run
        self._caller = caller

    def __reduce__(self) -> tuple[object, ...]:
        return Random, (), self.getstate()  # a copy is an ordinary generator

    def random(self) -> float:
        """See Random."""
        return self._next(None, Random.random)

    def getrandbits(self, k: int, /) -> int:
        """See Random."""
        if k <= DRAW_BITS_MAX:
            return int(self._next(k, lambda source: hex(Random.getrandbits(source, k))), 16)
        parts = (self.getrandbits(min(left, DRAW_BITS_MAX)) for left in range(k, 0, -DRAW_BITS_MAX))
        data = b"".join(each.to_bytes(DRAW_BITS_MAX // 8, "little") for each in parts)
        return int.from_bytes(data, "little")

    def _next(self, bits: int | None, make: Callable[[Random], T]) -> T:
        value, strand = make(self), self._caller()
        return value if strand is None else _draw(self._run, strand, "@random", bits, value, make)


RecordedRandom.__name__ = "Random"  # by which it counts among the recorded arguments of a step


def _draw(
    run: Run, strand: Strand, label: str, bits: int | None, value: T, make: Callable[[Random], T]
) -> T:
    """Return the value of a draw: `value` is next in the sequence, and `make` draws another."""
    own = [each for each in callers(calling_frame()) if not is_library(each, run.declared.module)]
    frames = own or [calling_frame()]
    names = frozenset[str]().union(*(names_in_line(f.f_code, f.f_lineno) for f in frames))
    site = strand.draw_sites.get((label, names))
    count = site.count + 1 if site else 1
    if site and count > RECORDED_DRAWS and count.bit_count() > 1:
        site.count = count
        if site.source is not None:
            return make(site.source)
        if label in strand.shifted:
            run.resolve(site.call, Ambiguity.SHIFTED, site.call.name)
        return value
    call = run.match(strand, run.identify(Kind.RANDOM, label, (names, bits), frames[0]))
    if call.name not in run.journal.records:
        run.matcher.match_elsewhere(call)
    run.called.add(call.name)
    if record := run.journal.records.get(call.name):
        has_own_seed = record.hint == _OWN_SEED
    else:
        has_own_seed = label in strand.shifted or run.matcher.has_unclaimed(strand, label)
    source = Random(run.key(f"{call.name}/seed")) if has_own_seed else None
    drawn = make(source) if source else value
    if record is None:
        record = call.new_record(Status.DONE, run.now_unix_ms())
        record = replace(record, value=encode_value(drawn), hint=_OWN_SEED if source else b"")
        run.journal.keep(call.name, record, is_lazy=True)
    else:
        drawn = run.value(call, record, type(value))
    strand.draw_sites[label, names] = DrawSite(call, count, source)
    if drawn != value:
        strand.shifted.add(label)
    return drawn
