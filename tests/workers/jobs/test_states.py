"""The table of states."""

from coord.workers.jobs.states import ENDED, TRANSITIONS, State, Transition


def test_every_state_can_be_reached_and_every_step_is_taken_somewhere() -> None:
    reached = {state for states in TRANSITIONS.values() for state in states}
    assert reached | {State.LATER} == set(State)
    assert {step for _, step in TRANSITIONS} == set(Transition)


def test_final_states_allow_only_replay_and_three_other_transitions() -> None:
    others = {each for each in TRANSITIONS if each[0] in ENDED and each[1] is not Transition.REPLAY}
    # Only the id of a moved job had ended, and a dead one still waits for a decision.
    assert others == {
        (State.CANCELLED, Transition.MOVE_BACK),
        (State.CANCELLED, Transition.UNCANCEL),
        (State.DEAD, Transition.CANCEL),
    }


def test_only_a_running_job_can_succeed() -> None:
    assert {state for state, to in TRANSITIONS.items() if State.DONE in to} == {
        (State.RUNNING, Transition.COMPLETE)
    }


def test_every_non_final_state_leads_to_a_final_state() -> None:
    for state in set(State) - ENDED:
        known, new = set[State](), {state}
        while new:
            known |= new
            new = {
                to for (at, _), states in TRANSITIONS.items() if at in known for to in states
            } - known
        assert known & ENDED, state
