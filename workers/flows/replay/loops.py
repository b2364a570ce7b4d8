"""Loops, which replace the records of each finished round by a position.

Loops are numbered as they begin, and no number is used twice in a job. The calls after the start of
a loop belong to its current round, until it saves or another loop begins. A loop that saves also
forgets all loops that have begun since it did, which is how they nest.

With `flow.saved` and `flow.save`:

- `save` must be the last call of its round, because a replay continues from `saved`. If a replay
  misses a call that came after `save`, the job fails with that error. It is suspended instead if it
  has undo steps or a durable parent.
- If `saved` leads a replay back to a call whose record `save` has deleted, that call is refused.
- Outside a loop, and if the result of `saved` is not used, `save` deletes no records and only makes
  its value available to `app.flows.saved`. Use `flow.set_state` for that.
"""

from types import CodeType, FrameType
from typing import Any, TypeVar

import msgspec
from attrs import define
from msgspec.structs import replace

from coord.workers.flows.errors import Unkeepable, misuse
from coord.workers.flows.loop_syntax import has_loop_between, lines_of, loops_around
from coord.workers.flows.messages import Change, Edit
from coord.workers.flows.note_codes import Topic
from coord.workers.flows.plain_values import BadValue
from coord.workers.flows.records import POSITIONS, Kind, Status, short_name
from coord.workers.flows.replay.calls import Call, TaskCalls
from coord.workers.flows.replay.children import Children
from coord.workers.flows.replay.compensation import Compensation
from coord.workers.flows.replay.effects import BEGIN, FLUSH, Effects, Wait
from coord.workers.flows.replay.run import Checked, Run
from coord.workers.flows.source import callers, calling_frame, is_result_dropped, short_hash
from coord.workers.functions.context import NoRetry
from coord.workers.jobs.lifecycle.durable import RECORDS

OPENING_CALLS = 8
T = TypeVar("T")
OWN_CLASSES: Any = T  # as a type, a TypeVar keeps the classes of any value
_UNTYPED = (type(None), bool, int, float, str, bytes, list, tuple, dict)


class Progress(msgspec.Struct, array_like=True):
    """The metadata that is stored with a loop's position.

    Attributes:
        loops: how many loops of the job have begun.
        items: a hash of the items of the finished rounds, for `flow.loop`.
        opening: hashes of the first calls of the first round.
        following: a hash of the first call after the position was saved.
        is_saved_early: whether that call has followed `save` within the same pass of its loop.
            Without it, a replay that misses that call is suspended with a less exact cause.
    """

    loops: int
    items: bytes = b""
    opening: list[bytes] = []
    following: bytes = b""
    is_saved_early: bool = False


@define(eq=False)
class OpenLoop:
    """A loop that has begun in this run.

    A *round* is one iteration, and the *position* is the state that a round saves for the next.

    Attributes:
        call: its beginning, with the name of its position.
        kind: the type of its positions.
        stack: the line of each frame that has called `saved`; empty for `flow.loop`.
        undos, spawns: how many undos and spawned jobs the run had when the loop began.
        is_resumed: whether an earlier run has begun its current round.
        is_legacy: whether an earlier version has saved its position.
        rest: the function that has last called `save`, and the lines of its loop after that.
    """

    number: int
    call: Call
    kind: Any
    stack: dict[FrameType, int]
    undos: int
    spawns: int
    progress: Progress
    position: Any
    round: int = 0
    is_resumed: bool = False
    is_legacy: bool = False
    rest: tuple[CodeType, range] | None = None

    @property
    def prefix(self) -> str:
        """The prefix of the record names in the loop's current round."""
        return f"{self.number}.{self.round}/"


class Loops:
    """The loops of one run."""

    def __init__(self, run: Run, children: Children, compensation: Compensation) -> None:
        self._run = run
        self._children = children
        self._compensation = compensation
        self._open: list[OpenLoop] = []
        self._count = 0
        self._calls_in_round = 0

    def begin(
        self, task_calls: TaskCalls, start: object, kind: Any, word: str
    ) -> Effects[OpenLoop]:
        """Begin a loop at its last saved position, or at `start`; `word` names the call."""
        run = self._run
        frame = calling_frame()
        if kind is None:
            kind = Any if isinstance(start, _UNTYPED) else type(start)
        call = run.identify(Kind.POSITION, f"flow.{word}", None, frame)
        stack = {caller: caller.f_lineno for caller in callers(frame)} if word == "saved" else {}
        yield BEGIN
        self._check_alone(task_calls, word)
        number = self._count + 1
        undos = len(self._compensation.undos)
        call.name = f"{POSITIONS}{number}"
        call.occurrence = 1
        loop = OpenLoop(number, call, kind, stack, undos, run.work.spawns, Progress(number), start)
        run.trail.reach(call.name)
        if record := run.journal.records.get(call.name):
            run.matcher.reach(call.name)
            loop.is_legacy = record.is_legacy
            if record.hint:
                loop.progress = msgspec.msgpack.decode(record.hint, type=Progress)
            if record.attempts:  # in a position's record, the number of finished rounds
                loop.round = record.attempts
                loop.is_resumed = True
                loop.position = run.value(call, record, kind)
        elif not run.is_frozen:
            # Reserve the loop's number, so that a loop added by a later release cannot reuse it.
            start_record = call.new_record(Status.DONE, run.now_unix_ms())
            run.journal.amend(call.name, run.journal.numbered(start_record))
        self._count = loop.progress.loops
        self._open.append(loop)
        self._enter_round(task_calls, loop)
        return loop

    def check_items(
        self, loop: OpenLoop, items: bytes, former: bytes = b"", topic: str = Topic.LOOP_ITEMS
    ) -> None:
        """Suspend the function unless the finished rounds of a loop have had these items."""
        if loop.round and loop.progress.items not in (items, former or items):
            changed = "a different function" if topic == Topic.LOOP_FUNCTION else "different items"
            problem = f"ran its finished rounds with {changed}"
            self._run.confirm(loop.call, topic, problem, "", "same")
        loop.progress.items = items

    def confirm_loss(self, loop: OpenLoop, name: str) -> None:
        """Suspend the function, unless a person accepts that a replay loses a variable."""
        if not self._run.is_frozen:
            problem = f"modifies `{name}` in its rounds, and a replay would lose that change"
            fix = "Change only the loop's own `state`, or use flow.repeat"
            self._run.confirm(loop.call, Topic.LOOP_VARIABLE.format(name), problem, fix, "same")

    def copy(self, state: object, kind: Any, label: str) -> tuple[Any, bytes, bytes]:
        """Return a state as a replay would restore it, its stored value, and its shape."""
        try:
            value, shape = self._run.values.encode_as(state, kind)
            return self._run.values.decode(value, kind, shape), value, shape
        except BadValue as error:
            raise Unkeepable(f"{label}: the state cannot be stored: {error}") from None

    def save(
        self, task_calls: TaskCalls, position: object, loop: OpenLoop | None = None
    ) -> Effects[Any]:
        """End a round of a loop, by default the caller's, and return the new position."""
        run = self._run
        word = loop.call.label.removeprefix("flow.") if loop else "save"
        loop = loop or self._find_calling_loop()
        if loop not in self._open:
            raise misuse(f"flow.{word} cannot continue in a later round of the loop around it")
        loop.position, value, shape = self.copy(position, loop.kind, f"flow.{word}")
        if loop.stack and not self._find_statement(loop):
            self._publish_position(loop, value, shape)
            return loop.position
        # Saving deletes the round's records, so refuse if a replay would still need them.
        if len(self._compensation.undos) > loop.undos:
            raise misuse(
                f"flow.{word} would discard the undos of this round; register them earlier"
            )
        if run.work.spawns > loop.spawns:
            raise misuse(f"flow.{word}: a replay would lose the spawns of this round; enqueue them")
        yield BEGIN
        loop.call.prefix = task_calls.prefix
        loop.call.position = task_calls.position
        yield from run.follow_journal(loop.call)
        loop.call.position = 0
        if run.is_dry:
            run.stop(Checked())
        run.journal.release()
        yield FLUSH
        while run.journal.has_unsent and run.outcome.halt is None:  # a timer has ended meanwhile
            yield FLUSH
        self._check_alone(task_calls, word)
        if run.is_frozen:
            run.work.note_blocked(loop.call)
            yield Wait()
        # Replace the round's records with the new position, in one transaction.
        deletions = self._forget_round(loop)
        loop.round = loop.round + 1
        loop.is_resumed = False
        loop.progress.loops = self._count
        loop.progress.following = b""
        loop.progress.is_saved_early = False
        record = replace(
            loop.call.new_record(Status.DONE, run.now_unix_ms()), attempts=loop.round, value=value,
            types=shape, hint=msgspec.msgpack.encode(loop.progress),
        )  # fmt: skip
        run.journal.keep(loop.call.name, record, *deletions)
        self._enter_round(task_calls, loop)
        return loop.position

    def _find_statement(self, loop: OpenLoop) -> bool:
        """Note the loop statement around `save`; return False if a replay surely has none."""
        loop.rest = None
        for frame in callers(calling_frame()):
            if enclosing_loops := loops_around(frame.f_code, frame.f_lineno):
                loop.rest = (
                    frame.f_code,
                    range(frame.f_lineno + 1, lines_of(enclosing_loops[-1]).stop),
                )
                return True
        return bool(loop.round) or not is_result_dropped(loop.call.code, loop.call.offset)

    def _publish_position(self, loop: OpenLoop, value: bytes, shape: bytes) -> None:
        """Store a position for readers alone: a replay ignores it, and needs all records."""
        run = self._run
        if not (run.matcher.due or run.is_frozen):
            record = run.journal.records[loop.call.name]
            run.journal.amend(loop.call.name, replace(record, value=value, types=shape))
            run.journal.make_urgent()

    def _forget_round(self, loop: OpenLoop) -> list[Change]:
        """Forget the current round and its nested loops; return the deletions to store."""
        run = self._run
        index = self._open.index(loop)
        changes = list[Change]()
        for open_loop in self._open[index:]:
            changes += (
                run.journal.forget_all(open_loop.prefix),
                *self._children.forget(open_loop.prefix),
            )
            if open_loop is not loop and run.journal.drop(open_loop.call.name):
                changes.append(Change(Edit.DELETE, RECORDS + open_loop.call.name))
        del self._open[index + 1 :]
        for name in [name for name in run.matcher.unreached if name not in run.journal.records]:
            run.matcher.reach(name)
        run.trail.forget_round(run.journal.records)
        return changes

    def _find_calling_loop(self) -> OpenLoop:
        """Return the latest loop of `saved` that the caller of `save` has not left."""
        loops = [loop for loop in reversed(self._open) if loop.stack]
        if not loops:
            raise misuse("call flow.saved before flow.save, so that a replay can resume there")
        if len(loops) == 1:
            return loops[0]
        frames = list(callers(calling_frame()))
        return next((loop for loop in loops if not _has_loop_ended(loop, frames)), loops[0])

    def _enter_round(self, task_calls: TaskCalls, loop: OpenLoop) -> None:
        """Restart the task in a loop's current round."""
        task_calls.restart(loop.prefix)
        self._calls_in_round = 0

    def check_call(self, call: Call) -> None:
        """Raise Misuse if resuming from `saved` repeats a call whose record `save` deleted.

        This happens if `flow.saved` does not skip the finished rounds. To detect it, the position
        stores hashes of the first round's opening calls, and of the first call after the last save.
        A resumed run that makes an opening call where it should make another is repeating work.
        """
        if not (self._open and self._open[-1].stack):
            return
        loop = self._open[-1]
        journal = self._run.journal
        progress = loop.progress
        call_hash = short_hash(call.label.encode() + call.digest)
        self._calls_in_round += 1
        is_first = self._calls_in_round == 1
        if not loop.round:
            if len(progress.opening) < OPENING_CALLS:
                progress.opening.append(call_hash)
        elif not loop.is_resumed:
            if is_first:
                progress.following = call_hash
                progress.is_saved_early = _is_in_rest(loop)
                hint = msgspec.msgpack.encode(progress)
                journal.amend(loop.call.name, replace(journal.records[loop.call.name], hint=hint))
        else:
            is_unexpected = bool(call.following) or (
                is_first and not loop.is_legacy and progress.following not in (b"", call_hash)
            )
            if is_unexpected and call.name not in journal.records and call_hash in progress.opening:
                raise misuse(
                    f"{call} would run again: flow.save has forgotten it, and flow.saved at "
                    f"{loop.call.line} leads here again. Use flow.repeat for a loop, and "
                    "flow.set_state for what others read"
                )

    def explain_divergence(self) -> None:
        """Name the cause if a replay leaves its journal because it cannot resume after `save`."""
        run = self._run
        early_loops = {
            loop.prefix: loop
            for loop in self._open
            if loop.is_resumed and loop.progress.is_saved_early
        }
        for entry in run.matcher.due.values() if early_loops else ():
            if entry.prefix in early_loops and entry.record.position == 1:
                call = short_name(entry.name)
                line = entry.record.line
                note = (
                    f"{call} at {line} follows flow.save within its loop, but a replay continues "
                    f"from flow.saved at {early_loops[entry.prefix].call.line}. "
                    "Make flow.save the last call of the loop, or use flow.repeat; "
                    f"`coord job redo {run.link.id} --from '{call}'` then discards "
                    "the calls after it"
                )
                if run.work.can_be_lost:
                    run.suspend_for_fix(line, note)
                else:
                    run.journal.discard()
                run.stop(NoRetry(f"Misuse: {note}"))

    def _check_alone(self, task_calls: TaskCalls, word: str) -> None:
        """Raise Misuse unless the caller is the main task and no other call is in progress."""
        self._run.check()
        if task_calls.is_subtask or self._run.open_calls.count:
            raise misuse(f"flow.{word} belongs in the function's own task, after its other tasks")


def _is_in_rest(loop: OpenLoop) -> bool:
    """Tell whether the caller is between the last `save` of a loop and the end of its statement."""
    code, lines = loop.rest or (None, ())
    return any(
        frame.f_code is code and frame.f_lineno in lines for frame in callers(calling_frame())
    )


def _has_loop_ended(loop: OpenLoop, frames: list[FrameType]) -> bool:
    """Tell whether a loop has begun and ended within the loop statement that is saving now."""
    shared_frame = next((frame for frame in frames if frame in loop.stack), None)
    if shared_frame is None:
        return False
    code = shared_frame.f_code
    begun_line = loop.stack[shared_frame]
    is_same_function = shared_frame is next(iter(loop.stack))
    enclosing_loops = loops_around(code, shared_frame.f_lineno)
    if not enclosing_loops:
        return not is_same_function and shared_frame is frames[0]
    if begun_line not in lines_of(enclosing_loops[-1]):
        return False
    return not is_same_function or has_loop_between(code, begun_line, shared_frame.f_lineno)
