"""The classifier of errors, with Python's own; tests/web/test_library_errors.py has libraries."""

import errno
import shutil
import smtplib
import tarfile

import pytest

from coord.recipes.parts.call_failures import (
    Failure,
    failure_of,
    failure_within,
    status_of,
    statuses_within,
)


class GatewayTimeout(Exception):
    pass


class CarrierDown(ConnectionError):
    pass


def linked(error, *, cause=None, context=None):
    error.__cause__ = cause
    error.__context__ = context
    return error


@pytest.mark.parametrize(
    ("error", "failure"),
    [
        (ConnectionRefusedError(), Failure.NOT_SENT),
        (ConnectionResetError(), Failure.BROKEN),
        (TimeoutError(), Failure.BROKEN),
        (OSError(errno.EHOSTUNREACH, "no route"), Failure.BROKEN),
        (CarrierDown(), Failure.BROKEN),
        (smtplib.SMTPSenderRefused(421, b"later", "ann"), Failure.NOT_SENT),
        (smtplib.SMTPSenderRefused(550, b"never", "ann"), Failure.NONE),
        (OSError(errno.ENOSPC, "full"), Failure.NONE),
        (FileNotFoundError(), Failure.NONE),
        (shutil.ReadError(), Failure.NONE),
        (tarfile.ReadError(), Failure.NONE),
        (GatewayTimeout(), Failure.NONE),
    ],
    ids=repr,
)
def test_the_class_decides_and_not_its_name(error, failure):
    assert failure_of(error) is failure
    wrapper = linked(ValueError(), cause=error)
    assert (failure_of(wrapper), failure_within(wrapper)) == (Failure.NONE, failure)


@pytest.mark.parametrize(
    "error",
    [
        linked(ConnectionRefusedError(), context=TimeoutError()),
        linked(TimeoutError(), context=ConnectionRefusedError()),
        ExceptionGroup("both", [ConnectionRefusedError(), TimeoutError()]),
    ],
)
def test_one_unanswered_request_outweighs_a_refused_one(error):
    assert failure_within(error) is Failure.BROKEN


def test_a_cycle_of_causes_ends():
    error = ValueError()
    error.__cause__ = linked(TimeoutError(), cause=error)
    assert failure_within(error) is Failure.BROKEN


@pytest.mark.parametrize(("value", "status"), [(504, 504), (1, None), ("504", None)])
def test_an_error_of_the_application_can_carry_a_status(value, status):
    error = GatewayTimeout()
    error.status_code = value
    assert status_of(error) == status
    assert statuses_within(linked(ValueError(), cause=error)) == {status} - {None}
