"""What the rules ask of the admission of a job. No I/O.

It is the same for all jobs with the same limits, so it is worked out once until a rule changes.
"""

from collections.abc import Mapping

from attrs import frozen

from coord.protocol.requests import Compare
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import rule_unchanged
from coord.workers.limits.usage import Usage


@frozen
class AdmissionRequirements:
    """What the rules of a set of limits require of an admission.

    Attributes:
        unchanged: the conditions that the rules have not changed, as an ordered set.
        has_rate: whether any of the limits has a rate.
        with_costs: the limits that count cost units instead of jobs.
    """

    unchanged: Mapping[Compare, None]
    has_rate: bool
    with_costs: tuple[str, ...]


def terms_of(places: Places, usage: Usage, limits: tuple[str, ...]) -> AdmissionRequirements:
    """Build the requirements for admitting a job under these limits and their current rules."""
    rules = (*usage.rules.revisions(limit) for limit in limits)
    return AdmissionRequirements(
        dict.fromkeys(rule_unchanged(places, *rule) for rule in rules),
        any(map(usage.rules.has_rate, limits)),
        tuple(filter(usage.rules.has_cost, limits)),
    )
