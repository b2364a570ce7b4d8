"""Finds durable functions that would not do the same at each replay, for the test kit.

Calls for the time or for random numbers are noticed when the body makes them. For all other causes,
each function that has returned is replayed once more, and must make the same calls.
"""

import ast
import inspect
import os
import random
import sys
import time
import traceback
from collections import ChainMap
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import date
from types import FrameType
from typing import Any

from coord.workers.codecs.chain import Codecs
from coord.workers.flows.digests import digest_of, state_of
from coord.workers.flows.loop_syntax import loops_around, sources_of_call
from coord.workers.flows.ordered_sets import SortedFrozenSet, SortedSet
from coord.workers.flows.records import Kind, Status, short_name
from coord.workers.flows.replay.run import Run
from coord.workers.flows.replay.step_attempts import StepAttempts
from coord.workers.flows.replay.steps import StepCalls
from coord.workers.flows.source import LIBRARIES, callers, calling_frame, line_text
from coord.workers.flows.steps import closure_of
from coord.workers.flows.tasks import FlowTask
from coord.workers.functions.arguments import Signature
from coord.workers.functions.context import body_here

_CLOCK = ("the clock", "flow.now()")
_RANDOMNESS = ("randomness", "flow.random, flow.uuid()")
_AROUND_STEPS = (StepCalls.step.__code__, StepAttempts._detect_mutation.__code__)  # before, after
_WRAPPER_MODULES = ("random", "uuid", "secrets")  # modules that ask on behalf of their caller
_SHARED_RANDOM: object = random.random.__self__  # type: ignore[attr-defined]


class NotDeterministic(AssertionError):
    """A durable function would behave differently on a replay, or a bug has suspended it.

    The message gives the source line.
    """


class FlowInspector:
    """Collects the nondeterminism in durable functions; implements `flows.base.Inspector`."""

    def __init__(self) -> None:
        self._faults: dict[str, None] = {}
        self._changed: dict[tuple[str, str, str], object] = {}
        """By job, call and variable, the objects and cells that steps have changed."""
        self._before: dict[tuple[str, str, str], tuple[object, object]] = {}

    def raise_faults(self) -> None:
        """Raise NotDeterministic if anything was found since the last call."""
        faults = self._faults
        self._faults = {}
        if faults:
            raise NotDeterministic("\n".join(faults))

    @contextmanager
    def watching(self, name: str) -> Iterator[None]:
        """Note calls for the time or for random numbers within a block."""

        def on_profile_event(frame: FrameType, event: str, called: Any) -> None:
            if (
                event == "c_call"
                and (source := _classify_builtin(called))
                and body_here.get() is not None
            ):
                self._record_unsafe_call(name, frame, *source)
            elif event == "call" and frame.f_code is Run.match.__code__:
                self._check_loops(name, frame)
            elif event == "call" and frame.f_code in _AROUND_STEPS:
                self._check_step(name, frame)

        previous_profiler = sys.getprofile()
        if previous_profiler is None or callable(
            previous_profiler
        ):  # else it is a profiler that cannot be restored
            sys.setprofile(on_profile_event)
        try:
            yield
        finally:
            if previous_profiler is None or callable(previous_profiler):
                sys.setprofile(previous_profiler)

    def _record_unsafe_call(self, name: str, frame: FrameType, source: str, instead: str) -> None:
        """Record a use of the clock or of randomness, unless a library or coord made it."""
        while frame.f_globals.get("__name__") in _WRAPPER_MODULES and frame.f_back is not None:
            frame = frame.f_back
        path = frame.f_code.co_filename
        if not (path.startswith(LIBRARIES) or _is_called_by_coord(frame)):
            line = f"{os.path.basename(path)}:{frame.f_lineno}"
            self._faults[f"{name} uses {source} at {line}; use {instead} or a step"] = None

    def _check_loops(self, name: str, match_frame: FrameType) -> None:
        """Note a call within a loop over a set, which another process iterates in another order."""
        if match_frame.f_locals["call"].kind not in (Kind.STEP, Kind.ENQUEUE):
            return
        caller = calling_frame()
        arguments = match_frame.f_locals["call"].arguments.values()
        may_depend_on_order = any(map(_may_be_shuffled, arguments))
        for node in sources_of_call(caller.f_code, caller.f_lineno) if may_depend_on_order else ():
            if listing := _find_set_to_sequence(node, caller):
                line = line_text(caller.f_code.co_filename, listing.lineno)
                self._faults[f"{name} depends on the order of a set at {line}; use sorted()"] = None
        for frame in callers(caller):
            for loop in loops_around(frame.f_code, frame.f_lineno):
                if isinstance(loop, ast.For) and _has_random_order(loop, frame):
                    line = line_text(frame.f_code.co_filename, loop.lineno)
                    self._faults[f"{name} loops over a set at {line}; use sorted()"] = None

    def _check_step(self, name: str, frame: FrameType) -> None:
        """Note what a step has changed, and a replay whose object lacks that change.

        This is called before and after each step, and compares the state that its function has
        captured. A replay skips the step and creates those objects again, so a changed state with a
        different owner means that the change was lost.
        """
        call = frame.f_locals["call"]
        step = frame.f_locals["step"]
        run = frame.f_locals["self"]._run
        is_after = frame.f_code is not StepCalls.step.__code__
        if call.strict is False or call.kind is not Kind.STEP:
            return
        for label, owner, state in _iter_captured_state(step.function):
            key = (run.link.id, call.name, label)
            if is_after:
                if self._before.pop(key, (owner, state))[1] != state and run.open_calls.count == 1:
                    self._changed[key] = owner
            elif self._changed.get(key, owner) is not owner:
                advice = "which a replay does not repeat; return the changed value instead"
                self._faults[f"in {name}, {call} changes {label}, {advice}"] = None
            # A generator is "called" again whenever it resumes. A replay has other owners.
            elif self._before.get(key, (None,))[0] is not owner:
                self._before[key] = (owner, state)

    def review(self, name: str, run: Run) -> None:
        """Record the bug that suspended a run, and the run's warnings.

        An outage is an ordinary failure, which the kit reports if the test does not look at it.
        """
        if run.outcome.fault and not run.outcome.is_outage:
            self._faults[f"{name} is suspended: {run.outcome.fault}"] = None
        self._faults.update(dict.fromkeys(f"{name}: {warning}" for warning in run.warnings))

    def compare(self, name: str, first: Run, again: Run, results: tuple[Any, Any]) -> None:
        """Note the first difference between a run that has returned and its replay."""
        records = first.journal.records
        (result, replay_result) = results
        missed = [
            call_name
            for call_name, record in records.items()
            if call_name in first.trail.reached and call_name not in again.trail.reached
            if record.status is Status.DONE and record.kind is not Kind.ENDING
        ]
        blocked = again.work.first_blocked
        divergence = again.rule.check(blocked) if blocked else None
        if divergence and divergence.call:
            difference = f"differs, because {divergence.problem}"
        elif again.outcome.fault:
            difference = f"is suspended, because {again.outcome.fault}"
        elif blocked is not None and isinstance(replay_result, BaseException):
            difference = f"calls {blocked}, which it did not before"
        elif isinstance(replay_result, BaseException):
            difference = f"raises {replay_result!r:.200} instead of returning"
        elif missed:
            difference = f"does not call {short_name(missed[0])} at {records[missed[0]].line}"
        elif digest_of(result) != digest_of(replay_result):
            difference = f"returns {replay_result!r:.200} instead of {result!r:.200}"
        else:
            return
        advice = (
            "compute values that can change inside a step, and save all the state that a loop needs"
        )
        self._faults[f"a replay of {name} {difference}: {advice}"] = None


def _iter_captured_state(function: Any) -> Iterator[tuple[str, object, object]]:
    """Yield the object of a method, or the cells of a closure: a name, itself, and its state."""
    if inspect.ismethod(function):
        owner = function.__self__
        path = getattr(sys.modules.get(type(owner).__module__), "__file__", None) or LIBRARIES[0]
        if not path.startswith(LIBRARIES):  # the clients of libraries count their requests
            attributes = vars(owner).values() if hasattr(owner, "__dict__") else ()
            yield "its object", owner, (state_of(owner), [*map(digest_of, attributes)])
    elif inspect.isfunction(function):
        values = closure_of(function)
        names = function.__code__.co_freevars
        for variable, cell in zip(names, function.__closure__ or (), strict=True):
            yield f"`{variable}`", cell, id(values.get(variable))


def _may_be_shuffled(value: object) -> bool:
    """Tell whether an argument may show the order of a set; those of numbers have a stable one."""
    if isinstance(value, list | tuple):
        return any(type(element) not in (int, float) for element in value)
    return type(value) not in (int, float, bool, type(None))


def _find_set_to_sequence(node: ast.AST, frame: FrameType) -> ast.expr | None:
    """Return the part of an expression that visibly puts the items of a set into a sequence."""
    match node:
        case ast.Call(ast.Name("sorted" | "set" | "frozenset" | "len" | "sum" | "min" | "max")):
            return None
        case (
            ast.Call(ast.Name("list" | "tuple") | ast.Attribute(attr="join"), [items])
            | ast.ListComp(generators=[ast.comprehension(iter=items), *_])
            | ast.Starred(items)
        ) if _is_set(items, frame):
            return node
    return next(
        filter(None, (_find_set_to_sequence(child, frame) for child in ast.iter_child_nodes(node))),
        None,
    )


def _is_set(node: ast.expr, frame: FrameType, *, is_operand: bool = False) -> bool:
    """Return whether an expression is visibly a set with an unspecified order."""
    match node:
        case ast.Set() | ast.SetComp() | ast.Call(ast.Name("set" | "frozenset")):
            return True
        case ast.Call(ast.Name("enumerate" | "list" | "tuple"), [inner, *_]):
            return _is_set(inner, frame)
        case ast.BinOp(left):
            return _is_set(left, frame, is_operand=True)
        case ast.Name(name):
            value = ChainMap(frame.f_locals, frame.f_globals).get(name)
            is_sorted = isinstance(value, SortedSet | SortedFrozenSet) and not is_operand
            return isinstance(value, set | frozenset) and not is_sorted
        case _:
            return False


def _has_random_order(loop: ast.For, frame: FrameType) -> bool:
    """Tell whether a loop visibly goes through an ordinary set of anything but numbers or tasks."""
    variables = ChainMap(frame.f_locals, frame.f_globals)
    loop_values = (
        variables.get(node.id) for node in ast.walk(loop.target) if isinstance(node, ast.Name)
    )
    is_stable = all(type(loop_value) in (int, float, FlowTask) for loop_value in loop_values)
    return _is_set(loop.iter, frame) and not is_stable


def _is_called_by_coord(frame: FrameType) -> bool:
    """Tell whether coord runs a codec, or a class's code for a copy that the body never sees."""
    callers = (
        Codecs._encode.__code__,
        Signature.typed.__code__,
        Signature._check_argument.__code__,
    )
    return any(caller.f_code in callers for caller, _ in traceback.walk_stack(frame))


def _classify_builtin(called: Any) -> tuple[str, str] | None:
    """Return the nondeterministic source that a built-in reads and its substitute, or None."""
    owner = getattr(called, "__self__", None)
    if owner is _SHARED_RANDOM or called is os.urandom:
        return _RANDOMNESS
    if called is time.time or called is time.time_ns:
        return _CLOCK
    is_date = isinstance(owner, type) and issubclass(owner, date)
    return _CLOCK if is_date and called.__name__ in ("now", "utcnow", "today") else None
