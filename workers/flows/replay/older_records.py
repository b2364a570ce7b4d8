"""Support for journal records that versions 0.3.0 and 0.4.0 wrote.

Those versions told calls apart by their spelling and by bytecode. They also let a replay leave its
journal, so their journals can hold records that no code reaches any more. Nothing here is ever
stored. `flows.values` reads their values.
"""

import dis
import functools
import inspect
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from random import Random as _Random
from types import CodeType
from typing import Any, cast

from coord.workers.flows import note_codes
from coord.workers.flows.digests import digest_of
from coord.workers.flows.plain_values import decode_value
from coord.workers.flows.records import RESOLUTIONS, Kind, Record, Status
from coord.workers.flows.replay.calls import Call
from coord.workers.flows.source import callers, calling_frame, is_library, short_hash
from coord.workers.flows.steps import Step, closure_of, is_immutable
from coord.workers.jobs.fields.encoded import describe_encoded_args

Calls = list[tuple[str, dict[str, Any]]]
_DRAW_BITS_MAX = 4096  # a multiple of the generator's words, so that splitting changes no value
_QUESTIONS = (
    "ARGUMENTS", "RENAMED", "MOVED", "OTHER_KEY", "ONE_FEWER", "MUTATED", "OTHER_ITEMS",
)  # fmt: skip
_RECORDED_DRAWS = 16  # per line; after these, the 32nd, the 64th and so on


def step_digests(step: Step, keyed: Callable[[bytes], bytes]) -> Iterable[bytes]:
    """Yield the digests that a step may have had: as it is spelt now, then with other keywords."""
    function = step.function
    bound_values = list[object]()
    while isinstance(function, functools.partial):
        bound_values += (function.args, function.keywords)
        function = function.func
    if inspect.ismethod(function) and not isinstance(function.__self__, type):
        bound_values += filter(is_immutable, [function.__self__])
    elif inspect.isfunction(function) and function.__name__ == "<lambda>":
        captured = (*(function.__defaults__ or ()), *closure_of(function).values())
        bound_values += filter(is_immutable, captured)
    named_arguments = list(step.arguments.items()) if function is step.function else []
    other_spellings = (
        (tuple(argument for _, argument in named_arguments[:split]), dict(named_arguments[split:]))
        for split in range(len(named_arguments) + 1)
    )
    for spelling in ((step.args, step.kwargs), *other_spellings):
        digest = digest_of(spelling)
        for variant in (digest_of((digest, bound_values)), digest) if bound_values else (digest,):
            yield from (variant, keyed(variant))


def enqueue_digests(given: Calls, plain: Calls, keyed: Callable[[bytes], bytes]) -> Iterable[bytes]:
    """Yield the digests that an enqueue may have had; `plain` has its decoded arguments."""
    for calls in ([(name, describe_encoded_args(args)) for name, args in given], plain):
        digest = digest_of(calls)
        yield from (digest, keyed(digest))


def has_arguments(record: Record, call: Call) -> bool:
    """Tell whether an old record has the arguments of a call."""
    if not (record.digest or record.occurrence):  # version 0.3.0 kept none for waits and undos
        return True
    if not record.occurrence and record.code == note_codes.ARGUMENTS_IGNORED:
        return True  # version 0.3.0 accepted this record despite different arguments
    return (
        record.digest in (call.digest, call.unkeyed_digest)
        or record.digest in call.former_digests()
    )


def last_call(records: Mapping[str, Record]) -> str:
    """Return the record at which an old journal ends: where the job waits, or else its latest.

    Once a replay has come to it, the other old records that it has not reached are taken for those
    of calls that an earlier release has removed.
    """
    waiting = (Status.WAITING, Status.RUNNING, Status.CRASHED)
    return max(
        records, key=lambda name: (records[name].status in waiting, records[name].order), default=""
    )


def was_declared_same(decisions: Mapping[str, Record], call: Call) -> bool:
    """Tell whether somebody has resolved a call with "same" under version 0.4.0."""
    legacy_decisions = {
        name: decision
        for name, decision in decisions.items()
        if decision.is_legacy and decision.note == "same"
    }
    if not legacy_decisions:
        return False
    code = call.code
    constants = [
        constant for constant in code.co_consts if not isinstance(constant, CodeType | frozenset)
    ]
    version = short_hash(code.co_code + ascii((code.co_names, constants)).encode())
    places = (
        f"{call.label} {call.offset} {question}".encode() + version for question in _QUESTIONS
    )
    names = {RESOLUTIONS + short_hash(place).hex() for place in places}
    return any(
        name in names or decision.line == call.line for name, decision in legacy_decisions.items()
    )


class Draws:
    """Replays the random values (draws) that version 0.4.0 has recorded.

    That version identified a draw by the identifiers in the source lines that made it. Another
    Python version may find other identifiers, and so no record. That is usually harmless, because
    the recorded values equal the job's seeded sequence unless a release has added or removed draws.
    Such a difference is called a *shift*.
    """

    def __init__(
        self,
        journal: Mapping[str, Record],
        module: str,
        key: Callable[[str], str],
        keyed: Callable[[bytes], bytes],
    ) -> None:
        self._journal = journal
        self._module = module
        self._key = key
        self._keyed = keyed
        self._records = {
            (name.rpartition("#")[0], record.digest, record.occurrence): name
            for name, record in journal.items()
            if record.kind is Kind.RANDOM
        }
        self._sequences = {sequence for sequence, _, _ in self._records}
        self._shifted: dict[str, _Random] = {}
        self._own_seeds: dict[object, _Random | None] = {}
        self._counts: Counter[object] = Counter()

    def uuid(self, prefix: str, drawn: str) -> str:
        """Return the digits of a UUID of a task, given the next ones in its sequence."""
        if (sequence := f"{prefix}@uuid") not in self._sequences:
            return drawn
        return self._replay_draw(sequence, 128, drawn, lambda source: source.randbytes(16).hex())

    def generator(self, prefix: str, seed: str, is_body: Callable[[], bool]) -> _Random | None:
        """Return the random numbers of a task; None if none of them is recorded."""
        if (sequence := f"{prefix}@random") not in self._sequences:
            return None

        def draw[T](bits: int | None, value: T, make: Callable[[_Random], T]) -> T:
            return self._replay_draw(sequence, bits, value, make) if is_body() else value

        class Random(_Random):  # by this name, it counts among the arguments of a step
            def __reduce__(self) -> tuple[object, ...]:
                return _Random, (), self.getstate()

            def random(self) -> float:
                return draw(None, super().random(), _Random.random)

            def getrandbits(self, k: int, /) -> int:
                if k <= _DRAW_BITS_MAX:
                    drawn = hex(super().getrandbits(k))
                    return int(draw(k, drawn, lambda source: hex(source.getrandbits(k))), 16)
                low = self.getrandbits(_DRAW_BITS_MAX)
                return low | self.getrandbits(k - _DRAW_BITS_MAX) << _DRAW_BITS_MAX

        return Random(seed)

    def _replay_draw[T](
        self, sequence: str, bits: int | None, value: T, make: Callable[[_Random], T]
    ) -> T:
        """Return the value of a draw: `value` is next in its sequence, and `make` draws another."""
        frames = list(callers(calling_frame()))
        frames = [frame for frame in frames if not is_library(frame, self._module)] or frames[:1]
        names = frozenset[str]().union(
            *(_index_names_by_line(frame.f_code).get(frame.f_lineno, ()) for frame in frames)
        )
        line = (sequence, names)
        name = ""
        self._counts[line] += 1
        # Look for a record only for the draws that version 0.4.0 recorded.
        if self._counts[line] <= _RECORDED_DRAWS or self._counts[line].bit_count() == 1:
            self._counts[line, bits] += 1
            digest = digest_of((names, bits))
            count = self._counts[line, bits]
            keys = ((sequence, variant, count) for variant in (digest, self._keyed(digest)))
            name = next((self._records[key] for key in keys if key in self._records), "")
        if (record := self._journal.get(name)) is None:
            # After a shift, the sequence would repeat values that other draws have kept.
            source = self._own_seeds.get(line) or self._shifted.get(sequence)
            return make(source) if source else value
        source = self._own_seeds[line] = _Random(self._key(f"{name}/seed")) if record.hint else None
        if source:
            make(source)
        recorded = decode_value(record.value)
        if recorded != value:
            self._shifted.setdefault(sequence, _Random(self._key(f"{sequence}/shifted")))
        return cast("T", recorded)


@functools.lru_cache(maxsize=1024)
def _index_names_by_line(code: CodeType) -> dict[int | None, frozenset[str]]:
    names_by_line: dict[int | None, frozenset[str]] = {}
    for instruction in dis.get_instructions(code):
        is_pair = isinstance(instruction.argval, tuple) and instruction.opcode in dis.haslocal
        for name in instruction.argval if is_pair else (instruction.argval,):
            if instruction.positions and isinstance(name, str) and name.isidentifier():
                line = instruction.positions.lineno
                names_by_line[line] = names_by_line.get(line, frozenset()) | {name}
    return names_by_line
