"""Secrets are hidden wherever they stand, and survive an edit of what was shown."""

import pytest

from coord.workers.formatting.redaction import redacted, restored
from coord.workers.jobs.fields.bad_arguments import BadArguments
from coord.workers.jobs.fields.tracebacks import short_headline


@pytest.mark.parametrize(
    "args",
    [
        {"headers": {"X-Api-Key": "s3same", "Cookie": "id=s3same"}},
        {"hook": "https://a.example/x?page=2&api_key=s3same", "to": "smtp://a@b.org:s3same@mail"},
        {"tokens": ["s3same", "s3same2"]},
        {"url": "postgres://ann:p@s3same@db/shop", "cache": "redis://:s3same@cache"},
    ],
)
def test_a_secret_is_hidden_and_restored(args):
    assert "s3same" not in str(redacted(args))
    assert restored(redacted(args) | {"n": 1}, args) == args | {"n": 1}


def test_a_changed_url_needs_its_password_again():
    with pytest.raises(BadArguments, match="enter it again"):
        restored({"url": "ftp://ann:(hidden)@other"}, {"url": "ftp://ann:s3same@host"})


@pytest.mark.parametrize("args", [{"credentials": {"aws": ["s3same"]}}, {"DB_PASS": "s3same"}])
def test_all_texts_below_a_secret_name_are_hidden(args):
    assert "s3same" not in str(redacted(args))
    assert restored(redacted(args), args) == args


def test_reordered_secrets_stay_with_their_objects():
    old = [{"id": 1, "value": "a"}, {"id": 2, "value": "b"}]
    shown = redacted({"tokens": old})["tokens"]
    assert restored({"tokens": shown[::-1]}, {"tokens": old}) == {"tokens": old[::-1]}


def test_the_placeholder_does_not_become_part_of_a_secret():
    with pytest.raises(BadArguments, match="enter all of it again"):
        restored({"api_key": "(hidden)new"}, {"api_key": "old"})
    assert restored({"title": "a (hidden) gem"}, {"title": "a"}) == {"title": "a (hidden) gem"}


def test_numbers_are_hidden_unless_they_measure_something():
    secret = {"password": 12345678, "account_token": 1.5, "credentials": {"pin": [1234]}}
    assert not any(map(str.isdigit, str(redacted(secret))))
    assert restored(redacted(secret) | {"password": 7}, secret) == secret | {"password": 7}
    plain = {"max_tokens": 500, "token_usage": {"input": 3}, "has_password": True, "token": None}
    assert redacted(plain) == plain


def test_a_port_before_an_address_is_no_password():
    line = '{"url":"http://shop:8080","to":"ann@example.org"}'
    assert redacted(line) == line


def test_a_cut_leaves_no_part_of_a_password():
    assert short_headline("OSError: ftp://ann:s3same@host", 22) == "OSError: ftp://ann:(hi"
