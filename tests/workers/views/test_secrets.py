"""Secrets are hidden wherever they stand, and survive an edit of what was shown."""

import pytest

from coord.workers.jobs.bad_arguments import BadArguments
from coord.workers.views.redaction import redacted, restored


@pytest.mark.parametrize(
    "args",
    [
        {"headers": {"X-Api-Key": "s3same", "Cookie": "id=s3same"}},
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
