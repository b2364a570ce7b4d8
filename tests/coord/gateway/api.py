"""etcd's API as its clients call it: the same stubs for whatever server answers."""

from typing import Any

import grpc

from coord.gateway.messages import (
    SERVICES,
    authpb,
    etcdserverpb,
    healthpb,
    methods_of,
    mvccpb,
    v3electionpb,
    v3lockpb,
)

__all__ = [
    "Api", "authpb", "etcdserverpb", "healthpb", "mvccpb", "v3electionpb", "v3lockpb",
]  # fmt: skip


class Api:
    """Every service at one address: `api.KV.Put(etcdserverpb.PutRequest(key=b"a"))`."""

    def __init__(self, address: str, credentials: Any = None, **options: int) -> None:
        settings = [(f"grpc.{name}", value) for name, value in options.items()]
        settings.append(("grpc.max_receive_message_length", -1))
        # A server that is just starting is looked for again soon.
        settings.append(("grpc.initial_reconnect_backoff_ms", 100))
        settings.append(("grpc.min_reconnect_backoff_ms", 10_000))
        settings.append(("grpc.max_reconnect_backoff_ms", 500))
        if credentials is None:
            self.channel = grpc.insecure_channel(address, settings)
        else:
            self.channel = grpc.secure_channel(address, credentials, settings)
        for service in SERVICES:
            setattr(self, service.rpartition(".")[2], _Service(self.channel, service))

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(name)

    def __enter__(self) -> "Api":
        return self

    def __exit__(self, *_: object) -> None:
        self.channel.close()


class _Service:
    def __init__(self, channel: grpc.Channel, service: str) -> None:
        for method in methods_of(service):
            takes = "stream" if method.takes_stream else "unary"
            gives = "stream" if method.gives_stream else "unary"
            call = getattr(channel, f"{takes}_{gives}")(
                f"/{service}/{method.name}",
                request_serializer=method.request.SerializeToString,
                response_deserializer=method.response.FromString,
            )
            setattr(self, method.name, call)

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(name)
