"""What workers tell of the functions they know, and which jobs those can run."""

import pytest

from coord.workers.jobs.fleet.functions import (
    VERSION,
    KnownFunctions,
    Parameters,
    Wanted,
    decode_functions,
    decode_wanted,
    encode_functions,
    wanted_by,
)
from coord.workers.jobs.job import Job

KNOWN = KnownFunctions(functions={"send": Parameters(("to",), ("body",), types="x")})


@pytest.mark.parametrize(
    ("name", "args", "refused", "fault"),
    [
        ("send", ("to",), (), ""),
        ("send", ("body", "to"), ("y",), ""),
        ("send", ("body",), (), "bad arguments: send: missing a required argument: 'to'"),
        ("send", ("to", "cc"), (), "bad arguments: send: got an unexpected argument 'cc'"),
        ("send", ("to",), ("x",), "bad arguments: send: refused before"),
        ("post", (), (), "no job function named 'post'"),
    ],
)
def test_can_run_checks_name_arguments_and_earlier_rejections(
    name: str, args: tuple[str, ...], refused: tuple[str, ...], fault: str
) -> None:
    assert KNOWN.fault(name, args, refused) == fault
    assert KNOWN.can_run(Wanted(name, args, refused)) is not fault


def test_a_function_with_named_extras_takes_any_name() -> None:
    assert not Parameters(("to",), extra=True).fault(("to", "cc"))


def test_the_same_functions_have_the_same_hash_in_any_order() -> None:
    one, two = Parameters(("a",)), Parameters(("b",))
    assert KnownFunctions(functions={"f": one, "g": two}).hash == (
        KnownFunctions(functions={"g": two, "f": one}).hash
    )
    assert KnownFunctions(functions={"f": one}).hash != KnownFunctions(functions={"f": two}).hash


def test_a_record_comes_back_and_one_of_a_later_kind_rules_nothing_out() -> None:
    assert decode_functions(encode_functions(KNOWN)) == KNOWN
    later = decode_functions(b'{"version": %d, "functions": {}, "more": 1}' % (VERSION + 1))
    assert later is not None
    assert not later.fault("anything", ())
    assert decode_functions(b"\xff") is None
    assert decode_wanted(b"[]") is None


def test_jobs_that_want_the_same_are_of_one_kind() -> None:
    kind = wanted_by(Job("f", {"b": 1, "a": 2})).kind
    assert kind == wanted_by(Job("f", {"a": 3, "b": 4}), why="anything").kind
    assert kind != wanted_by(Job("f", {"a": 3})).kind
    assert kind != wanted_by(Job("f", {"a": 3, "b": 4}), refused=("x",)).kind
