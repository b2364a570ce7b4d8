"""The guarantees that every simulated run must keep.

invariants, log_image                    those of Raft, at every step
reference_store, replay                  a simple store, and the committed log applied to it
history, history_checks                  what clients asked and heard, compared with that
linearizability, register                whether some order explains all answers
watch_checks, lease_checks, user_checks  watches, leases and permissions
store_checks, member_checks              equal stores, and changes of members
minority                                 the majority goes on while a minority is in trouble
"""
