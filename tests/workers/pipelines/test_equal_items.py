"""An item runs again exactly if its arguments have changed."""

import math
import os
import random
import subprocess
import sys
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Annotated, Any, NamedTuple
from zoneinfo import ZoneInfo

import pytest
from pydantic import AfterValidator, BaseModel, Field, RootModel

from coord.workers import App, Encryption, Kit, PipelineBuilder, all_done
from coord.workers.jobs.fields.type_notes import decode_note, encode_note
from coord.workers.jobs.lifecycle.item_records import decode_value, encode_value
from coord.workers.pipelines.items.canonical_form import canonical_form
from coord.workers.values.note_writer import UNKNOWN, NoteWriter
from coord.workers.values.plain import to_plain

NOON = datetime(2031, 5, 4, 12, tzinfo=UTC)
KEYS = {1: bytes(32), 2: bytes(range(32))}


@dataclass(frozen=True)
class Share:
    amount: Any


class Aliased(BaseModel):
    amount: Any = Field(alias="theAmount")


class Root(RootModel[Any]):
    pass


class Pair(NamedTuple):
    amount: Any
    count: int = 1


def stored(value):
    """Return the plain form and the type note that a stage gets for a value."""
    plain = to_plain(value)
    return encode_value(plain), encode_note(NoteWriter().describe(value, UNKNOWN), plain)


def form_of(encoded, note):
    return canonical_form(decode_value(encoded), decode_note(note)[1] if note else None)


def generate(rng, depth, *, is_hashable=False):
    """Return a function that makes values of one type, from few enough that many are equal."""
    if not depth:
        choices = rng.choice([
            [Decimal("10.5"), Decimal("10.50"), Decimal("1.05E+1"), Decimal(7)],
            ["10.5", "10.50"],
            [0.0, -0.0, 1.5],
            [NOON, NOON.astimezone(ZoneInfo("Africa/Accra")), NOON.replace(hour=1)],
        ])  # fmt: skip
        return lambda: rng.choice(choices)
    make = generate(rng, depth - 1, is_hashable=is_hashable)
    make_item = generate(rng, depth - 1, is_hashable=True)
    make_key = generate(rng, 0)
    makers = [
        lambda: Share(make()),
        lambda: Pair(make()),
        lambda: (make(), make()),
        lambda: frozenset(make_item() for _ in range(3)),
        lambda: frozendict({key: make() for key in rng.sample("ab", 2)}),
    ]
    unhashable = [
        lambda: Aliased(theAmount=make()),
        lambda: Root(make()),
        lambda: {make_key(): make()},
        lambda: [make() for _ in range(rng.randrange(2))],
    ]
    return rng.choice(makers if is_hashable else makers + unhashable)


def test_values_have_the_same_form_exactly_if_they_are_equal():
    outcomes = []
    for seed in range(300):
        make = generate(random.Random(seed), depth=seed % 4)
        values = [make() for _ in range(6)]
        forms = [form_of(*stored(value)) for value in values]
        for index in range(1, len(values)):
            outcomes.append(values[0] == values[index])
            assert (forms[0] == forms[index]) == outcomes[-1], (seed, values[0], values[index])
    assert 0.2 < sum(outcomes) / len(outcomes) < 0.8


@pytest.mark.parametrize("make", [lambda: float("nan"), lambda: Decimal("NaN")])
def test_nan_equals_itself(make):
    assert form_of(*stored([make(), {make()}])) == form_of(*stored([make(), {make()}]))
    assert form_of(*stored(make())) != form_of(*stored(math.inf))


def print_stored_set():
    words = ["alpha", "beta", "gamma", "delta", "epsilon", "zeta"]
    value = {frozenset({word, Decimal(index)}) for index, word in enumerate(words)}
    encoded, note = stored(value)
    sys.stdout.write(f"{encoded.hex()} {note}")


@pytest.mark.integration
def test_the_form_does_not_depend_on_the_hash_seed():
    code = f"import runpy; runpy.run_path({__file__!r})['print_stored_set']()"
    first, second = (
        subprocess.check_output(
            [sys.executable, "-c", code], env=os.environ | {"PYTHONHASHSEED": seed}, text=True
        ).split()
        for seed in "12"
    )
    assert first[0] != second[0]
    assert form_of(bytes.fromhex(first[0]), first[1]) == form_of(
        bytes.fromhex(second[0]), second[1]
    )


class Mailing:
    """A schedule that mails each share, and is recomputed when a correction is uploaded."""

    def __init__(self, app):
        self.app = app
        self.shares = {}
        self.sent = []

        @app.job(queue="uploads", partition="{day}", latest_wins=True)
        def upload(day: str) -> None: ...

        @app.job(plain_result=True)
        def shares() -> list[tuple[str, Any]]:
            return list(self.shares.items())

        @app.job
        def mail(share: tuple[str, Any], subject: str) -> None:
            self.sent.append(share[0])

        self._jobs = upload, shares, mail

    def deploy(self, timeout="6h", subject="Statement"):
        _, shares, mail = self._jobs
        night = PipelineBuilder("mailing")
        found = night.stage(shares, gate=all_done("uploads", 1), gate_timeout=timeout)()
        night.stage(mail, item_key="{share[0]}")(found.each(), subject=subject)
        self.app.schedule(
            "mailing", "0 3 * * *", night.build(), covers="previous day", recompute="35d"
        )

    def correct(self, kit, **shares):
        """Return who gets a mail after a correction."""
        self.shares |= shares
        self.sent.clear()
        self._jobs[0].enqueue("2031-03-01")
        kit.advance(hours=4)
        return sorted(self.sent)


def test_only_unequal_items_run_again():
    mailing = Mailing(App())
    with Kit(mailing.app, start="2031-03-02T00:00:00") as kit:
        mailing.deploy()
        first = {"amount": Decimal("10.50"), "nan": math.nan, "text": "1.10"}
        assert mailing.correct(kit, **first) == sorted(first)
        assert mailing.correct(kit, amount=Decimal("10.5"), text="1.1") == ["text"]


def test_a_time_that_is_corrected_to_another_offset_runs_again():
    mailing = Mailing(App())
    in_tokyo = NOON.astimezone(ZoneInfo("Asia/Tokyo"))
    with_offset = datetime.fromisoformat(in_tokyo.isoformat())  # as 0.12.0 has stored it
    with Kit(mailing.app, start="2031-03-02T00:00:00") as kit:
        mailing.deploy()
        assert mailing.correct(kit, moved=NOON, same=with_offset) == ["moved", "same"]
        assert mailing.correct(kit, moved=in_tokyo, same=in_tokyo) == ["moved"]


def test_an_encrypted_constant_changes_only_with_its_value(monkeypatch):
    encryption = Encryption(KEYS, current=1)
    mailing = Mailing(App(codecs=[encryption]))
    with Kit(mailing.app, start="2031-03-02T00:00:00") as kit:
        mailing.deploy()
        assert mailing.correct(kit, ann=1) == ["ann"]
        mailing.deploy("7h")
        assert mailing.correct(kit, bob=1) == ["bob"]
        monkeypatch.setattr(encryption, "name", Encryption(KEYS).name)  # the key is changed
        mailing.deploy("7h")
        mailing.deploy("8h")
        versions = len(mailing.app.schedules.history("mailing"))
        mailing.deploy("8h")
        assert versions == len(mailing.app.schedules.history("mailing")) == 4
        assert mailing.correct(kit, eve=1) == ["eve"]
        mailing.deploy("8h", "Corrected statement")
        assert mailing.correct(kit) == ["ann", "bob", "eve"]


@dataclass
class Payout:
    payee: str
    amount: Decimal


class Terms(BaseModel):
    rate: Decimal
    currency: str = "EUR"


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_equal_decimals_in_constants_change_no_item(is_encrypted):
    app = App(codecs=[Encryption(KEYS)] * is_encrypted)
    ran = []

    @app.job(queue="uploads", partition="{day}", latest_wins=True)
    def upload(day: str) -> None: ...

    @app.job(plain_result=True)
    def payees() -> list[str]:
        return ["ann"]

    @app.job
    def mail(payee: str, terms: Terms) -> None:
        ran.append(f"mail {terms.rate} {sorted(terms.model_fields_set)}")

    @app.job
    def remit(payout: Payout) -> None:
        ran.append(f"remit {payout.amount!r}")

    @app.job
    def label(text: str) -> None:
        ran.append(f"label {text}")

    def run_with(text):
        night = PipelineBuilder("payouts")
        found = night.stage(payees, gate=all_done("uploads", 1))()
        night.stage(mail, item_key="{payee}")(found.each(), Terms(rate=text))
        calls = [remit.call(Payout("ann", Decimal(text)))]
        night.calls("remit", calls, item_key="all", after=found)
        night.stage(label, item_key="all", after=found)(text)
        app.schedule("payouts", "0 3 * * *", night.build(), covers="previous day", recompute="35d")
        ran.clear()
        upload.enqueue("2031-03-01")
        kit.advance(hours=4)
        return sorted(ran)

    with Kit(app, start="2031-03-02T00:00:00") as kit:
        assert run_with("10.50") == ["label 10.50", "mail 10.50 ['rate']", "remit Decimal('10.50')"]
        assert run_with("10.5") == ["label 10.5"]
        assert run_with("10.500") == ["label 10.500"]
        assert run_with("10.60") == ["label 10.60", "mail 10.60 ['rate']", "remit Decimal('10.60')"]


def test_a_constant_that_is_input_is_still_validated_once():
    class Fee(BaseModel):
        cents: Annotated[Decimal, AfterValidator(lambda euros: euros * 100)]

    app = App()
    charged = []

    @app.job
    def charge(fee: Fee) -> None:
        charged.append(fee.cents)

    night = PipelineBuilder("fees")
    night.calls("input", [charge.call({"cents": "2"})], item_key="all")
    night.calls("object", [charge.call(Fee(cents=2))], item_key="all")
    with Kit(app, start="2031-03-02T00:00:00") as kit:
        app.schedule("fees", "0 3 * * *", night.build())
        kit.advance(hours=4)
    assert charged == [200, 200]
