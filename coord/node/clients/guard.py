"""Log-ins on this node's connections, and permission checks for reads and watches.

Reads and watches are checked here, against the users and roles that this node has applied when it
answers. The leader checks writes when it proposes them (coord.node.clients.write_authorizer).
Without users, nothing is checked.
"""

import sys
from collections.abc import Callable, Collection

import attrs
import msgspec

from coord.auth import scram, tokens
from coord.auth.permission_set import PermissionSet
from coord.auth.places import ROLES, STAMP, USERS, is_system, narrowed, narrowed_op
from coord.auth.policy import ANONYMOUS, Identity, Policy
from coord.auth.records import Verifier
from coord.auth.rules import missing
from coord.errors import ErrorCode
from coord.protocol import limits
from coord.protocol.frames import Challenge, LoggedIn, LogIn, LogInProof, LogInRefused, WatchCreate
from coord.protocol.model import KeyValue
from coord.protocol.requests import ErrorReply, Range, RangeReply, ReadOp, Txn
from coord.store.state_machine import Store
from coord.transport.base import ClientListener

LOGIN_NEEDED_TEXT = "log in with a user and a password; this client may be too old for that"
"""The message for clients that do not know the error code."""

_SESSIONS_MAX = 2 * limits.CLIENTS_MAX  # then the oldest connection must log in again
_FAILURES_MAX = 5  # wrong passwords per connection
_PAGE_KEYS = 10_000
_NONCE_BITS = 128


class _Handshake(msgspec.Struct, frozen=True):
    """A log-in in progress: the user, the signed text, and the data for checking the password."""

    identity: Identity
    auth_message: bytes
    verifier: Verifier


class Guard:
    """The users of the cluster as known to this node, and those logged in here."""

    def __init__(self, clients: ClientListener, draw: Callable[[int, int], int]) -> None:
        """Allow everything until follow() finds users.

        Args:
            clients: knows the certificates of connections.
            draw: a random int between two bounds, inclusive.
        """
        self.policy = Policy()
        self.edition = 0
        """Increases when users or roles change, so that clients must be greeted again."""
        self.failed_log_ins = 0
        self.is_behind: Callable[[], bool] = lambda: False
        """Tells whether entries that are not applied yet may change the users."""
        self._clients = clients
        self._draw = draw
        self._stamped = 0  # the revision of the current users and roles
        self._sessions: dict[bytes, Identity] = {}
        self._dialogues: dict[bytes, _Handshake] = {}
        self._failures: dict[bytes, int] = {}

    def follow(self, store: Store) -> bool:
        """Use the users and roles of a store; return whether they have changed."""
        stamped = store.mod_revision(STAMP)
        if stamped == self._stamped:
            return False
        self._stamped = stamped
        self.policy = Policy(read_auth_keys(store))
        self.edition += 1
        for route, identity in list(self._sessions.items()):
            if not self.policy.knows(identity):
                del self._sessions[route]
        return True

    @property
    def is_in_doubt(self) -> bool:
        """Whether log-ins may be required although this node does not know it yet."""
        return not self.policy.is_on and self.is_behind()

    # --- who --------------------------------------------------------------------------------

    def identity(self, route: bytes) -> Identity:
        """Return the user of a connection, from its log-in or else its certificate."""
        if not self.policy.exists:
            return ANONYMOUS
        identity = self._sessions.get(route)
        if identity is None:
            name = self._clients.identity(route)
            edition = self.policy.edition(name) if name else None
            identity = ANONYMOUS if edition is None else Identity(name, edition)
        return identity

    def audited(self, route: bytes) -> Identity:
        """Return the user of a connection, with its address."""
        return attrs.evolve(self.identity(route), address=self._clients.remote(route))

    def claimed_user(self, route: bytes) -> str:
        """Return the user of a log-in in progress. An unknown name may be a mistyped password."""
        dialogue = self._dialogues.get(route)
        name = dialogue.identity.name if dialogue else ""
        return "(unknown)" if self.policy.edition(name) is None else name

    def wants_log_in(self, route: bytes) -> bool:
        """Whether requests on a connection are refused until it logs in."""
        return self.policy.is_on and self.identity(route) == ANONYMOUS

    def challenge(
        self, route: bytes, frame: LogIn, time_ms: int | None = None, store: Store | None = None
    ) -> Challenge | LogInRefused:
        """Start a log-in; unknown users get the same challenge as others.

        `time_ms` is the cluster time; without it, no temporary token is accepted. Without `store`,
        no token that is bound to a lease is accepted.
        """
        if not self.policy.exists:
            return LogInRefused(ErrorCode.NOT_SUPPORTED, "authentication is not enabled")
        if self._failures.get(route, 0) >= _FAILURES_MAX:
            detail = "too many wrong passwords on this connection"
            return LogInRefused(ErrorCode.TOO_MANY_REQUESTS, detail)
        verifier = self.policy.verifier(frame.user)
        named = None
        if frame.token and (name := tokens.name_of(frame.token)):
            if (named := self.policy.token(frame.user, name)) is None:
                detail = "the token was revoked, or the password was changed"
                return LogInRefused(ErrorCode.LOG_IN_FAILED, detail)
            verifier = named.verifier
        elif frame.token:
            token_verifier = None
            if time_ms is not None:
                token_verifier = tokens.verifier(verifier, frame.user, frame.token, time_ms)
            if token_verifier is None:
                detail = "the token has expired, or the password was changed"
                return LogInRefused(ErrorCode.LOG_IN_FAILED, detail)
            applied_ms = store.time_ms if store is not None else sys.maxsize
            lease = tokens.required_lease(frame.token, applied_ms)
            if lease and (store is None or not store.lease_ttl_ms(lease)):
                return LogInRefused(ErrorCode.LOG_IN_FAILED, "the token's lease has ended")
            verifier = token_verifier
        nonce = f"{frame.nonce}{self._draw(0, 2**_NONCE_BITS - 1):032x}"
        transcript = scram.dialogue(
            frame.user, frame.nonce, nonce, verifier.salt, verifier.iterations
        )
        identity = Identity(frame.user, self.policy.edition(frame.user) or 0, token=named)
        _put_bounded(self._dialogues, route, _Handshake(identity, transcript, verifier))
        return Challenge(nonce, verifier.salt, verifier.iterations)

    def log_in(self, route: bytes, frame: LogInProof, time_ms: int = 0) -> LoggedIn | LogInRefused:
        """Finish a log-in: with the right password, the connection belongs to the user."""
        dialogue = self._dialogues.pop(route, None)
        if dialogue is None:
            return LogInRefused(ErrorCode.LOG_IN_FAILED, "no login is in progress")
        identity = dialogue.identity
        is_known = self.policy.knows(identity)
        if (
            not scram.is_proof(dialogue.verifier, dialogue.auth_message, frame.proof)
            or not is_known
        ):
            self.failed_log_ins += 1
            _put_bounded(self._failures, route, self._failures.get(route, 0) + 1)
            return LogInRefused(ErrorCode.LOG_IN_FAILED)
        self._failures.pop(route, None)
        _put_bounded(self._sessions, route, identity)
        signature = scram.signature(dialogue.verifier, dialogue.auth_message)
        return LoggedIn(identity.name, signature, time_ms)

    # --- what -------------------------------------------------------------------------------

    def authorize_reads(
        self, route: bytes, ops: tuple[ReadOp | ErrorReply, ...], store: Store
    ) -> tuple[ReadOp | ErrorReply, ...] | None:
        """Return the reads with an error in place of each that is not permitted.

        None: the connection is not logged in.
        """
        if not self.policy.exists:
            return ops
        identity = self.identity(route)
        if self.policy.is_on and identity == ANONYMOUS:
            return None
        permissions = self.policy.permissions(identity)
        return tuple(self._authorize_read(identity, permissions, op, store) for op in ops)

    def _authorize_read(
        self, identity: Identity, permissions: PermissionSet, op: ReadOp | ErrorReply, store: Store
    ) -> ReadOp | ErrorReply:
        if isinstance(op, ErrorReply) or self._is_own(identity, op):
            return op
        lacking = missing(permissions, op, store.lease_keys)
        if not lacking and isinstance(op, Range) and op.claimed and not permissions.is_root:
            lacking = _missing_for_claimed(permissions, op, store)
        if lacking:
            return refusal(identity, lacking)
        if isinstance(op, Range):
            return narrowed(op)
        return narrowed_op(op) if isinstance(op, Txn) else op  # type: ignore[return-value]

    def _is_own(self, identity: Identity, op: ReadOp) -> bool:
        """Whether a read is for the stored data of the user itself or of one of its roles."""
        if not isinstance(op, Range) or op.range_end or not is_system(op.key) or not identity.name:
            return False
        if op.key == USERS + identity.name.encode() or op.key == STAMP:
            return True
        name = op.key.removeprefix(ROLES).decode(errors="replace")
        return op.key.startswith(ROLES) and name in self.policy.roles_of(identity.name)

    def authorize_watch(
        self, route: bytes, wish: WatchCreate
    ) -> tuple[WatchCreate, ErrorReply | None]:
        """Return the watch that is permitted, or the reason why it is not."""
        if not self.policy.exists:
            return wish, None
        identity = self.identity(route)
        if self.policy.is_on and identity == ANONYMOUS:
            return wish, ErrorReply(int(ErrorCode.LOG_IN_NEEDED), LOGIN_NEEDED_TEXT)
        permissions = self.policy.permissions(identity)
        lacking = missing(permissions, wish, _no_keys)
        return narrowed(wish), refusal(identity, lacking) if lacking else None


def refusal(identity: Identity, lacking: str) -> ErrorReply:
    """Describe the permission that a user lacks."""
    who = f"{identity.name} needs {lacking}" if identity.name else lacking
    return ErrorReply(int(ErrorCode.PERMISSION_DENIED), who)


def _missing_for_claimed(permissions: PermissionSet, op: Range, store: Store) -> str:
    """Return the missing permission to see a claimed key at its current name."""
    reply = store.read(op)
    for kv in getattr(reply, "kvs", ()):
        if lacking := missing(permissions, Range(kv.key), _no_keys):
            return lacking
    return ""


def _no_keys(_lease: int) -> Collection[bytes]:
    return ()


def read_auth_keys(store: Store) -> list[KeyValue]:
    """Read every key of users, roles and passwords."""
    kvs: list[KeyValue] = []
    low = STAMP
    while True:
        reply = store.read(Range(low, USERS[:-1] + b"0", limit=_PAGE_KEYS))
        assert isinstance(reply, RangeReply), reply
        kvs += reply.kvs
        if not reply.more:
            return kvs
        low = reply.kvs[-1].key + b"\0"


def _put_bounded[V](table: dict[bytes, V], route: bytes, value: V) -> None:
    """Add an item; if there are too many, drop the oldest."""
    table.pop(route, None)
    table[route] = value
    if len(table) > _SESSIONS_MAX:
        del table[next(iter(table))]
