"""Hashes a client's password without blocking its event loop, and follows the password's file."""

import asyncio
import contextlib
from collections.abc import Callable

from coord.auth import scram
from coord.client.concurrency.greenlets import compute_aside
from coord.client.concurrency.loop_caller import LoopCaller
from coord.client.config.credentials import Credentials
from coord.client.driver_parts.binding import Binding

_POLL_S = 0.25


class PasswordHasher:
    """Computes the hashes for a client's logins.

    Invariants: all callbacks run on the client's event loop. At most one poll is pending.
    """

    def __init__(
        self,
        binding: Binding,
        *,
        on_hashed: Callable[[bytes, int, bytes], None],
        needs_login: Callable[[bytes, int], bool],
        on_new_password: Callable[[], None],
    ) -> None:
        """Create a hasher.

        Args:
            binding: the client's event loop.
            on_hashed: receives the salt, the number of iterations and the hash.
            needs_login: returns whether a login with this salt and number has yet to succeed.
            on_new_password: is called if the password's file changes before that.
        """
        self._binding = binding
        self._on_hashed = on_hashed
        self._needs_login = needs_login
        self._on_new_password = on_new_password
        self._caller: LoopCaller | None = None
        self._poll: asyncio.TimerHandle | None = None

    def start_hashing(self, credentials: Credentials, salt: bytes, iterations: int) -> None:
        """Compute the hash on another thread, because it takes about 0.2 s."""
        loop = self._binding.loop
        if token := credentials.token:
            loop.call_soon(self._on_hashed, salt, iterations, token.secret)
            return
        if self._caller is None:
            self._caller = LoopCaller(loop)
        caller = self._caller

        def compute() -> None:
            salted = scram.salted(credentials.password, salt, iterations)
            with contextlib.suppress(RuntimeError):  # the loop was closed, but not the client
                caller.call_soon(self._on_hashed, salt, iterations, salted)
                if credentials.password_file:
                    caller.call_soon(self._follow_file, credentials, salt, iterations)

        compute_aside(compute)

    def close(self) -> None:
        """Discard the hashes that are still being computed."""
        if self._caller is not None:
            self._caller.close()

    def _follow_file(self, tried: Credentials, salt: bytes, iterations: int) -> None:
        """Poll the password's file until a node accepts it: the cluster may get a new one first."""
        if self._poll is not None:
            self._poll.cancel()
        if not self._needs_login(salt, iterations):
            return
        if tried.refreshed() == tried:
            self._poll = self._binding.loop.call_later(
                _POLL_S, self._follow_file, tried, salt, iterations
            )
        else:
            self._on_new_password()
