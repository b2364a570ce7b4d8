"""The keys that are made of a set do not depend on the hash seed of the process."""

from contextvars import Context
from dataclasses import dataclass
from string import ascii_lowercase
from unittest.mock import Mock
from uuid import UUID

import pytest

from coord.workers import App, Kit, Unique
from coord.workers.functions.context import body_here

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


def test_lists_and_dictionaries_keep_their_order():
    plain = deliver.call({"z": ["b", "a"], "n": [8, 1]}).args["to"]
    assert isinstance(plain, dict)
    assert list(plain.items()) == [("z", ["b", "a"]), ("n", [8, 1])]


@pytest.mark.parametrize("items", [[0, 8], [0.0, 8], [UUID(int=0), UUID(int=8)]])
def test_equal_sets_of_numbers_give_equal_keys(items):
    assert list(set(items)) != list(set(reversed(items)))
    first = deliver.call(Audience(set(items))).new_job(0).job
    assert deliver.call(Audience(set(reversed(items)))).new_job(0).job == first


def test_a_durable_function_gets_the_same_keys_and_the_arguments_that_its_journal_has():
    numbers = {8, 1, 20}
    in_body = Context()
    in_body.run(body_here.set, Mock())
    inside = in_body.run(deliver.call, numbers).new_job(0).job
    outside = deliver.call(numbers).new_job(0).job
    assert inside.args["to"] == list(numbers) != outside.args["to"]
    assert (inside.unique, inside.limits) == (outside.unique, outside.limits)


@pytest.mark.parametrize("key", ["args", "{users}, {topic}", lambda users, topic: str(users)])
def test_a_key_that_was_stored_for_an_unsorted_set_still_deduplicates(key):
    shop = App()

    @shop.job(unique=Unique(key=key, policy="keep", window=3600))
    def notify(users: set[int], topic: str): ...

    users = {8, 1, 20}
    assert list(users) != sorted(users)
    with Kit(shop) as kit:
        stored = notify.enqueue(list(users), "sale")  # 0.7.0 made this list from the set
        assert notify.find(users=users, topic="sale").id == stored.id
        kit.run()
        assert notify.enqueue(users, "sale").id == stored.id
        other, same = shop.enqueue_many([notify.call({8, 1}, "sale"), notify.call(users, "sale")])
        assert same.id == stored.id != other.id
        kit.advance(hours=2)
        later = notify.enqueue(users, "sale")
        assert stored.id != later.id == notify.enqueue(sorted(users), "sale").id
