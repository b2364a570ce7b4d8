"""Answers to vote requests: the same rule in every role (section 5.4.1, thesis 9.6 and 4.2.3).

Learners, and nodes with an old member list, answer too, because the candidate may have a newer
list.
"""

from coord.raft.messages import PreVote, PreVoteReply, Vote, VoteReply
from coord.raft.state import State


def ignores_newer(state: State, message: PreVote | Vote) -> bool:
    """Whether to ignore a request with a newer term, because a leader is alive.

    This prevents a disconnected or removed node from disturbing the cluster. Transfers requested by
    the leader are not ignored.
    """
    if isinstance(message, Vote) and message.transfer:
        return False
    return state.hears_leader()


def answer(state: State, message: PreVote | Vote) -> None:
    """Grant or refuse; `message` is of the present term or, for PreVote, of a newer one."""
    log = state.log
    is_current = (message.last_term, message.last_index) >= (log.last_term, log.last_index)
    is_free = state.vote == message.sender or (state.vote == 0 and state.leader == 0)
    is_pre = isinstance(message, PreVote)
    granted = is_current and (is_free or (is_pre and message.term > state.term))
    # A node that has lost part of its log may also have lost a vote, so it must not vote again.
    granted = granted and not state.has_forgotten
    to_whom = (message.cluster, message.sender, state.node)
    if is_pre:
        term = message.term if granted else state.term
        state.send(PreVoteReply(*to_whom, term, granted))
        return
    if granted:
        state.vote = message.sender
        # Only for a granted vote, or a candidate that cannot win would keep others from standing.
        state.restart_timer()
    state.send(VoteReply(*to_whom, state.term, granted))


def refuse_older(state: State, message: PreVote | Vote) -> None:
    """Tell a candidate with an old term the current one, so that it is not stuck."""
    to_whom = (message.cluster, message.sender, state.node, state.term)
    if isinstance(message, PreVote):
        state.send(PreVoteReply(*to_whom, False))
    else:
        state.send(VoteReply(*to_whom, False))
