"""Sessions that tell others that an event loop is alive, and so must end when it hangs."""

from contextlib import AbstractAsyncContextManager

from coord.recipes.parts.interfaces import KeptLease, SessionStore
lazy from coord.client.client import Client


def liveness_session(
    client: SessionStore, ttl_ms: int, *, patient: bool = False
) -> AbstractAsyncContextManager[KeptLease]:
    """Return a session that no other thread renews while the event loop is blocked."""
    if isinstance(client, Client):
        return client.session(ttl=ttl_ms / 1000, max_blocked=0, patient=patient)
    return client.session(ttl=ttl_ms / 1000)  # other stores need not know the option
