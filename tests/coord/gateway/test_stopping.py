"""Gateways that are stopped one after the other, as in a rolling update, while clients go on."""

import threading
from contextlib import ExitStack
from pathlib import Path

import grpc
import pytest

from coord.testing.local_cluster import LocalProcesses
from tests.coord.gateway.api import Api, etcdserverpb
from tests.coord.gateway.servers import running_gateway
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.integration

rpc = etcdserverpb
CLIENTS = 4
PAUSE_TXNS = 200  # between the ends of two gateways


class Creator(threading.Thread):
    """Creates one key after the other, each only if it is missing."""

    def __init__(self, address: str, prefix: bytes) -> None:
        super().__init__(daemon=True)
        self._address = address
        self._prefix = prefix
        self._is_ending = False
        self.created = 0
        self.refused: list[object] = []

    def run(self) -> None:
        with Api(self._address) as api:
            while not self._is_ending:
                key = self._prefix + b"%d" % self.created
                missing = rpc.Compare(key=key, target=rpc.Compare.VERSION, version=0)
                put = rpc.RequestOp(request_put=rpc.PutRequest(key=key))
                try:
                    txn = rpc.TxnRequest(compare=[missing], success=[put])
                    if not api.KV.Txn(txn, timeout=TIMEOUT_S).succeeded:
                        self.refused.append(key)
                except grpc.RpcError as error:
                    self.refused.append(error)
                self.created += 1

    def end(self) -> None:
        self._is_ending = True
        self.join(TIMEOUT_S)


def test_a_request_is_carried_out_once_although_its_gateway_stops(
    cluster: LocalProcesses, name: bytes, tmp_path: Path
) -> None:
    with ExitStack() as running:
        gateways = [ExitStack() for _ in range(3)]
        addresses = [
            running.enter_context(gateway).enter_context(running_gateway(cluster, tmp_path))
            for gateway in gateways
        ]
        everywhere = "ipv4:" + ",".join(addresses)
        clients = [Creator(everywhere, name + b"%d/" % number) for number in range(CLIENTS)]
        for client in clients:
            client.start()
        for gateway in gateways[:-1]:
            goal = clients[0].created + PAUSE_TXNS
            while clients[0].created < goal:
                clients[0].join(0.01)
            gateway.close()
        goal = clients[0].created + PAUSE_TXNS
        while clients[0].created < goal:
            clients[0].join(0.01)
        for client in clients:
            client.end()
        assert [client.refused for client in clients] == [[]] * CLIENTS
