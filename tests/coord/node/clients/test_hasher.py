"""A slow hash is computed once, however often its client repeats the frame."""

from coord.protocol.codec import client_frames
from coord.protocol.frames import ReadFrame, WriteFrame
from coord.protocol.requests import HashState, Put
from simulation.cluster.harness.lone_node import WRITER, LoneNode


def large_node():
    lone = LoneNode()
    for group in range(10):
        lone.write(*[Put(b"%d/%d" % (group, number)) for number in range(500)])
    return lone


def deliver(lone, route, frame):
    lone.clients.arrived.append((route, client_frames.encode(frame)))
    lone.node.turn()


def turns_until_answered(repeats):
    """Count the turns of a hash, while another client writes in each of them."""
    lone = large_node()
    frame = ReadFrame(1, True, (HashState(),))
    deliver(lone, b"reader", frame)
    for turns, number in enumerate(range(lone.next_seq, lone.next_seq + 200)):
        if lone.clients.take(b"reader"):
            return turns
        if repeats:
            lone.clients.arrived.append((b"reader", client_frames.encode(frame)))
        deliver(lone, b"writer", WriteFrame(WRITER, number, number, (Put(b"later"),)))
    return None


def test_repeating_a_frame_does_not_delay_the_hash_of_a_changing_store():
    usual_turns = turns_until_answered(repeats=False)
    assert usual_turns > 3
    assert turns_until_answered(repeats=True) == usual_turns


def test_other_frames_and_a_repetition_after_the_answer_get_their_own_answers():
    lone = large_node()
    frame = ReadFrame(1, True, (HashState(),))
    deliver(lone, b"first", frame)
    deliver(lone, b"first", ReadFrame(2, True, frame.ops))
    assert len(lone.ask_from(b"second", frame)) == 1
    assert sorted(reply.request for reply in lone.clients.take(b"first")) == [1, 2]
    assert len(lone.ask_from(b"first", frame)) == 1
