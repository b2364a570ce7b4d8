"""The error hierarchy. Each branch says whether the request took effect.

    CoordError
    +-- NotDone            the request had no effect; retrying is safe
    |   +-- Unavailable    no leader, overloaded, out of space, shutting down
    |   +-- Refused        the store rejected it: compacted, lease not found, ...
    +-- MaybeDone          the response was lost; check before you retry
    +-- Misuse             the request is invalid and can never succeed
    +-- ProtocolError      a message is malformed
    +-- Corruption         a file is damaged

Errors that etcd also has use etcd's exact messages, so that people and tools recognise them.
"""

from enum import IntEnum


class ErrorCode(IntEnum):
    """The reason for an error. Codes are stable across versions, but messages are not."""

    # misuse
    EMPTY_KEY = 1
    KEY_TOO_LARGE = 2
    VALUE_TOO_LARGE = 3
    REQUEST_TOO_LARGE = 4
    TOO_MANY_OPS = 5
    DUPLICATE_KEY = 6
    VALUE_PROVIDED = 7
    LEASE_PROVIDED = 8
    INVALID_OPTION = 9
    LEASE_TTL_TOO_LARGE = 10
    MALFORMED = 11
    WRONG_CLUSTER = 12
    WRONG_VERSION = 13
    NOT_SUPPORTED = 14
    # refused by the state of the store
    KEY_NOT_FOUND = 32
    COMPACTED = 33
    FUTURE_REVISION = 34
    LEASE_NOT_FOUND = 35
    LEASE_EXISTS = 36
    TOO_MANY_LEASES = 37
    REPLY_TOO_LARGE = 38
    TOO_MANY_WATCHES = 39
    MEMBER_NOT_FOUND = 40
    MEMBER_EXISTS = 41
    ADDRESS_EXISTS = 42
    LEARNER_NOT_READY = 43
    TOO_MANY_LEARNERS = 44
    QUORUM_AT_RISK = 45
    MEMBER_IS_ALIVE = 46
    MEMBERS_TOO_OLD = 47
    PERMISSION_DENIED = 48
    LOG_IN_NEEDED = 49
    LOG_IN_FAILED = 50
    USER_NOT_FOUND = 51
    USER_EXISTS = 52
    ROLE_NOT_FOUND = 53
    ROLE_EXISTS = 54
    ROOT_NOT_READY = 55
    ROOT_NOT_FOUND = 56
    ROLE_NOT_GRANTED = 57
    PERMISSION_NOT_GRANTED = 58
    LOCK_OUT = 59
    # unavailable
    NO_LEADER = 64
    TOO_MANY_REQUESTS = 65
    NO_SPACE = 66
    STOPPING = 67
    TIMED_OUT = 68
    NOT_LEADER = 69
    BAD_TRANSFEREE = 70
    # unknown outcome
    WRITER_EXPIRED = 96
    LOST_ANSWER = 97


ERROR_TEXT: dict[ErrorCode, str] = {
    ErrorCode.EMPTY_KEY: "key is not provided",
    ErrorCode.KEY_TOO_LARGE: "key is too large",
    ErrorCode.VALUE_TOO_LARGE: "value is too large",
    ErrorCode.REQUEST_TOO_LARGE: "request is too large",
    ErrorCode.TOO_MANY_OPS: "too many operations in txn request",
    ErrorCode.DUPLICATE_KEY: "duplicate key given in txn request",
    ErrorCode.VALUE_PROVIDED: "value is provided",
    ErrorCode.LEASE_PROVIDED: "lease is provided",
    ErrorCode.INVALID_OPTION: "invalid option",
    ErrorCode.LEASE_TTL_TOO_LARGE: "too large lease TTL",
    ErrorCode.MALFORMED: "malformed request",
    ErrorCode.WRONG_CLUSTER: "cluster ID mismatch",
    ErrorCode.WRONG_VERSION: "protocol version not supported",
    ErrorCode.NOT_SUPPORTED: "operation not supported",
    ErrorCode.KEY_NOT_FOUND: "key not found",
    ErrorCode.COMPACTED: "mvcc: required revision has been compacted",
    ErrorCode.FUTURE_REVISION: "mvcc: required revision is a future revision",
    ErrorCode.LEASE_NOT_FOUND: "requested lease not found",
    ErrorCode.LEASE_EXISTS: "lease already exists",
    ErrorCode.TOO_MANY_LEASES: "too many leases",
    ErrorCode.REPLY_TOO_LARGE: "answer is too large; use limit to read one page at a time",
    ErrorCode.TOO_MANY_WATCHES: "too many watches",
    ErrorCode.MEMBER_NOT_FOUND: "member not found",
    ErrorCode.MEMBER_EXISTS: "member ID already exist",
    ErrorCode.ADDRESS_EXISTS: "Peer URLs already exists",
    ErrorCode.LEARNER_NOT_READY: "can only promote a learner member which is in sync with leader",
    ErrorCode.TOO_MANY_LEARNERS: "too many learner members in cluster",
    ErrorCode.QUORUM_AT_RISK: "re-configuration failed due to not enough started members",
    ErrorCode.MEMBER_IS_ALIVE: "the member is alive",
    ErrorCode.MEMBERS_TOO_OLD: "not every member is known to run a version that supports this",
    ErrorCode.PERMISSION_DENIED: "permission denied",
    ErrorCode.LOG_IN_NEEDED: "this cluster requires a login",
    ErrorCode.LOG_IN_FAILED: "authentication failed, invalid user ID or password",
    ErrorCode.USER_NOT_FOUND: "user name not found",
    ErrorCode.USER_EXISTS: "user name already exists",
    ErrorCode.ROLE_NOT_FOUND: "role name not found",
    ErrorCode.ROLE_EXISTS: "role name already exists",
    ErrorCode.ROOT_NOT_READY: "root user does not have root role",
    ErrorCode.ROOT_NOT_FOUND: "root user does not exist",
    ErrorCode.ROLE_NOT_GRANTED: "role is not granted to the user",
    ErrorCode.PERMISSION_NOT_GRANTED: "permission is not granted to the role",
    ErrorCode.LOCK_OUT: "invalid auth management",
    ErrorCode.NO_LEADER: "no leader",
    ErrorCode.TOO_MANY_REQUESTS: "too many requests",
    ErrorCode.NO_SPACE: "mvcc: database space exceeded",
    ErrorCode.STOPPING: "server stopped",
    ErrorCode.TIMED_OUT: "request timed out",
    ErrorCode.NOT_LEADER: "not leader",
    ErrorCode.BAD_TRANSFEREE: "bad leader transferee",
    ErrorCode.WRITER_EXPIRED: "the record of this writer has expired; the write may have happened",
    ErrorCode.LOST_ANSWER: "no answer; the write may have happened",
}


class CoordError(Exception):
    """Base class of coord's errors; `code` is always set if the error came from a server."""

    def __init__(self, message: str = "", code: ErrorCode | None = None) -> None:
        super().__init__(message or (type(self).__doc__ or "").split(".")[0])
        self.code = code


class NotDone(CoordError):
    """The request had no effect; repeating it is safe."""


class Unavailable(NotDone):
    """The cluster cannot serve the request right now. The request had no effect."""


class Refused(NotDone):
    """The store refused the request because of its state, or because of a missing permission."""


class HistoryCompacted(Refused):
    """The history that a watch needs has been compacted."""

    def __init__(self, compact_revision: int) -> None:
        super().__init__(ERROR_TEXT[ErrorCode.COMPACTED], ErrorCode.COMPACTED)
        self.compact_revision = compact_revision
        """The oldest revision a watch can start from."""


class MaybeDone(CoordError):
    """The answer was lost, so the request may have taken effect; check before repeating it."""


class Misuse(CoordError):
    """The request is invalid and can never succeed."""

    def __init__(
        self, message: str = "", code: ErrorCode | None = ErrorCode.INVALID_OPTION
    ) -> None:
        super().__init__(message, code)


class ProtocolError(CoordError):
    """The data is not a valid message of coord's protocol."""


class Corruption(CoordError):
    """A file is damaged."""


def error_from(code: ErrorCode, detail: str = "") -> CoordError:
    """Create the exception for an error code.

    Args:
        code: the error code.
        detail: details, appended to the standard text.

    Returns:
        An instance of the branch the code belongs to, with `code` set.
    """
    text = ERROR_TEXT[code]
    message = f"{text}: {detail}" if detail else text
    if code < ErrorCode.KEY_NOT_FOUND:
        return Misuse(message, code)
    if code < ErrorCode.NO_LEADER:
        return Refused(message, code)
    if code < ErrorCode.WRITER_EXPIRED:
        return Unavailable(message, code)
    return MaybeDone(message, code)
