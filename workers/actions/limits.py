"""The plans for setting and removing the rule of a limit."""

from coord.workers.actions.plan import Change, Plan, read_conditions
from coord.workers.jobs.job_space import JobSpace
from coord.workers.limits.rule import Limit, check_rule_for, check_rule_name
from coord.workers.limits.store import LimitStore


async def plan_rule(job_space: JobSpace, name: str, rule: Limit | None) -> Plan:
    """Plan to replace the present rule of a limit, or to remove it for None."""
    name = check_rule_name(name)
    conditions = await read_conditions(job_space.client, job_space.places.rule(name))
    view = await LimitStore(job_space).show(name)
    own_rule = None if view.pattern else view.rule
    if rule is None:
        question = f"Remove the rule of {name}?"
        effect = "The waiting jobs can then start, unless a pattern rule also applies."
        refusal = "" if own_rule or view.is_paused else f"{name} has no rule of its own."
    else:
        question = f"Set the limit {name}?"
        effect = "Waiting jobs start when the new rule allows it. Running jobs continue."
        refusal = f"{name} already has this rule." if check_rule_for(name, rule) == own_rule else ""
    return Plan(
        question=question,
        rows=[Change(name, str(view.rule or "no rule"), str(rule or "no rule"))],
        effects=[effect],
        notes=[f"Jobs waiting now: {view.waiting_count:,}."],
        refusal=refusal,
        conditions=conditions,
    )
