"""UUIDs and random numbers. Those of a task form a sequence that depends only on the job.

So they need no records. If a release shifts the sequence, the steps that were given the values have
other arguments, which suspends the function.
"""

import uuid
from collections.abc import Callable
from random import Random as _Random
from typing import TypeVar

from coord.workers.flows.replay.calls import Strand
from coord.workers.flows.replay.run import Run

DRAW_BITS_MAX = 4096  # a multiple of the generator's words, so that splitting changes no value
T = TypeVar("T", str, float)


def draw_uuid(run: Run, strand: Strand) -> uuid.UUID:
    """Return the next UUID of a task."""
    value, sequence = run.key(strand.name("@uuid")), f"{strand.prefix}@uuid"
    if sequence in run.old_draws.sequences:
        value = run.old_draws.value(sequence, 128, value, lambda own: own.randbytes(16).hex())
    return uuid.UUID(value, version=4)


def generator(run: Run, strand: Strand, is_body: Callable[[], bool]) -> _Random:
    """Return the random numbers of a task."""
    seed, sequence = run.key(strand.prefix), f"{strand.prefix}@random"
    if sequence not in run.old_draws.sequences:
        return _Random(seed)

    def draw(bits: int | None, value: T, make: Callable[[_Random], T]) -> T:
        return run.old_draws.value(sequence, bits, value, make) if is_body() else value

    class Random(_Random):  # by this name, it counts among the arguments of a step
        def __reduce__(self) -> tuple[object, ...]:
            return _Random, (), self.getstate()

        def random(self) -> float:
            return draw(None, super().random(), _Random.random)

        def getrandbits(self, k: int, /) -> int:
            if k <= DRAW_BITS_MAX:
                drawn = hex(super().getrandbits(k))
                return int(draw(k, drawn, lambda own: hex(own.getrandbits(k))), 16)
            low = self.getrandbits(DRAW_BITS_MAX)
            return low | self.getrandbits(k - DRAW_BITS_MAX) << DRAW_BITS_MAX

    return Random(seed)
