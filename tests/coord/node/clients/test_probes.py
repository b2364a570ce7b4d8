"""What a node's loop answers to other threads."""

import threading
from collections.abc import Callable

from coord.node.driver import Node
from coord.node.settings import NodeSettings
from coord.process.clock import ManualClock
from coord.protocol.ids import ClusterId, NodeId
from simulation.cluster.harness.listener import RecordingListener
from simulation.cluster.harness.lone_node import InstantStorage, LoneNode, NoPeers

PATIENCE_MS = 20_000.0


class SilentPeers(NoPeers):
    def set_peers(self, addresses: dict[int, str]) -> None:
        pass


def asked(node: Node, turn: Callable[[], None], *, linearizable: bool) -> bool:
    """Ask from another thread while this one turns the loop; return the answer."""
    called = threading.Event()
    node.probes.wake = called.set
    answers: list[bool] = []

    def ask() -> None:
        answers.append(node.probes.ask(linearizable=linearizable, timeout_ms=PATIENCE_MS))

    asking = threading.Thread(target=ask)
    asking.start()
    assert called.wait(PATIENCE_MS / 1000), "the loop was not woken"
    turn()
    asking.join(PATIENCE_MS / 1000)
    return answers[0]


def test_a_member_that_leads_has_a_read_index_at_once() -> None:
    lone = LoneNode()
    assert asked(lone.node, lone.node.turn, linearizable=True)
    assert asked(lone.node, lone.node.turn, linearizable=False)


def test_without_a_quorum_the_loop_answers_and_a_linearizable_read_does_not() -> None:
    clock = ManualClock()
    settings = NodeSettings(
        cluster=ClusterId(7),
        node=NodeId(1),
        name="n1",
        client_address="tcp://h:1",
        members={each: (f"n{each}", f"tcp://h:{each}") for each in (1, 2, 3)},
    )
    node = Node(
        settings, InstantStorage(), SilentPeers(), RecordingListener(), clock,
        lambda low, high: low, lambda event, fields: None,
    )  # fmt: skip
    assert asked(node, node.turn, linearizable=False)

    def pass_half_a_minute() -> None:
        for _ in range(1_500):
            node.turn()
            clock.advance(20.0)

    assert not asked(node, pass_half_a_minute, linearizable=True)


def test_probe_fails_when_the_loop_is_stalled() -> None:
    lone = LoneNode()
    assert not lone.node.probes.ask(linearizable=False, timeout_ms=1.0)
