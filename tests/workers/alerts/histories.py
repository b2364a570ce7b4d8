"""Seeded histories of faults, and a model of what a person should hear about them.

The model knows only which faults it has caused, and what has arrived. Its rules:

    prompt     Each new problem is heard within the documented delay, while any copy can deliver.
    once       Nothing else is heard, except what the manual lists. A problem has one incident.
    cause      An alert's cause is one that really explains it.
    heartbeat  No copy sends heartbeats while a problem cannot be delivered, and all do otherwise.
    resolved   A problem is resolved when it is over, and not before.
"""

import random
from collections import Counter, defaultdict
from itertools import product

from attrs import Factory, define

from simulation.cluster.violation import Violation
from tests.workers.alerts.faulty_site import CHECKS, DAY_MS, HOUR_MS, open_site

ERRORS = ("provider is down", "provider is overloaded", "key is revoked")
FUNCTIONS = ("send", "charge")
STEPS = 12


@define
class Topic:
    """One thing that can be wrong.

    Attributes:
        failures: its dead jobs or failed runs, as pairs of ID and error.
        due_unix_ms: from when a person must hear of it; None if nothing is new.
        credit: how many more times it may be heard.
        heard: when it was heard.
        heard_count, heard_failure_unix_ms: the number of failures then, and the time of the last.
    """

    is_open: bool = False
    failures: list = Factory(list)
    failure_unix_ms: int = 0
    is_repaired: bool = False
    is_acknowledged: bool = False
    due_unix_ms: int | None = None
    credit: int = 0
    heard: list = Factory(list)
    heard_count: int = 0
    heard_failure_unix_ms: int = 0

    def is_new(self, error, count):
        """Tell whether more failures are a new problem."""
        if not self.failures or self.is_repaired or self.is_acknowledged:
            return True
        counts = Counter(known for _, known in self.failures)
        ungrouped = sum(known.startswith("address") and n == 1 for known, n in counts.items())
        return error not in counts and (count > 1 or error in ERRORS or ungrouped < 2)


def topic_of(item):
    if item.about == "queue mail":
        return item.id.rpartition("/")[2]
    if item.about == "backup":
        return f"backup {item.id.split('/')[3][:2]}"
    if item.about.startswith("pipeline "):
        return "runs"
    return {"member n2": "disk", "member c3": "power"}.get(item.about, item.problem or item.about)


class History:
    def __init__(self, site, dice):
        self.site = site
        self.dice = dice
        self.topics = defaultdict(Topic)
        self.unresolved = {}  # the topics of the IDs that a chat has heard
        self.missed_runs = set()  # those that were repaired before anybody had heard of them
        self.acknowledged_runs = []
        self.has_acknowledged_runs = False
        self.words = ("".join(letters) for letters in product("abcdefgh", repeat=3))
        self.log = []

    # --- the rules ---

    def require(self, holds, rule, detail):
        if not holds:
            raise Violation(f"{rule}: {detail}, after {self.log}")

    def begin(self, name):
        """Note a new problem. After three messages in three hours, the next may take an hour."""
        topic = self.topics[name]
        now = self.site.now
        is_limited = topic.is_open and sum(now - at <= 3 * HOUR_MS for at in topic.heard) >= 3
        # A person who has not heard that a problem was over need not hear that it is back.
        is_known = not (topic.is_open or topic.failure_unix_ms) and name in self.open_alerts
        if topic.due_unix_ms is None and not is_known:
            topic.due_unix_ms = now + is_limited * HOUR_MS
        topic.is_open = True
        topic.credit += 1

    def end(self, name):
        self.topics[name].is_open = False
        self.topics[name].due_unix_ms = None

    def add_failures(self, name, ids, error):
        topic = self.topics[name]
        if name == "runs" and not topic.is_open:
            topic.credit += 1  # a missed deadline may turn the warning into an error
        if topic.is_new(error, len(ids)):
            self.begin(name)
        topic.failures += [(each, error) for each in ids]
        topic.failure_unix_ms = self.site.now
        topic.is_repaired = topic.is_acknowledged = False

    async def check(self, is_unchanged=False):
        for message in await self.site.check(is_unchanged):
            names = [topic_of(item) for item in message.items]
            last_heard = [self.topics[name].heard[-1] for name in names if self.topics[name].heard]
            is_reminder = self.site.now - min(last_heard, default=self.site.now) >= DAY_MS
            for name, item in zip(names, message.items, strict=True):
                self.hear(name, item, is_reminder and not self.site.is_pager)
        for alert in self.site.last_check.alerts.values():
            if alert.cause:
                causes = self.find_causes(alert)
                self.require(alert.cause in causes, "cause", f"{alert} instead of {causes}")

    def hear(self, name, item, is_reminder):
        topic = self.topics[name]
        if item.status in ("resolved", "missed"):
            self.require(not topic.is_open, "resolved", f"{name} is not over")
            self.unresolved.pop(item.id, None)
            return
        if (
            item.about in self.missed_runs
        ):  # a pager opens and closes an incident for what it missed
            self.missed_runs.remove(item.about)
            return
        # The effects of acknowledged runs are reported when they grow, or after a day.
        is_effect = name in ("overdue", "failing", "dead") and self.has_acknowledged_runs
        is_tenfold = len(topic.failures) >= 10 * topic.heard_count > 0
        is_next_night = topic.failure_unix_ms - topic.heard_failure_unix_ms >= DAY_MS / 2 - HOUR_MS
        is_update = item.status != "new" and not self.site.is_pager
        is_update &= is_reminder or is_tenfold or (name == "runs" and is_next_night)
        self.require(topic.credit or is_effect or is_update, "once", f"nothing is new in {item}")
        if name == "disk" and self.site.disk == "full":
            self.require("no disk space" in item.text, "prompt", f"{item} hides the full disk")
        if not is_update:
            topic.credit = max(0, topic.credit - 1)
        if not (name == "runs" and item.severity == "warning"):
            topic.credit = 0
        topic.due_unix_ms = None
        topic.heard.append(self.site.now)
        topic.heard_count = len(topic.failures)
        topic.heard_failure_unix_ms = topic.failure_unix_ms
        self.unresolved[item.id] = name

    def find_causes(self, alert):
        site = self.site
        if alert.about == "cluster" or (alert.about == "backup" and " on n3 " in alert.text):
            return ["member c3"] if site.is_powerless else []
        runs = {
            "dead": [run for run, _ in self.topics["runs"].failures],
            "failing": site.streak,
            "overdue": [] if site.is_hanging else site.streak[-1:],
        }
        return [
            f"pipeline {run}" for run in runs.get(alert.problem, ()) if "mail" not in alert.about
        ]

    @property
    def open_alerts(self):
        """The topics that a person believes to be open."""
        if self.site.is_pager:
            return [topic_of(item) for item in self.site.incidents.values()]
        return list(self.unresolved.values())

    @property
    def can_deliver(self):
        site = self.site
        return not site.is_receiver_down and not all(c.receiver.is_broken for c in site.copies)

    async def wait_for_delay(self):
        """Check for the delay, and for two more checks for each copy that may fail."""
        site = self.site
        started = site.now
        failing = sum(site.is_receiver_down or copy.receiver.is_broken for copy in site.copies)
        for number in range(CHECKS + 2 * failing):
            await self.check(is_unchanged=number > 0)
        unheard = [
            name
            for name, topic in self.topics.items()
            if topic.due_unix_ms is not None and topic.due_unix_ms <= started
        ]
        pings = sum(copy.ping.called for copy in site.copies)
        if not self.can_deliver:
            self.require(not (unheard and pings), "heartbeat", f"{unheard} cannot be delivered")
            return
        self.require(not unheard, "prompt", f"nobody has heard of {unheard}")
        self.require(pings == len(site.copies), "heartbeat", "one is missing")
        for name, count in Counter(self.open_alerts).items():
            self.require(count == 1, "once", f"{name} is open {count} times")
            is_effect = name in ("overdue", "failing", "dead") and self.acknowledged_runs
            is_effect = is_effect or (self.has_acknowledged_runs and self.topics["runs"].is_open)
            self.require(self.topics[name].is_open or is_effect, "resolved", f"{name} is over")

    # --- the steps ---

    async def fail_jobs(self, function=None, error=None, count=None):
        function = function or self.dice.choice(FUNCTIONS)
        error = error or self.dice.choice(ERRORS)
        count = count or self.dice.choice((1, 1, 2, 5, 12))
        self.log.append((function, error, count))
        self.add_failures(function, await self.site.fail_jobs(function, error, count), error)

    async def fail_without_grouping(self, count=None):
        """Fail jobs whose errors quote their input, which each occurs once or twice."""
        function = self.dice.choice(FUNCTIONS)
        count = count or self.dice.choice((1, 2))
        known = len(self.site.messages)
        for _ in range(8):
            await self.fail_jobs(function, f"address {next(self.words)} is bad", count)
            await self.check()
        heard = sum(
            topic_of(item) == function
            for message in self.site.messages[known:]
            for item in message.items
        )
        self.require(heard <= 5, "once", f"{heard} messages in eight minutes")

    async def repair_jobs(self, function=None, keep=None):
        function = function or self.dice.choice(FUNCTIONS)
        for job in self.choose_repairs(function, keep):
            await self.site.kit.store.delete(job)

    async def fail_runs(self, error=None, count=None):
        error = error or self.dice.choice(ERRORS)
        for number in range(count or self.dice.choice((1, 1, 3))):
            if number:
                await self.wait_for_delay()
            self.add_failures("runs", [await self.site.fail_run(error)], error)

    async def repair_runs(self, keep=None):
        is_unheard = self.topics["runs"].due_unix_ms is not None
        runs = self.choose_repairs("runs", keep)
        if is_unheard and not self.topics["runs"].failures:
            self.missed_runs.update(f"pipeline {run}" for run in runs)
        if keep == 0:
            runs += self.acknowledged_runs
            self.acknowledged_runs = []
        elif self.acknowledged_runs:
            self.topics["runs"].is_open = True
        for run in runs:
            await self.site.retry_run(run)

    def choose_repairs(self, name, keep):
        topic = self.topics[name]
        keep = self.dice.randrange(len(topic.failures) or 1) if keep is None else keep
        repaired = self.dice.sample(topic.failures, len(topic.failures) - keep)
        topic.failures = [failure for failure in topic.failures if failure not in repaired]
        topic.is_repaired = True
        if not topic.failures:
            self.end(name)
        return [each for each, _ in repaired]

    async def hang_run(self):
        self.site.is_hanging = True
        await self.site.pass_deadline()
        if "overdue" not in self.open_alerts or not self.has_acknowledged_runs:
            self.begin("overdue")
        await self.wait_for_delay()
        self.site.is_hanging = False
        await self.site.kit.advance(minutes=1)
        self.end("overdue")

    async def acknowledge(self):
        """People acknowledge only what they have heard."""
        if not self.can_deliver or any(topic.due_unix_ms for topic in self.topics.values()):
            return
        if self.dice.random() < 0.5:
            await self.site.acknowledge("queue mail")
            for function in FUNCTIONS:
                self.topics[function].is_acknowledged = True
        elif (runs := self.topics["runs"]).failures:
            await self.site.acknowledge("pipeline ")
            self.acknowledged_runs += [run for run, _ in runs.failures]
            self.has_acknowledged_runs = True
            runs.failures = []

    async def change_disk(self, state=None):
        before = self.site.disk
        others = [each for each in ("", "filling", "full") if each != before]
        self.site.disk = state or self.dice.choice(others)
        if not self.site.disk:
            self.end("disk")
        elif before != "full":
            self.begin("disk")

    async def change_power(self):
        site = self.site
        site.is_powerless = not site.is_powerless
        if site.is_powerless:
            site.backups_stopped["n3"] = site.now
            self.begin("power")
        else:
            self.end("power")
            await self.check()  # the backup needs a moment to catch up
            del site.backups_stopped["n3"]

    async def change_backup(self):
        if self.site.backups_stopped.pop("n1", None):
            self.end("backup n1")
        else:
            self.site.backups_stopped["n1"] = self.site.now - HOUR_MS
            self.begin("backup n1")

    async def change_receiver(self):
        self.site.is_receiver_down = not self.site.is_receiver_down

    async def change_sender(self, index=None):
        copies = self.site.copies
        receiver = (self.dice.choice(copies) if index is None else copies[index]).receiver
        receiver.is_broken = not receiver.is_broken

    async def restart_copy(self):
        await self.site.stop_copy(self.dice.choice(self.site.copies))
        self.site.start_copy()

    async def let_time_pass(self):
        await self.site.kit.advance(hours=self.dice.choice((1, 5, 25)))

    async def repair_everything(self):
        site = self.site
        site.is_receiver_down = False
        for copy in site.copies:
            copy.receiver.is_broken = False
        await site.kit.advance(hours=1)
        await self.wait_for_delay()
        for function in FUNCTIONS:
            await self.repair_jobs(function, keep=0)
        await self.repair_runs(keep=0)
        site.disk = ""
        site.is_powerless = False
        site.backups_stopped.clear()
        for name in self.topics:
            self.end(name)

    async def play(self, step, **arguments):
        self.log.append(step)
        await getattr(self, step)(**arguments)
        await self.wait_for_delay()


WEIGHTS = {
    "fail_jobs": 6, "fail_without_grouping": 1, "repair_jobs": 3, "fail_runs": 4, "repair_runs": 2,
    "hang_run": 1, "acknowledge": 2, "change_disk": 2, "change_power": 1, "change_backup": 1,
    "change_receiver": 1, "change_sender": 2, "restart_copy": 1, "let_time_pass": 2,
}  # fmt: skip


async def play_history(seed):
    """Raise `Violation` if the history of a seed breaks a rule."""
    dice = random.Random(seed)
    copies = dice.randint(1, 3)
    async with open_site(copies, dice.random() < 0.5, dice.choice(("", "shop"))) as site:
        history = History(site, dice)
        # Each history has only some kinds of steps, so that they repeat and meet.
        steps = dice.sample(list(WEIGHTS), 7)
        for step in dice.choices(steps, [WEIGHTS[step] for step in steps], k=STEPS):
            await history.play(step)
        await history.play("repair_everything")
