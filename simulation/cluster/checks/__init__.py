"""The guarantees that every simulated run must keep.

invariants, log_image                    Raft's invariants, checked at every step
reference_store, replay                  a simple store, and the committed log applied to it
history, history_checks                  requests and replies, compared with that store
linearizability, register                whether some order explains all answers
watch_checks, lease_checks, user_checks  watches, leases and permissions
store_checks, member_checks              equal stores, and changes of members
minority                                 the majority keeps working while a minority fails
"""
