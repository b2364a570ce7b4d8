"""Logs in on connections to nodes that require it, with SCRAM (coord.auth.scram).

Hashing the password is slow. It is done outside of this module, once per salt, and reused for other
nodes and later connections. After a refusal, the client does not try again until the node sends
another salt, which means that the password was changed, or the client gets another password.
"""

import math

import msgspec

from coord.auth import scram
from coord.auth.scram import ITERATIONS_MIN
from coord.auth.tokens import Token, issue
from coord.client.config.settings import Settings
from coord.client.sans_io.routes import Routes, Wire
from coord.errors import ErrorCode, error_from
from coord.protocol.codec import client_frames
from coord.protocol.frames import Challenge, HelloReply, LoggedIn, LogIn, LogInProof, LogInRefused

_NONCE_BITS = 128
_TOKEN_STEPS = 20  # per time to live

Salt = tuple[bytes, int]
"""The salt and the number of iterations for hashing a password."""


class _Handshake(msgspec.Struct, eq=False):
    """A log-in in progress on one connection."""

    nonce: str
    moved_ms: float
    """When the last message was sent to the node; infinity while the hash is being computed."""
    salt: Salt = (b"", 0)
    auth_message: bytes = b""
    is_proved: bool = False


class Authenticator:
    """All log-ins of one client."""

    def __init__(self, settings: Settings, routes: Routes, wire: Wire) -> None:
        self._settings = settings
        self._credentials = settings.credentials
        self._routes = routes
        self._wire = wire
        self._dialogues: dict[str, _Handshake] = {}
        self._hashes: dict[Salt, bytes | None] = {}  # None: being computed
        self._refused: dict[str, tuple[Salt, LogInRefused]] = {}
        self._impostors: set[str] = set()  # nodes that could not prove their identity
        self.has_begun = False
        """Whether any node has asked this client to log in."""
        self._has_succeeded = False
        self._proven = b""  # the salted password, once a node has accepted it
        self._cluster_time_ms = -1
        self._cluster_time_at_ms = 0.0

    def inherit(self, other: Authenticator) -> None:
        """Reuse the hashes that another client with the same credentials has computed."""
        self._hashes = {salt: salted for salt, salted in other._hashes.copy().items() if salted}

    def token(self, ttl_ms: float, now_ms: float, lease: int = 0) -> Token:
        """Return a token of the user; see `Client.token`."""
        if not self._proven or self._credentials.token:
            detail = "only a client that has logged in with a password can make a token"
            raise error_from(ErrorCode.INVALID_OPTION, detail)
        if self._cluster_time_ms < 0:
            raise error_from(
                ErrorCode.NOT_SUPPORTED, "this member's version is too old for tokens; upgrade it"
            )
        time_ms = self._cluster_time_ms + now_ms - self._cluster_time_at_ms
        step_ms = int(ttl_ms / _TOKEN_STEPS) + 1
        expires_ms = (int(time_ms + ttl_ms) // step_ms + 1) * step_ms
        return issue(self._credentials.user, self._proven, expires_ms, lease, int(time_ms))

    def is_due(self, address: str, frame: HelloReply) -> bool:
        """Whether a node with this greeting requires a log-in before requests."""
        if frame.wants_log_in or address in self._impostors:
            return True
        if not frame.user:
            return self._settings.always_logs_in
        # Already identified by a certificate, but a user with a password takes precedence.
        return not self._credentials.lack and frame.user != self._credentials.user

    def wanted(self, address: str, now_ms: float) -> None:
        """Log in at `address`, unless a log-in is in progress or known to fail."""
        if self._credentials.lack:
            refusal = (ErrorCode.LOG_IN_NEEDED, self._credentials.lack)
            self._routes.on_auth_failure(address, refusal, 0.0, now_ms)
            return
        dialogue = self._dialogues.get(address)
        if dialogue is None or now_ms - dialogue.moved_ms > self._settings.silence_ms:
            self._begin(address, now_ms)

    def _begin(self, address: str, now_ms: float) -> None:
        dialogue = _Handshake(f"{self._settings.draw(0, 2**_NONCE_BITS - 1):032x}", now_ms)
        self._dialogues[address] = dialogue
        self.has_begun = True
        token = self._credentials.token
        head = b"" if token is None else token.head
        self._send(address, LogIn(self._credentials.user, dialogue.nonce, head))

    def _send(self, address: str, frame: LogIn | LogInProof) -> None:
        if not self._wire.send(address, client_frames.encode(frame)):
            del self._dialogues[address]  # the next greeting starts again

    def received(
        self, address: str, frame: Challenge | LoggedIn | LogInRefused, now_ms: float
    ) -> None:
        """Continue a log-in with the node's answer."""
        if isinstance(frame, Challenge):
            self._challenged(address, frame, now_ms)
        elif isinstance(frame, LoggedIn):
            self._logged_in(address, frame, now_ms)
        else:
            self._refuse(address, frame, now_ms)

    def _challenged(self, address: str, frame: Challenge, now_ms: float) -> None:
        dialogue = self._dialogues.get(address)
        if dialogue is None or dialogue.auth_message or not frame.nonce.startswith(dialogue.nonce):
            return  # belongs to an abandoned log-in
        if not ITERATIONS_MIN <= frame.iterations <= scram.ITERATIONS_MAX:
            detail = (
                "the node requested an unsupported number of password hash iterations: "
                f"{frame.iterations}"
            )
            self._give_up(address, LogInRefused(ErrorCode.LOG_IN_FAILED, detail), now_ms)
            return
        salt = dialogue.salt = (frame.salt, frame.iterations)
        before, refusal = self._refused.get(address, (None, None))
        if refusal is not None and salt == before:
            self._give_up(address, refusal, now_ms)
            return
        user = self._credentials.user
        dialogue.auth_message = scram.dialogue(user, dialogue.nonce, frame.nonce, *salt)
        dialogue.moved_ms = math.inf
        if self._hashes.get(salt) is not None:
            self._prove(address, dialogue, now_ms)
            return
        # An earlier refusal was of another hash, and a busy machine takes seconds for this one.
        self._routes.forget_refusal(address)
        if salt not in self._hashes:
            self._hashes[salt] = None
            self._wire.hash_password(*salt)

    def hashed(self, salt: bytes, iterations: int, salted: bytes, now_ms: float) -> None:
        """Store the hash of the password, and continue the log-ins that waited for it."""
        self._hashes[salt, iterations] = salted
        for address, dialogue in list(self._dialogues.items()):
            if dialogue.salt == (salt, iterations) and not dialogue.is_proved:
                self._prove(address, dialogue, now_ms)

    def has_proved(self, salt: bytes, iterations: int) -> bool:
        """Whether the last log-in that succeeded used the hash for this salt."""
        return self._hashes.get((salt, iterations)) == self._proven

    def retry(self, now_ms: float) -> None:
        """Forget the hashes of the previous password, and log in again where that was tried."""
        addresses = sorted({*self._refused, *self._dialogues})
        self._hashes.clear()
        self._refused.clear()
        for address in addresses:
            self._begin(address, now_ms)

    def _prove(self, address: str, dialogue: _Handshake, now_ms: float) -> None:
        salted = self._hashes[dialogue.salt]
        assert salted is not None
        dialogue.is_proved = True
        dialogue.moved_ms = now_ms
        self._send(address, LogInProof(scram.proof(salted, dialogue.auth_message)))

    def _logged_in(self, address: str, frame: LoggedIn, now_ms: float) -> None:
        dialogue = self._dialogues.pop(address, None)
        if dialogue is None or not dialogue.is_proved:
            return
        salted = self._hashes[dialogue.salt]
        assert salted is not None
        if scram.is_signature(salted, dialogue.auth_message, frame.signature):
            self._refused.pop(address, None)
            self._impostors.discard(address)
            self._has_succeeded = True
            self._proven = salted
            self._cluster_time_ms = frame.time_ms
            self._cluster_time_at_ms = now_ms
            self._routes.greet(address, now_ms)  # the answer shows that the node is ready
        else:
            self._impostors.add(address)
            detail = (
                "the node could not prove that it knows this user's password; is it the "
                "right cluster?"
            )
            self._give_up(address, LogInRefused(ErrorCode.LOG_IN_FAILED, detail), now_ms)

    def _refuse(self, address: str, frame: LogInRefused, now_ms: float) -> None:
        dialogue = self._dialogues.get(address)
        if dialogue is None:
            return
        is_wrong = frame.code == ErrorCode.LOG_IN_FAILED
        if is_wrong and not dialogue.is_proved and not self._credentials.token:
            return  # of an abandoned log-in, because only a token is refused before its proof
        del self._dialogues[address]
        if frame.code == ErrorCode.NOT_SUPPORTED:
            self._routes.greet(address, now_ms)  # the users were deleted meanwhile
        elif is_wrong and dialogue.is_proved:
            self._refused[address] = (dialogue.salt, frame)
            self._begin(address, now_ms)
        else:
            self._give_up(address, frame, now_ms)

    def _give_up(self, address: str, frame: LogInRefused, now_ms: float) -> None:
        self._dialogues.pop(address, None)
        user = self._credentials.shown_user
        detail = f"{frame.detail}; user {user}" if frame.detail else f"user {user}"
        # If the log-in worked before, the node has probably just started and does not know the user
        # yet.
        settings = self._settings
        patience_ms = settings.silence_ms if self._has_succeeded else settings.attempt_ms
        self._routes.on_auth_failure(address, (frame.code, detail), patience_ms, now_ms)

    def link_lost(self, address: str) -> None:
        """Discard the log-in of a lost connection."""
        self._dialogues.pop(address, None)
        self._refused.pop(address, None)
        self._impostors.discard(address)
