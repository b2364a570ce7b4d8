"""The situations of the model. A cell names a kind, a hook and a fault; a seed draws the rest."""

import random

from attrs import frozen

KINDS = {
    "plain": "one slot, and functions that need a child each",
    "siblings": "the same with three slots",
    "batch": "one slot, and the failing function takes batches",
    "async": "ten slots in the shared child",
    "busy-async": "the same, with one job that runs throughout",
    "mixed": "three slots and children on demand, because the other function is async",
}
HOOKS = {
    "none": "no hook",
    "model": "loads a model for twelve seconds",
    "database": "connects, and raises what psycopg raises in an outage",
    "lock": "connects in the same way, and then takes a lock",
    "licence": "fails with an unknown error while another child lives",
    "gpu": "takes the device of its process_index()",
    "scratch": "creates a folder that the jobs need, and deletes it in its cleanup",
    "lazy-lock": "no hook, but the failing function opens a file that only one process can have",
}
FAULTS = {
    "bad-job": "one job always fails",
    "flaky": "every fifth attempt fails at random",
    "outage": "the database is down for a while",
    "expired": "the function fails in all children that were started before",
    "restart": "an outage, after which the older children have dead connections",
    "poison": "an outage that breaks each child in which the function runs meanwhile",
    "release+bad-job": "for a while, no new child can import the application",
    "release+expired": "the same, while the old children are broken",
}
JOB_GAPS_S = {"lone": None, "quiet": 120.0, "busy": 25.0}

HOOKS_OF_KINDS = {
    "plain": HOOKS,
    "siblings": ("none", "model", "database", "gpu"),
    "batch": ("none", "model"),
    "async": ("none", "model", "lock", "scratch"),
    "busy-async": ("none", "lock", "licence", "lazy-lock"),
    "mixed": ("none", "model", "database", "gpu"),
}
CELLS = [(kind, hook, fault) for kind in KINDS for hook in HOOKS_OF_KINDS[kind] for fault in FAULTS]
NEW_CODE = "new-code"
"""A fault of mixed applications: children that start after it lack the function `work`."""
CELLS += [("mixed", hook, NEW_CODE) for hook in HOOKS_OF_KINDS["mixed"]]


@frozen
class Scenario:
    """One run. `lasts_s` is the length of the outage or of the broken release.

    `attempts` is None for the default retries.
    """

    kind: str
    hook: str
    fault: str
    seed: int
    load: str
    attempts: int | None
    has_rate: bool
    workers: int
    lasts_s: int

    @classmethod
    def draw(cls, kind, hook, fault, seed):
        choose = random.Random(f"{kind} {hook} {fault} {seed}").choice
        return cls(
            kind,
            hook,
            fault,
            seed,
            load=choose(list(JOB_GAPS_S)),
            attempts=choose([1, 3, None, None, None, None]),
            has_rate=choose([False, True]),
            workers=choose([1, 1, 1, 2]),
            lasts_s=choose([25, 400, 3600]),
        )

    @property
    def name(self):
        return f"{self.kind} {self.hook} {self.fault} {self.seed}"

    @property
    def is_async(self):
        return "async" in self.kind

    @property
    def slots(self):
        return 10 if self.is_async else 3 if self.kind in ("siblings", "mixed") else 1

    @property
    def locations(self):
        """Where each function runs."""
        location = "loop" if self.is_async else "child"
        return {"work": location, "other": "loop" if self.kind == "mixed" else location}

    @property
    def places(self):
        """The most children that a worker may have."""
        return 1 if self.is_async else self.slots + (self.kind == "mixed")

    @property
    def has_bad_job(self):
        return "bad-job" in self.fault
