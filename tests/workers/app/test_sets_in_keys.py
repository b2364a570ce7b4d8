"""The keys that are made of a set do not depend on the hash seed of the process."""

from dataclasses import dataclass
from string import ascii_lowercase

import pytest

from coord.workers import App, Unique

app = App()


@dataclass
class Audience:
    hosts: object


@app.job(unique=Unique(key="args"), order="to.{to}")
def deliver(to: object): ...


@pytest.mark.parametrize("kind", [set, frozenset])
@pytest.mark.parametrize("within", [lambda it: it, lambda it: [1, {"cc": (it,)}], Audience])
def test_a_set_of_texts_gives_the_keys_of_its_sorted_items(kind, within):
    of_set, of_list = (deliver.call(within(it(ascii_lowercase))) for it in (kind, sorted))
    assert of_set.new_job(0) == of_list.new_job(0)


def test_other_arguments_keep_the_order_that_stored_keys_were_made_of():
    numbers = {8, 1, 20}
    plain = deliver.call({"z": ["b", "a"], "n": numbers}).args["to"]
    assert isinstance(plain, dict)
    assert list(plain.items()) == [("z", ["b", "a"]), ("n", list(numbers))]


@pytest.mark.parametrize(
    ("options", "warnings"),
    [
        ({"unique": Unique()}, 1),
        ({"order": "to.{to}"}, 1),
        ({"unique": Unique(key="x")}, 0),
        ({}, 0),
    ],
)
def test_a_set_of_numbers_in_a_key_warns_once(options, warnings, caplog):
    @App().job(**options)
    def notify(to: object): ...

    for _ in range(2):
        notify.call(Audience({0, 8}))
    assert caplog.text.count("pass a sorted list") == warnings
