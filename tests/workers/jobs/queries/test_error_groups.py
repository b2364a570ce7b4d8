"""Dead and retrying jobs are counted by their kind of error, on every way in and out."""

import hashlib

import pytest

from coord.client import ops
from coord.errors import ErrorCode, Refused, Unavailable
from coord.workers import App, Encryption, Kit, State
from coord.workers.jobs.fields.secret_patterns import HIDDEN, hide_secrets
from coord.workers.jobs.job import Attempt, Backoff, Job
from coord.workers.jobs.lifecycle.error_kinds import kind_of
from coord.workers.jobs.operations import purge
from coord.workers.jobs.queries.error_groups import (
    checked_groups,
    counts_between,
    error_groups,
    jobs_of,
    with_messages,
)

TRACE = 'Traceback (most recent call last):\n  File "a.py", line 3, in f\n    f()\n'


@pytest.mark.parametrize(
    ("cause", "text"),
    [
        (TRACE + "TimeoutError: order 17: within 3.5 s", "TimeoutError: order #: within # s"),
        ("boto3.S3Error: 6f1c2a3e-aaaa-4bbb-cccc-ddddeeeeffff is gone", "boto3.S3Error: # is gone"),
        ("Http404", "Http404"),
        ("ValueError: ann.lee@example.org refused by 10.0.0.7:25", "ValueError: # refused by #:#"),
        ("KeyError: 'größe'", "KeyError: #"),
        ("OSError: [Errno 2] No such file: 'a b/c.png'", "OSError: [Errno 2] No such file: #"),
        (r"E: can't read C:\in\a, /in/b or cat.png", "E: can't read #, # or #"),
        ("E: HTTP Error 402 for https://pay.example/a?b=c", "E: HTTP Error 402 for #"),
        ("E: 503 Server Error: order 503 failed", "E: 503 Server Error: order # failed"),
        ("E: Client error '410 Gone' for url 'http://a/b'", "E: Client error '410 Gone' for url #"),
        ("E: 'ls a' returned non-zero exit status 2.", "E: # returned non-zero exit status 2."),
        ("E: (1213, 'Deadlock found')", "E: (1213, #)"),
        ("NameError: name 'totl' is not defined", "NameError: name 'totl' is not defined"),
        ("", ""),
    ],
)  # fmt: skip
def test_error_grouping_drops_variable_parts_and_keeps_codes(cause, text):
    assert kind_of(Job("f", history=(Attempt(1, cause),))).text == text


@pytest.fixture
def shop():
    app = App()

    @app.job(max_attempts=2, backoff=Backoff(base_ms=60_000, jitter=0))
    def pay(order: int) -> None:
        raise TimeoutError(f"order {order}") if order < 7 else KeyError(order)

    with Kit(app) as kit:
        ids = [pay.enqueue(order).id for order in range(11)]
        kit.run()
        yield app, kit, ids


def read(app, function, *args):
    async def work():
        return await function((await app.store()).job_space, *args)

    return app.wait(work())


def read_messages(app):
    return read(app, with_messages, read(app, error_groups))


def counted(app):
    return {each.text: (each.dead, each.retrying) for each in read(app, error_groups)}


def test_the_error_of_a_single_job_is_shown_whole(shop):
    app, kit, ids = shop
    for each in ids[1:10]:
        app.jobs.cancel(each)
    for dead in (0, 1):
        found = {it.text: it.dead for it in read(app, checked_groups, ["default"])}
        assert found == {"TimeoutError: order 0": dead, "KeyError: 10": dead}
        kit.advance(minutes=2)
    assert "KeyError: #" in counted(app)  # the overview reads no jobs for it


def test_a_group_keeps_its_text_and_has_the_message_of_its_sample(shop):
    app, kit, ids = shop
    app.jobs.wake(ids[0])
    kit.run()  # the group now has dead and retrying jobs
    for group in read_messages(app):
        assert group.message == group.text.replace("#", str(ids.index(group.sample))) != group.text
    assert [group.message for group in read(app, error_groups)] == ["", ""]  # as alerts read them


def test_a_message_needs_permission_to_read_its_job(shop, monkeypatch):
    async def deny(client, keys):
        raise Refused("permission denied", ErrorCode.PERMISSION_DENIED)

    monkeypatch.setattr("coord.workers.jobs.queries.error_groups.read_keys", deny)
    messages = [group.message for group in read_messages(shop[0])]
    assert messages == ["TimeoutError: order #", "KeyError: #"]


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_a_message_has_no_password_and_no_encrypted_text(is_encrypted):
    if is_encrypted:
        pytest.importorskip("cryptography")
    app = App(
        codecs=[Encryption({1: bytes(range(32))}, covers_output=True)] if is_encrypted else []
    )

    @app.job(max_attempts=1)
    def connect(order: int) -> None:
        raise OSError(f"order {order} at db://ann:{'hunter'}{2}@host")

    with Kit(app) as kit:
        for order in (4711, 4712):
            connect.enqueue(order)
        kit.run()
        (group,) = read_messages(app)
    assert "hunter2" not in group.message
    assert ("order 471" in group.message) != is_encrypted


@pytest.mark.parametrize(
    ("template", "secret"),
    [
        ("ValueError: {'password': %s, 'user': 'ann'}", "'a, b'"),
        ("ValueError: {'password': %s}", r"' it\'s \\'"),
        ('OSError: {"API key":%s,"user":"ann"}', '"a b"'),
        (r'OSError: "{\"secret\": %s}" is invalid', r"\"a b\""),
        ("ValueError: {'credentials': %s, 'id': 7}", "{'token': 'a }', 'pin': [1, 2]}"),
        ("InvalidToken: token=%s for ann, passcode = %s", "1234"),
        ("OSError: 'host=db password=%s' failed", "a,b)c&d"),
        ("ValueError: Login(db_pwd=%s, user='ann')", "Secret(b'a b')"),
        ("OSError: Authorization: %s was rejected", "Bearer abc.def=="),
        ("OSError: Cookie: %s was rejected", "theme=dark; session=abc"),
        ("OSError: https://ann:%s@host/?token=%s&page=2", "abc"),
        ("ValueError: tokens=%s", "['abc']"),
        ("ValueError: {'password': %s", "'was trunc"),
    ],
)
def test_a_value_after_a_secret_name_is_hidden(template, secret):
    assert hide_secrets(template.replace("%s", secret)) == template.replace("%s", HIDDEN)


@pytest.mark.parametrize(
    "line",
    [
        "KeyError: 'password'",
        "jwt.InvalidToken: Signature has expired",
        "step upload failed: NoCredentialsError: Unable to locate credentials",
        "ValueError: max_tokens=4096, token=None, {'has_password': False}",
        "OSError: token-service:8080 cannot open /run/secrets: permission denied",
        "AssertionError: token == expected",
    ],
)
def test_a_message_that_only_mentions_a_secret_is_unchanged(line):
    assert hide_secrets(line) == line


def test_a_purge_in_a_full_store_removes_the_errors_of_its_jobs(shop, monkeypatch):
    app, _, ids = shop
    drop_at_once = purge._drop_at_once

    async def without_space_for_records(job_space, chunk, *, is_bare):
        if not is_bare:
            raise Unavailable("the store is full", ErrorCode.NO_SPACE)
        return await drop_at_once(job_space, chunk, is_bare=is_bare)

    monkeypatch.setattr(purge, "_drop_at_once", without_space_for_records)
    assert app.jobs.purge("default", State.LATER) == len(ids)
    assert counted(app) == {}


def test_the_counts_follow_the_jobs(shop):
    app, kit, ids = shop
    assert counted(app) == {"TimeoutError: order #": (0, 7), "KeyError: #": (0, 4)}
    app.jobs.cancel(ids[0])
    app.jobs.wake(ids[1])
    kit.run()
    assert counted(app)["TimeoutError: order #"] == (1, 5)
    kit.advance(minutes=1)
    assert counted(app) == {"TimeoutError: order #": (6, 0), "KeyError: #": (4, 0)}
    group = read(app, error_groups)[0]
    first, last = group.first_unix_ms, group.last_unix_ms
    assert read(app, counts_between, group.id, [first, last, last + 1]) == [1, 5]
    assert read(app, jobs_of, group.id, 10, "", first) == ([ids[1]], "")
    app.jobs.replay(ids[1])
    kit.run()
    assert counted(app)["TimeoutError: order #"] == (5, 1)
    for state in (State.DEAD, State.LATER):
        app.jobs.purge("default", state)
    assert kit.client.get(app.places.errors, prefix=True).count == 0


def test_error_groups_are_repaired_after_changes_by_an_older_version(shop):
    app, kit, _ = shop
    retrying = kit.client.get(app.places.errors, prefix=True).kvs
    kit.advance(minutes=1)
    right = read(app, error_groups)
    for wrong in (
        [ops.delete(app.places.errors, prefix=True)],
        [ops.put(kv.key, kv.value) for kv in retrying],
    ):
        kit.client.txn(success=wrong)
        assert read(app, error_groups) != right
        assert read(app, checked_groups, ["default"]) == right


def test_the_raising_statement_keeps_kinds_apart_but_not_its_folder_or_line():
    moved = TRACE.replace('"a.py", line 3', '"/srv/v2/a.py", line 9')
    first, same, other = (
        kind_of(Job("f", history=(Attempt(1, trace + "KeyError: 1"),)))
        for trace in (TRACE, moved, TRACE.replace("f()", "g()"))
    )
    assert first.origin == "a.py, in f: f()"
    assert first.hash == same.hash != other.hash


def test_error_groups_without_an_origin_are_regrouped(shop):
    app, kit, _ = shop
    kit.advance(minutes=1)
    right, kind = read(app, error_groups), b'["pay","Error: #"]'
    old = app.places.errors_of("default", hashlib.sha256(kind).hexdigest()[:16])
    for kv in kit.client.get(app.places.errors, prefix=True).kvs:
        kit.client.txn(success=[ops.delete(kv.key), ops.put(old + kv.key[len(old) :], kind)])
    assert [each.dead for each in read(app, error_groups)] == [11]
    assert read(app, checked_groups, ["default"]) == right


def test_a_purge_until_a_revision_spares_jobs_that_died_later(shop):
    app, kit, ids = shop
    app.jobs.wake(ids[0])
    kit.run()
    counted = kit.client.get("x").revision
    kit.advance(minutes=1)
    assert app.jobs.purge("default", State.DEAD, until_revision=counted) == 1
    assert app.jobs.counts("default")[State.DEAD] == 10
