"""Live: a local copy of keys that is updated in the background.

docs/recipes/live.md has the guarantees and caveats.

Cost: as for a mirror, and one task.
"""

from collections.abc import Callable, Mapping

from coord.client.concurrency.callbacks import check_callback
from coord.client.ops import Text
from coord.protocol.model import Event, KeyValue
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.view import View

Take = Callable[[tuple[Event, ...]], object]


class Live(View):
    """A local copy of keys that is updated in the background.

    Use as `async with Live(client, "members/") as live`.

    Args:
        client: sends the requests.
        key: the key or prefix to follow.
        take: called with each batch of events, after they were applied to `keys`. It is not called
            for the keys that exist at the start. An exception from it is logged. Calls to an async
            function run one at a time, and `keys` keeps changing while they run.
        prefix: whether `key` is a prefix.
    """

    _starts_from_member = True

    def __init__(
        self, client: KeyStore, key: Text, take: Take | None = None, *, prefix: bool = True
    ) -> None:
        check_callback("take", take, may_be_async=True)
        super().__init__(client, key, prefix=prefix)
        self._callback = take

    @property
    def keys(self) -> Mapping[bytes, KeyValue]:
        """The keys in the store at `revision`, in no particular order."""
        return self._keys

    def _take(self, events: tuple[Event, ...]) -> None:
        if self._callback is not None:
            self._calls.notify(self._callback, events)
