"""Commands for queues and their gates, limits and quotas.

queue, uncancel       `coord queue`
gate, gate_condition  `coord gate`, and its conditions as options
limit, quota          `coord limit` and `coord quota`
"""
