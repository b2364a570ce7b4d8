"""The child processes as the worker sees them. Their own code is in `coord.workers.child`.

child_pool, child_group          all children, and those of one kind
demand                           starts plain children for waiting jobs, and ends idle ones
child_process                    one child
placement, run_times             choose a child for each job, by how long jobs take
stopper, stop_outcomes           stop attempts, and decide the outcomes of those attempts
hook_reports                     tells the application's hooks of losses and stored outcomes
launcher                         starts a child as a new program, or as a fork
fork_servers, forked_transport   the processes that fork, and a forked child for asyncio
forked_program                   the relay, as a further fork
edit_gate                        lets one child try the code after an edit
reloads, candidate               switch to a new release, after one child has tried it
failure_streaks, recycler        replace a child in which a function keeps failing
successor                        starts a new shared child before the old one is killed
leftover_policy, leftover_watch  limit the wait for the work that an attempt has left running
owned_programs                   ends the programs of a child's unfinished attempts
memory_watch                     kills a child that uses too much memory with its programs
loop_watch                       decides what to do about a blocked event loop
"""
