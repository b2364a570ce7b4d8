"""An `except` clause counts by the classes that it refers to, however they are spelt."""

import pytest

from coord.workers import State
from tests.workers.flows.releases import Releases

DEFINITIONS = """
import collections, contextlib, dataclasses, types
class Declined(Exception): pass
class Stolen(Declined): pass
class Other(Exception): pass
def charge(): raise Stolen("no")
async def charge_async(): raise Stolen("no")
def buggy(): return {}["key"]
def unplugged(): raise OSError("no")
Alias, ERRORS, OTHERS, LISTED, BUGS = Declined, (Other, Declined), (Other,), [Declined], (KeyError,)
BY_NAME = {"card": ERRORS, "other": OTHERS}
BROAD = (Other, Exception)
errors = types.SimpleNamespace(card=types.SimpleNamespace(ALL=ERRORS))
policy = collections.namedtuple("Policy", "caught")(ERRORS)
def computed(): return ERRORS
def attempt(flow, caught):
    try: flow.step(charge)
    except caught: flow.step(did, "handled")
@dataclasses.dataclass(slots=True)
class Guard:
    caught: tuple
    async def attempt(self, flow):
        try: await flow.step(charge)
        except self.caught: await flow.step(did, "handled")
@contextlib.contextmanager
def ignoring():
    try: yield
    except ERRORS: pass
@contextlib.contextmanager
def or_else(flow, caught=ERRORS):
    try: yield
    except caught: flow.step(did, "handled")
@contextlib.contextmanager
def nested():
    with contextlib.nullcontext(), ignoring(): yield
@contextlib.asynccontextmanager
async def or_else_async(flow):
    await asyncio.sleep(0)
    try: yield
    except ERRORS: await flow.step(did, "handled")
@contextlib.contextmanager
def unlocking(flow):
    try: yield
    finally: flow.step(did, "handled")
@dataclasses.dataclass
class Fallback:
    flow: object
    known = ERRORS
    def __enter__(self): pass
    def __exit__(self, kind, error, trace):
        if isinstance(error, self.known):
            self.flow.step(did, "handled")
            return True
    @contextlib.contextmanager
    def quietly(self):
        try: yield
        except self.known: pass
class Unlocking(Fallback):
    def __exit__(self, kind, error, trace): self.flow.step(did, "handled")
class Swallowing(Fallback):
    def __exit__(self, kind, error, trace): return True
def make_manager(): return ignoring()
async def with_cleanup(flow):
    try: await flow.step(charge)
    finally: await flow.step(did, "handled")
async def refusing(): raise Stolen("no")
def round_(flow, state): flow.step(charge)
"""
CLAUSES = [
    "Declined", "(Other, Declined)", "StepFailed", "Alias", "ERRORS", "ERRORS as error",
    "(*OTHERS, *ERRORS)", "OTHERS + ERRORS", "tuple(LISTED)", "errors.card.ALL", "policy.caught",
    "BY_NAME['card']", "ERRORS[1]", "ERRORS if effects is not None else OTHERS",
    "OTHERS: pass\nexcept ERRORS", "*Declined", "*ERRORS", "*OTHERS: pass\nexcept *Alias",
]  # fmt: skip
HANDLE = "flow.step(did, 'handled')"
CAUGHT = {
    "local variable": f"caught = ERRORS\ntry: flow.step(charge)\nexcept caught: {HANDLE}",
    "alias of a built-in": f"try: flow.step(unplugged)\nexcept IOError: {HANDLE}",
    "argument of a helper": "attempt(flow, ERRORS)",
    "attribute of self": "await Guard(ERRORS).attempt(flow)",
    "bug": f"try: flow.step(buggy)\nexcept BUGS: {HANDLE}",
    "error of the body": f"try: charge()\nexcept ERRORS: {HANDLE}",
    "outer try": f"try:\n try: flow.step(charge)\n except OTHERS: pass\nexcept ERRORS: {HANDLE}",
    "finally within": f"try:\n try: flow.step(charge)\n finally: {HANDLE}\nexcept ERRORS: pass",
    "around a loop": f"try: flow.repeat(round_, 0)\nexcept ERRORS: {HANDLE}",
    "suppress": f"with contextlib.suppress(Declined): flow.step(charge)\n{HANDLE}",
    "suppress of a tuple": f"with contextlib.suppress(*ERRORS): flow.step(charge)\n{HANDLE}",
    "suppress of an alias": f"with contextlib.suppress(Alias): flow.step(charge)\n{HANDLE}",
    "suppress of Exception": f"with contextlib.suppress(Exception): flow.step(charge)\n{HANDLE}",
    "finally in suppress": (
        f"with contextlib.suppress(Alias):\n try: flow.step(charge)\n finally: {HANDLE}"
    ),
    "stored suppress": f"it = contextlib.suppress(Alias)\nwith it: flow.step(charge)\n{HANDLE}",
    "generator": f"with ignoring(): flow.step(charge)\n{HANDLE}",
    "generator with a step": "with or_else(flow): flow.step(charge)",
    "generator with a class": "with or_else(flow, BUGS): flow.step(buggy)",
    "generator method": f"it = Fallback(flow)\nwith it.quietly(): flow.step(charge)\n{HANDLE}",
    "stored generator": "guard = or_else(flow)\nwith guard: flow.step(charge)",
    "nested generator": f"with nested(): flow.step(charge)\n{HANDLE}",
    "async generator": "async with or_else_async(flow): await flow.step(charge)",
    "error of the body in a generator": "with or_else(flow): charge()",
    "__exit__": "with Fallback(flow): flow.step(charge)",
    "broad __exit__": f"with Swallowing(flow): flow.step(charge)\n{HANDLE}",
    "isinstance or raise": (
        "try: flow.step(charge)\nexcept Exception as error:\n"
        f" if not isinstance(error, Declined): raise\n {HANDLE}"
    ),
    "Exception": f"try: flow.step(charge)\nexcept Exception: {HANDLE}",
    "Exception in a constant": f"try: flow.step(charge)\nexcept BROAD: {HANDLE}",
    "bare": f"try: flow.step(charge)\nexcept: {HANDLE}",
    "isinstance": (
        "try: flow.step(charge)\n"
        f"except Exception as error: isinstance(error, Declined) and {HANDLE}"
    ),
    "async step": f"try: await flow.step(charge_async)\nexcept ERRORS: await {HANDLE}",
    "gather": f"try: await asyncio.gather(flow.step(charge))\nexcept ERRORS: await {HANDLE}",
    "task group": (
        "try:\n async with asyncio.TaskGroup() as group: group.create_task(flow.step(charge))\n"
        f"except* ERRORS: await {HANDLE}"
    ),
    "task awaited later": (
        "task = asyncio.create_task(flow.step(charge))\nawait asyncio.wait([task])\n"
        f"try: await task\nexcept ERRORS: await {HANDLE}"
    ),
    "finally in a task": "try: await asyncio.create_task(with_cleanup(flow))\nexcept ERRORS: pass",
    "gathered step": (
        f"await asyncio.gather(flow.step(charge), return_exceptions=True)\nawait {HANDLE}"
    ),
    "gathered task": f"await asyncio.gather(refusing(), return_exceptions=True)\nawait {HANDLE}",
    "gathered finally": "await asyncio.gather(with_cleanup(flow), return_exceptions=True)",
}
for clause in CLAUSES:
    CAUGHT[clause] = f"try: flow.step(charge)\nexcept {clause}: {HANDLE}"
    CAUGHT[f"async {clause}"] = f"try: await flow.step(charge)\nexcept {clause}: await {HANDLE}"

UNCAUGHT = {
    "no handler": "flow.step(charge)",
    "other classes": f"try: flow.step(charge)\nexcept OTHERS: {HANDLE}",
    "another entry": f"try: flow.step(charge)\nexcept BY_NAME['other']: {HANDLE}",
    "finally": f"try: flow.step(charge)\nfinally: {HANDLE}",
    "clause elsewhere": (
        f"try: flow.now()\nexcept ERRORS: pass\ntry: flow.step(charge)\nfinally: {HANDLE}"
    ),
    "named clause elsewhere": (
        f"try: flow.now()\nexcept Declined: pass\ntry: flow.step(charge)\nfinally: {HANDLE}"
    ),
    "suppress elsewhere": (
        f"with contextlib.suppress(Declined): flow.now()\ntry: flow.step(charge)\nfinally: {HANDLE}"
    ),
    "suppress elsewhere, for the body": (
        f"try: charge()\nfinally: {HANDLE}\nwith contextlib.suppress(Declined): flow.now()"
    ),
    "classes used otherwise": f"try: flow.step(charge)\nfinally: ERRORS and {HANDLE}",
    "clause within finally": f"try: charge()\nfinally:\n try: {HANDLE}\n except ERRORS: pass",
}
MAYBE_CAUGHT = {
    "Exception with raise": f"try: flow.step(charge)\nexcept Exception: {HANDLE}; raise",
    "Exception for a bug": f"try: flow.step(buggy)\nexcept Exception: {HANDLE}",
    "Exception in the body": f"try: charge()\nexcept Exception: {HANDLE}",
    "except* Exception": f"try: charge()\nexcept* Exception: {HANDLE}",
    "bare with raise": f"try: flow.step(charge)\nexcept: {HANDLE}; raise",
    "computed": f"try: flow.step(charge)\nexcept computed(): {HANDLE}",
    "computed manager": f"with make_manager(): flow.step(charge)\n{HANDLE}",
    "generator of other classes": "with or_else(flow, OTHERS): flow.step(charge)",
    "generator that cleans up": "with unlocking(flow): flow.step(charge)",
    "__exit__ that cleans up": "with Unlocking(flow): flow.step(charge)",
    "suppress of Exception for a bug": (
        f"with contextlib.suppress(Exception): flow.step(buggy)\n{HANDLE}"
    ),
    "wait": f"await asyncio.wait([asyncio.create_task(flow.step(charge))])\nawait {HANDLE}",
    "gathered bug": (
        f"await asyncio.gather(flow.step(buggy), return_exceptions=True)\nawait {HANDLE}"
    ),
}


def run(releases: Releases, body: str, attempts: int = 2) -> None:
    releases.deploy(body, DEFINITIONS, undo_for=[], max_attempts=attempts)
    releases.kit.advance(seconds=5)


@pytest.mark.parametrize("name", CAUGHT)
def test_a_caught_error_reaches_its_handler(releases: Releases, name: str) -> None:
    run(releases, CAUGHT[name])
    assert (releases.state, releases.effects) == (State.DONE, ["handled"])


@pytest.mark.parametrize("name", UNCAUGHT)
def test_an_uncaught_error_suspends_before_any_cleanup(releases: Releases, name: str) -> None:
    run(releases, UNCAUGHT[name])
    assert releases.suspension.startswith("Stolen at ")
    assert "`except" not in releases.suspension
    assert releases.effects == []


@pytest.mark.parametrize("name", MAYBE_CAUGHT)
def test_a_handler_that_does_not_count_is_explained(releases: Releases, name: str) -> None:
    run(releases, MAYBE_CAUGHT[name])
    kind = "KeyError" if "bug" in name else "Stolen"
    assert f"No `except` clause names {kind}" in releases.suspension
    assert f"write `except {kind}:`" in releases.suspension
    assert releases.effects == []


def test_the_question_about_a_single_attempt_explains_the_handler_too(releases: Releases) -> None:
    run(releases, CAUGHT["Exception"], attempts=1)
    assert "again`. No `except` clause names Stolen" in releases.suspension


def test_a_suppress_before_a_task_lets_no_cleanup_run(releases: Releases) -> None:
    before = "with contextlib.suppress(Declined): flow.now()"
    run(
        releases, f"{before}\ntry: await asyncio.gather(flow.step(charge))\nfinally: await {HANDLE}"
    )
    assert releases.suspension.startswith("Stolen at ")
    assert releases.effects == []


def test_a_suspended_job_continues_once_its_error_is_caught(releases: Releases) -> None:
    run(releases, MAYBE_CAUGHT["Exception with raise"])
    run(releases, CAUGHT["ERRORS"])
    assert (releases.state, releases.effects) == (State.DONE, ["handled"])
