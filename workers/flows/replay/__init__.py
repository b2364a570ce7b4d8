"""One run of a durable function: what each of its calls does, given the records so far.

Each call is a generator that yields effects and is sent their results. It does no I/O itself, so
`Flow` and `AsyncFlow` share all decisions.

    lifecycle      Replay: loads the journal, owns the parts, and decides the outcome
    steps, timers, signals, children, loops, compensation      one part for each kind of call
    run            the state that the parts share, and the path that each call takes
    calls          the identity of a call
    failures       what an exception of the body means
    effects        what the parts ask of a shell

A run passes through these states, in this order, and may skip any but the first and the last:

    loading        The journal is read. No code of the function runs.
    running        A call with a final record ends as recorded, in the order of the records. Any
                   other call is new work, which begins only when all earlier records are durable.
    frozen         The function has failed or was cancelled. Running steps finish and records are
                   replayed, but only undos begin.
    halted         The outcome is fixed. Every call raises Suspended.
"""
