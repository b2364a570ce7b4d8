"""Two people edit copies of one sheet, stop its pushes, and accept the defaults of each preview.

No recipient may get a push twice. A push may fail to reach everybody only if it is skipped, paused
or stopped. A person answers a question of the preview truthfully, and otherwise decides nothing.
"""

import random
from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest
from attrs import evolve, frozen

from coord.workers import App, Context, Kit, Limit, Unique
from coord.workers.schedules.sheets import row_names, row_pairs
from coord.workers.schedules.sheets.overwritten_edits import Importer
from tests.violations import Violation, guaranteed

START = datetime(2031, 3, 3, 23, 55, 30, tzinfo=UTC)  # so that a new time is often a new date
PRODUCTS = (
    "Green tea",
    "Pumpkin soup",
    "Cheesecake",
    "Lemonade",
    "Waffles",
    "Curry",
    "Ice",
    "Figs",
)
PHONES = 3
STEPS = 6


@frozen
class Row:
    """A row of a file. Its product is the true identity, which coord sees only in the message."""

    product: str
    due: datetime
    price: int
    audience: str


class Office:
    """One history."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.has_names = seed % 4 == 0
        self.now = START
        self.received = Counter()
        self.held = set()  # the products that a person has skipped, paused or stopped
        self.products = iter(PRODUCTS)
        self.prices = iter(range(100, 1000))
        self.files = {}
        self.app = App()

        @self.app.job(name="send", limits="provider", unique=Unique(key="{phone}", per_run=True))
        async def send(phone: int, product: str) -> None:
            self.received[product, phone] += 1

        @self.app.job(name="push")
        async def push(ctx: Context, text: str, audience: str) -> None:
            product = text.partition(" for ")[0]
            ctx.spawn(send.call(phone, product) for phone in range(PHONES))

        self.app.declare_limit("provider", Limit(rate=1, period="10s"))

    def play(self):
        with Kit(self.app, start=START) as self.kit:
            self.store = self.kit.schedules
            first = [self.make_row() for _ in range(3)]
            self.files = {"ann": first, "bob": first}
            self.import_file("ann")
            actions = (*[self.edit] * 4, self.hold, self.interrupt)
            for _ in range(STEPS):
                self.rng.choice(actions)(self.rng.choice(("ann", "bob")))
            self.finish()

    def make_row(self):
        audience = self.rng.choice(("all", "all", "members"))
        return Row(next(self.products), self.choose_time(), next(self.prices), audience)

    def choose_time(self):
        """Return one of a few upcoming minutes, so that rows often share or reuse a time."""
        return self.now.replace(second=0) + timedelta(minutes=self.rng.choice((1, 2, 3, 4, 6)))

    def schedules(self):
        listed = (row.schedule for row in self.store.list())
        return [(each.job.args["text"].partition(" for ")[0], each) for each in listed]

    def count_reached(self, product):
        return sum((product, phone) in self.received for phone in range(PHONES))

    def advance(self, until):
        self.kit.advance(seconds=(until - self.now).total_seconds())
        self.now = until

    def edit(self, person):
        """Change some rows of a person's copy, or of the colleague's, and import it."""
        rng = self.rng
        rows = [*self.files[person if rng.random() < 0.8 else rng.choice(("ann", "bob"))]]
        # A new time for a push that has reached everybody asks for a second push.
        unsent = [n for n, row in enumerate(rows) if self.count_reached(row.product) < PHONES]
        for index in rng.sample(unsent, min(len(unsent), rng.choice((1, 1, 2)))):
            row = rows[index]
            changes = rng.choice(["time", "time", "price", "price", "time and price"])
            if "time" in changes:
                row = evolve(row, due=self.choose_time())
            rows[index] = evolve(row, price=next(self.prices)) if "price" in changes else row
        if rng.random() < 0.2 and len(self.store.names()) < len(PRODUCTS) - 1:
            rows.append(self.make_row())
        rng.shuffle(rows)
        self.files[person] = rows
        self.import_file(person)

    def hold(self, person):
        """Skip, pause or resume a push."""
        product, schedule = self.rng.choice(self.schedules())
        if schedule.paused:
            self.store.resume(schedule.name, by=person)
        elif self.store.next(schedule.name, 1):
            self.rng.choice((self.store.skip, self.store.pause))(schedule.name, by=person)
            self.held.add(product)

    def interrupt(self, person):
        """Let the next pushes begin, and stop or pause those that are not through."""
        upcoming = [due for name in self.store.names() for due in self.store.next(name, 1)]
        if not upcoming:
            return
        self.advance(datetime.fromtimestamp(min(upcoming) / 1000, UTC) + timedelta(seconds=5))
        for product, schedule in self.schedules():
            if self.store.runs(schedule.name, 1) and self.count_reached(product) < PHONES:
                if self.rng.random() < 0.5:
                    self.store.pause(schedule.name, stop_runs=True, by=person)
                else:
                    self.store.stop_runs(schedule.name)
                self.held.add(product)

    def import_file(self, person):
        rows = self.files[person]
        lines = [
            f"{row.due:%Y-%m-%d;%H:%M};{row.product} for {row.price};{row.audience};"
            + row.product.replace(" ", "-") * self.has_names
            for row in rows
        ]
        data = "\n".join(["Send date;Send time;Message;Audience;Name", *lines]).encode()
        names = {product: schedule.name for product, schedule in self.schedules()}
        pairs = {}
        while True:
            plan = self.store.plan_import(
                data,
                source="plan",
                job="push",
                name_from=["Send date", "Send time"],
                moves=True,
                pairs=pairs,
                next_period=True,
                by=person,
                _importer=Importer(is_person=True),
            )
            question = next((pair for pair in plan.pairs if pair.name is None), None)
            if question is None:
                break
            answer = pairs[question.row] = names.get(rows[question.row - 2].product, "")
            with guaranteed():
                assert answer in ("", *(push.name for push in question.candidates)), "not offered"
        if plan.bad_rows:
            return  # such as an old copy, whose time for a push has passed
        self.store.apply_plan(plan, by=person)
        for change in plan.changes:
            product = change.text.partition(" for ")[0]
            if change.next_unix_ms and not change.stays_paused:
                self.held.discard(product)
        self.check_planned_once(rows, plan)

    def check_planned_once(self, rows, plan):
        counts = Counter(product for product, _ in self.schedules())
        with guaranteed():
            assert max(counts.values()) == 1, f"planned twice: {counts}"
            for number, row in enumerate(rows, 2):
                is_reported = any(warning.startswith(f"row {number} ") for warning in plan.warnings)
                assert row.product in counts or is_reported, f"{row} was dropped in silence"

    def finish(self):
        self.advance(self.now + timedelta(minutes=11))  # all pushes share one rate limit
        with guaranteed():
            assert max(self.received.values(), default=1) == 1, f"sent twice: {self.received}"
            for product, _ in self.schedules():
                is_through = self.count_reached(product) == PHONES
                assert is_through or product in self.held, f"{product} was dropped in silence"


@pytest.mark.parametrize("seed", range(24))
def test_no_history_sends_a_push_twice_or_drops_it(seed):
    Office(seed).play()


@pytest.mark.campaign
@pytest.mark.parametrize("seed", range(24, 1000))
def test_the_same_holds_in_many_histories(seed):
    Office(seed).play()


@pytest.mark.parametrize(
    ("module", "name", "bug"),
    [
        (row_pairs, "find_similar", lambda _message, _others: []),
        (
            row_names,
            "pair_rows",
            lambda _rows, _pushes, by_key, *_, **__: row_pairs.Pairing(by_key, {}),
        ),
    ],
)
def test_the_model_notices_a_planted_bug(monkeypatch, module, name, bug):
    monkeypatch.setattr(module, name, bug)
    with pytest.raises(Violation):  # noqa: PT012  # the first history that shows it
        for seed in range(24):
            Office(seed).play()
