"""A reader who sees a key in the store can find the attribute that names it."""

import inspect
import re

import attrs

from coord.workers.jobs.keys import Places, QueueKeys

STEM_CHARS = 5  # "expiries" names `expired`


def is_named_after(name: str, key: bytes) -> bool:
    last_word = re.findall(r"[a-z]+", key.decode())[-1]
    return last_word[:STEM_CHARS].removesuffix("y") in name


def test_each_key_of_a_queue_has_its_own_name() -> None:
    keys = attrs.asdict(QueueKeys(b""))
    del keys["prefix"]
    assert [name for name, key in keys.items() if not is_named_after(name, key)] == []


def test_each_fixed_key_of_a_space_has_its_own_name_or_says_why_not() -> None:
    properties = inspect.getmembers(Places, lambda member: isinstance(member, property))
    misnamed = [
        name
        for name, member in properties
        if not is_named_after(name, getattr(Places(b""), name))
        and "not named after" not in member.__doc__
    ]
    assert misnamed == []
