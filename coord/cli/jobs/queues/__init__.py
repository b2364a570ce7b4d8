"""The commands for queues, and for what holds their jobs back.

queue, uncancel       `coord queue`
gate, gate_condition  `coord gate`, and its conditions as options
limit, quota          `coord limit` and `coord quota`
"""
