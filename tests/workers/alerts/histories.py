"""Seeded histories of faults, and a model of what a person should hear about them.

The model knows only which faults it has caused, and what has arrived. Its rules:

    prompt     Each new problem is heard within the documented delay, while any copy can deliver.
               So is each new kind of error. Kinds differ by class, not by the rest of their text.
    growth     More failures are heard after a pause. It begins at an hour, at most doubles with
               each message, and never exceeds a day. A repair begins the series again.
    once       Nothing else is heard, except the daily reminder. Each message about growth doubles
               the pause, so the first day has at most four. A problem has one incident.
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
        has_grown: whether it has had failures since it was last heard.
        heard_failures: its failures when it was last heard.
        news_unix_ms: when it was last heard, other than as a reminder.
        pause_ms_min, pause_ms_max: how long after that its growth may, and must, be heard.
    """

    is_open: bool = False
    failures: list = Factory(list)
    is_acknowledged: bool = False
    due_unix_ms: int | None = None
    credit: int = 0
    heard: list = Factory(list)
    has_grown: bool = False
    heard_failures: list = Factory(list)
    news_unix_ms: int = 0
    pause_ms_min: int = HOUR_MS
    pause_ms_max: int = HOUR_MS

    @property
    def has_news(self):
        """Whether it has grown, and no repair has removed all failures that nobody has heard of."""
        return self.has_grown and not set(self.failures) <= set(self.heard_failures)

    def has_kind(self, error):
        """Tell whether a failure has the class of an error. Its first word selects the class."""
        return any(known.split()[0] == error.split()[0] for _, known in self.failures)

    def begin_series(self):
        self.pause_ms_min = self.pause_ms_max = HOUR_MS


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
        """Note a new problem."""
        topic = self.topics[name]
        # A person who has not heard that a problem was over need not hear that it is back.
        is_known = not (topic.is_open or topic.is_acknowledged) and name in self.open_alerts
        if topic.due_unix_ms is None and not is_known:
            topic.due_unix_ms = self.site.now
        topic.is_open = True
        topic.credit += 1

    def end(self, name):
        topic = self.topics[name]
        topic.is_open = topic.has_grown = False
        topic.due_unix_ms = None

    def add_failures(self, name, ids, error):
        topic = self.topics[name]
        if name == "runs" and not topic.is_open:
            topic.credit += 1  # a missed deadline may turn the warning into an error
        if topic.is_acknowledged or not topic.has_kind(error):
            self.begin(name)
        topic.failures += [(each, error) for each in ids]
        topic.has_grown = True
        topic.is_acknowledged = False

    async def check(self, is_unchanged=False):
        for message in await self.site.check(is_unchanged):
            names = [topic_of(item) for item in message.items]
            last_heard = [self.topics[name].heard[-1] for name in names if self.topics[name].heard]
            is_reminder = self.site.now - min(last_heard, default=self.site.now) >= DAY_MS
            if self.site.is_pager:  # its reminders reach nobody, but may bring growth with them
                is_reminder = any(
                    topic.heard and self.site.now - topic.heard[0] >= DAY_MS
                    for topic in self.topics.values()
                )
            for name, item in zip(names, message.items, strict=True):
                self.hear(name, item, is_reminder)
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
        has_paused = self.site.now - topic.news_unix_ms >= topic.pause_ms_min
        may_have_grown = topic.has_grown or name in ("runs", "power")  # these gain effects
        is_growth = item.status == "worse" and may_have_grown and (has_paused or is_reminder)
        is_update = is_growth or (item.status == "reminder" and is_reminder and not topic.has_news)
        self.require(topic.credit or is_effect or is_update, "once", f"nothing is new in {item}")
        if item.status == "new":
            topic.begin_series()
        elif item.status == "worse":
            topic.pause_ms_max = min(2 * topic.pause_ms_max, DAY_MS)
            if not topic.credit:
                topic.pause_ms_min = min(2 * topic.pause_ms_min, DAY_MS)
        if item.status != "reminder":
            topic.news_unix_ms = self.site.now
        if name == "disk" and self.site.disk == "full":
            self.require("no disk space" in item.text, "prompt", f"{item} hides the full disk")
        if not is_update:
            topic.credit = max(0, topic.credit - 1)
        if not (name == "runs" and item.severity == "warning"):
            topic.credit = 0
        topic.due_unix_ms = None
        topic.heard.append(self.site.now)
        topic.has_grown = False
        topic.heard_failures = list(topic.failures)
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
        for name, topic in self.topics.items():
            is_due = topic.has_news and started - topic.news_unix_ms >= topic.pause_ms_max
            self.require(not is_due, "growth", f"nobody has heard that {name} has grown")
        was_just_heard = any(site.now in topic.heard for topic in self.topics.values())
        if failing and was_just_heard and pings < len(site.copies):
            # Growth fell due meanwhile. A copy that failed to send it sees its delivery only now.
            await self.check(is_unchanged=True)
            pings = sum(copy.ping.called for copy in site.copies)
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
        for _ in range(8):
            await self.fail_jobs(function, f"address {next(self.words)} is bad", count)
            await self.check()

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
        if repaired:
            topic.begin_series()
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
        if not self.can_deliver or any(
            topic.due_unix_ms or topic.has_grown for topic in self.topics.values()
        ):
            return
        if self.dice.random() < 0.5:
            await self.site.acknowledge("queue mail")
            for function in FUNCTIONS:
                self.topics[function].is_acknowledged = bool(self.topics[function].failures)
                self.topics[function].begin_series()
        elif (runs := self.topics["runs"]).failures:
            await self.site.acknowledge("pipeline ")
            self.acknowledged_runs += [run for run, _ in runs.failures]
            self.has_acknowledged_runs = True
            runs.failures = []
            runs.is_acknowledged = True
            runs.begin_series()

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

    async def let_time_pass(self, hours=None):
        await self.site.kit.advance(hours=hours or self.dice.choice((1, 5, 25)))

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
