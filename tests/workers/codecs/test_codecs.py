"""Codecs change what is stored, and nothing of what jobs and programs see."""

import base64
import os
import time
import tracemalloc
import zlib
from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from coord.errors import Misuse
from coord.workers import (
    App,
    Collect,
    Compression,
    Context,
    DuplicateJob,
    Encryption,
    Failure,
    Flow,
    ForEach,
    JobFailed,
    Kit,
    LargeValues,
    Pipeline,
    Stage,
    State,
    StorageUnavailable,
    Undecodable,
    Unique,
    listed,
    template,
)  # fmt: skip
from coord.workers.codecs.chain import RESULT, Codecs
from coord.workers.codecs.failures import decode_failure
from coord.workers.formatting.job_text import job_lines
from coord.workers.jobs.fields.encoded import encoded_text

ONE, TWO = bytes(range(32)), bytes(range(1, 33))
SECRET = "4111-1111-1111-1111"
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**63), 2**63) | st.floats(allow_nan=False)
    | st.text() | st.binary() | st.sampled_from(["x" * 2000, "@encoded(zlib)AAAA", "@encoded()"]),
    lambda inner: st.lists(inner, max_size=3)
    | st.dictionaries(st.text() | st.integers(0, 9), inner, max_size=3),
    max_leaves=6,
)  # fmt: skip


def stored(kit) -> bytes:
    return b"".join(kv.key + kv.value for kv in kit.client.get("coord/", prefix=True).kvs)


def _on_all_ways(value, codecs):
    app, seen = App(codecs=codecs), []

    @app.job
    def echo(ctx: Context, value: Any, other: str = "", spawns: bool = False) -> Any:
        seen.append(value)
        if spawns:
            ctx.spawn(echo.call(value))
        return value

    with Kit(app) as kit:
        app.schedule("s", timedelta(seconds=1), echo.call(value))
        result = echo.enqueue(value, "y" * 2000, True).result()
        kit.advance(seconds=1)
    return [result, *seen]


@settings(max_examples=15)
@given(VALUES, st.sampled_from([slice(1), slice(1, 2), slice(2)]))
def test_a_value_is_the_same_with_and_without_codecs(value, which):
    plain = _on_all_ways(value, ())
    assert len(plain) == 4
    assert _on_all_ways(value, [Compression(), Encryption({1: ONE})][which]) == plain


def test_nothing_stored_shows_a_secret_and_the_program_reads_it_all():
    app = App(codecs=[Compression(), Encryption({3: ONE}, covers_output=True)])

    @app.job(max_attempts=2, unique=Unique(), limits="tenant.{tenant}", tags="billing")
    def charge(card: str, tenant: int) -> str:
        if tenant:
            raise ValueError(card)
        return card

    @app.job
    def durable(flow: Flow, card: str) -> int:
        return len(charge.enqueue(card, 0).result())

    with Kit(app) as kit:
        assert durable.enqueue(SECRET).result() == len(SECRET)
        failing = charge.enqueue(SECRET, 7)
        with pytest.raises(DuplicateJob):
            charge.enqueue(SECRET, 7)
        revision = app.schedule("s", timedelta(days=9), charge.options(unique=None).call(SECRET, 0))
        assert (
            app.schedule("s", timedelta(days=9), charge.options(unique=None).call(SECRET, 0))
            == revision
        )
        assert (
            app.schedule("s", timedelta(days=9), charge.options(unique=None).call(SECRET, 1))
            > revision
        )
        run = app.pipelines.start(Pipeline("p", (Stage("a", listed(charge.call(SECRET, 0))),)))
        kit.advance(minutes=1)
        assert list(app.pipelines.results(run, "a")) == [SECRET]
        with pytest.raises(JobFailed, match=f"ValueError: {SECRET}"):
            failing.result()
        assert SECRET.encode() not in stored(kit)
        found = failing.status()
    assert (found.job.limits, found.tags) == (("tenant.7",), ("billing",))
    assert 'args      {"card": "encrypted (key 3)", "tenant": "encrypted (key 3)"}' in job_lines(
        found
    )
    assert (
        found.job.unique
        != App()
        .job(name="charge", unique=Unique())(charge.function)
        .call(SECRET, 7)
        .new_job(0)
        .job.unique
    )


def test_a_worker_without_the_key_leaves_the_job_to_one_that_has_it():
    def application(*codecs):
        app = App(codecs=codecs)
        return app, app.job(name="f")(lambda **given: given)

    _, job = application(Encryption({1: ONE, 2: TWO}))
    new = job.call(a=1).new_job(0)
    for codecs in ((), (Encryption({1: ONE}),)):
        app, _ = application(*codecs)
        with Kit(app) as kit:
            job_id = app.jobs.enqueue(new.queue, new.job)
            kit.run()
            found = app.jobs.find(job_id)
            assert (found.state, found.attempt) == (State.PARKED, 0)
            assert b"encrypted (key 2), which this application cannot decode" in stored(kit)
    app, _ = application(Encryption({2: TWO, 3: ONE}))
    with Kit(app):
        assert app.handle(app.jobs.enqueue(new.queue, new.job)).result() == {"a": 1}


def test_a_value_that_was_changed_or_moved_is_refused():
    chain = Codecs([Encryption({1: ONE})])
    value = chain.encode_args("f", {"a": 1})["a"]
    assert isinstance(value, str)
    data = bytearray(base64.b64decode(value.partition(")")[2]))
    data[-1] ^= 1
    assert chain.decode("f", "argument a", value) == 1
    for job, part, text in (
        ("g", "argument a", value), ("f", "argument b", value), ("f", RESULT, value),
        ("f", "argument a", encoded_text(["aes-gcm.1"], bytes(data))),
        ("f", "argument a", encoded_text(["aes-gcm.1"], b"")),
    ):  # fmt: skip
        with pytest.raises(Undecodable, match="changed, copied"):
            chain.decode(job, part, text)
    with pytest.raises(Undecodable, match=r"encrypted \(key 1\)"):
        Codecs([Encryption({2: ONE})]).decode("f", "argument a", value)


def test_encryption_keys_are_accepted_in_base64_or_hex():
    key = bytes([251, 255] * 16)
    texts = (base64.b64encode(key), base64.urlsafe_b64encode(key).rstrip(b"="), key.hex().encode())
    sealed = Encryption({1: key}).encode(b"x", b"")
    for text in texts:
        assert Encryption({1: f" {text.decode()}\r\n"}).decode(sealed, b"") == b"x"
    with pytest.raises(Misuse, match="key 1 must be 32 random bytes") as raised:
        Encryption({1: "hunter2"})
    assert "hunter2" not in str(raised.value)


def test_a_small_value_that_unpacks_to_very_much_is_refused_early():
    packer = zlib.compressobj(9)
    bomb = b"".join(packer.compress(bytes(1 << 20)) for _ in range(64)) + packer.flush()
    tracemalloc.start()
    try:
        with pytest.raises(Undecodable, match="decompresses to more than 1000000 bytes"):
            Compression(bytes_max=1_000_000).decode(bomb, b"")
        assert tracemalloc.get_traced_memory()[1] < 8 << 20
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("is_async", [False, True])
def test_a_job_with_an_external_large_value_survives_a_storage_outage(tmp_path, is_async):
    folder, value = tmp_path / "values", os.urandom(20_000_000 if is_async else 300_000)
    folder.mkdir()
    app, seen = App(codecs=[Encryption({1: ONE}), LargeValues(folder, create=True)]), []

    def take(ctx: Context, data: bytes) -> bytes:
        seen.append(data == value)
        if ctx.attempt == 1:
            raise ValueError
        return data

    async def take_async(ctx: Context, data: bytes) -> bytes:
        return take(ctx, data)

    job: Any = app.job(max_attempts=2)(take_async if is_async else take)
    with Kit(app) as kit:
        handle = job.enqueue(value)
        assert len(handle.status().kv.value) < 1000
        folder.rename(tmp_path / "away")
        folder.mkdir()  # as when it is not mounted
        with pytest.raises(StorageUnavailable):
            job.enqueue(value)
        kit.advance(minutes=1)
        assert (handle.status().state, seen) == (State.LATER, [])
        (tmp_path / "away").replace(folder)
        kit.advance(minutes=1)
        assert handle.result() == value
    assert seen == [True, True]


@pytest.mark.parametrize("is_url", [False, True])
def test_old_values_are_deleted_and_damaged_ones_are_named(tmp_path, is_url):
    codec = LargeValues(f"file://{tmp_path}" if is_url else tmp_path, above_bytes=0, create=True)
    old, new = codec.encode(b"old", b""), codec.encode(b"new", b"")
    assert old
    assert new
    (tmp_path / "notes.txt").touch()
    for name in (old[:32].hex(), "notes.txt", "coord-values"):
        os.utime(tmp_path / name, (0, 0))
    os.utime(tmp_path / new[:32].hex(), (time.time(),) * 2)  # files ignore a shifted clock
    assert (codec.delete_older(days=1), codec.decode(new, b"")) == (1, b"new")
    with pytest.raises(Undecodable, match="has been deleted"):
        codec.decode(old, b"")
    (tmp_path / new[:32].hex()).write_bytes(b"neu")
    with pytest.raises(Undecodable, match="is damaged"):
        codec.decode(new, b"")


@pytest.mark.parametrize("scheme", ["", "file://"])
def test_nothing_is_written_into_a_folder_that_is_not_set_up(tmp_path, scheme):
    codec = LargeValues(f"{scheme}{tmp_path}", above_bytes=0)
    with pytest.raises(StorageUnavailable, match="does not appear to be mounted"):
        codec.encode(b"value", b"")
    assert not list(tmp_path.iterdir())
    LargeValues(tmp_path).set_up()
    assert codec.decode(codec.encode(b"value", b""), b"") == b"value"


@pytest.mark.parametrize(
    ("folder", "given", "mode"), [(0o755, None, 0o600), (0o775, None, 0o640), (0o700, 0o644, 0o644)]
)
def test_only_those_who_may_write_to_the_folder_can_read_its_values(tmp_path, folder, given, mode):
    tmp_path.chmod(folder)
    LargeValues(tmp_path, above_bytes=0, create=True, file_mode=given).encode(b"value", b"")
    assert {each.stat().st_mode & 0o777 for each in tmp_path.iterdir()} == {mode}


@pytest.mark.parametrize("between", [[], [Compression()]])
def test_encryption_after_large_values_is_refused(tmp_path, between):
    App(codecs=[LargeValues(tmp_path), *between])
    with pytest.raises(Misuse, match="stored without Encryption"):
        App(codecs=[LargeValues(tmp_path), *between, Encryption({1: ONE})])


def test_a_pipeline_passes_on_only_results_that_are_declared_plain():
    app = App(codecs=[Encryption({1: ONE})])
    hidden = app.job(name="hidden")(lambda: [1, 2])
    shown = app.job(name="shown", plain_result=True)(lambda: [1, 2])
    add = app.job(name="add")(lambda a, b: a + b)

    def pipeline(first):
        each = ForEach("a", template(add, a=10), "b")
        return Pipeline("p", (Stage("a", listed(first.call())), Stage("b", for_each=each)))

    with Kit(app) as kit:
        with pytest.raises(Misuse, match=r"results of hidden.*plain_result=True"):
            app.pipelines.start(pipeline(hidden))
        collecting = Stage("b", collect=Collect(("a",), template(add, a=[]), "b"))
        with pytest.raises(Misuse, match="plain_result"):
            app.pipelines.start(Pipeline("p", (Stage("a", listed(hidden.call())), collecting)))
        run = app.pipelines.start(pipeline(shown))
        kit.run()
        assert list(app.pipelines.results(run, "b")) == [11, 12]


@pytest.mark.parametrize(
    "codec", [Compression(), Encryption({1: ONE}), Encryption({1: ONE}, covers_output=True)]
)
def test_the_failures_of_a_pipeline_are_decoded(codec):
    app, seen = App(codecs=[codec]), []

    @app.job(max_attempts=1)
    def charge(card: str) -> None:
        raise ValueError("declined")

    @app.job
    def alert(failures: list[Failure]) -> None:
        seen.extend(failures)

    collect = Collect(("charge",), template(alert), failures_arg="failures")
    stages = (
        Stage("charge", listed(charge.call(SECRET * 50))),
        Stage("alert", collect=collect, when="failure"),
    )
    with Kit(app) as kit:
        run = app.pipelines.start(Pipeline("p", stages))
        kit.run()
        assert list(app.pipelines.failures(run, "charge")) == seen
        assert SECRET.encode() not in stored(kit)
    assert [each.args for each in seen] == [{"card": SECRET * 50}]


def test_a_failure_whose_key_is_gone_is_still_reported():
    args = Codecs([Encryption({1: ONE})]).encode_args("charge", {"card": SECRET})
    fields = {"name": "charge", "args": args, "cause": "expired"}
    assert decode_failure(Codecs([Encryption({2: TWO})]), fields) == fields
