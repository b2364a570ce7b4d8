"""A client whose users and roles are kept, and gone by, by a node in the same process."""

from typing import Any

from coord.client import ops
from coord.client.auth import Auth
from coord.errors import ErrorCode, error_from
from coord.protocol.frames import ReadFrame, ReadReply
from coord.protocol.requests import ErrorReply, Range
from simulation.cluster.harness.lone_node import LoneNode


class NodeClient:
    """Asks a node directly, on a connection with a certificate of `user`."""

    def __init__(self, user: str = "", node: LoneNode | None = None) -> None:
        self.user = user
        self.node = node or LoneNode()
        if user:
            self.node.clients.identities[b"route"] = user
        self.before_write: Any = None

    @property
    def auth(self) -> Auth:
        async def prove() -> str:
            return self.user

        return Auth(self, prove)

    async def get(self, key: str | bytes) -> Any:
        return self._read(Range(ops.key_bytes(key)))

    async def txn(self, compare: Any = (), success: Any = (), failure: Any = ()) -> Any:
        request = ops.txn(compare, success, failure)
        if ops.is_read_only(request):
            return self._read(request)
        if self.before_write is not None:
            meanwhile, self.before_write = self.before_write, None
            await meanwhile
        (reply,) = self.node.write(request)
        return _raised(reply)

    def _read(self, op: Any) -> Any:
        frames = self.node.ask(ReadFrame(1, False, (op,)))
        (answer,) = [frame for frame in frames if isinstance(frame, ReadReply)]
        return _raised(answer.replies[0])


def _raised(reply: Any) -> Any:
    if isinstance(reply, ErrorReply):
        raise error_from(ErrorCode(reply.code), reply.detail)
    return reply
