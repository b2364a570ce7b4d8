"""The table of what each kind of request does with a scheduled time."""

import pytest

from coord.workers.schedules.scheduler.rerun_decision import Facts, Rerun, RerunDecision, decide

REQUESTS = {
    "run": Rerun(),
    "again": Rerun(again=True),
    "send": Rerun(kind="send"),
    "backfill": Rerun(kind="backfill"),
    "holes": Rerun(kind="backfill", selects=("failed", "missing")),
    "outdated": Rerun(kind="backfill", selects=("outdated",)),
    "automatic": Rerun(kind="backfill", selects=("new input",)),
}
DETAILS = {
    "pipeline": {"is_pipeline": True},
    "outdated": {"is_pipeline": True, "is_outdated": True},
    "marked": {"is_marked": True},
    "failing": {"needs_repair": True},
    "queued": {"is_queued": True},
    "steps": {"steps": "own"},
    "other-steps": {"steps": "other run"},
    "maybe-steps": {"steps": "unknown"},
    "manual": {"elsewhere": "run manually"},
    "moved": {"elsewhere": "moved"},
    "edited": {"elsewhere": "rule edited"},
    "interval": {"has_own_work": True},
    "load": {"needs_every_interval": True},
}
VERDICTS = {decision.name.lower(): decision for decision in RerunDecision} | {
    "-": RerunDecision.NOT_SELECTED,
    "busy": RerunDecision.UNDER_WAY,
    "twice": RerunDecision.SENDS_TWICE,
    "steps": RerunDecision.REPEATS_STEPS,
}
HEADER, *ROWS = """\
facts                        run        again  send       backfill  holes     outdated  automatic
missing                      start      start  start      start     start     -         -
missing,queued               busy       start  busy       busy      busy      -         -
owed                         busy       start  busy       busy      -         -         -
running                      busy       busy   busy       busy      -         -         -
running,failing              repair     busy   repair     repair    repair    -         -
running,outdated             repair     busy   repair     repair    -         repair    repair
done                         succeeded  start  succeeded  succeeded -         -         -
done,outdated                start      start  succeeded  start     -         start     start
done,outdated,marked         start      start  succeeded  start     -         start     -
done,outdated,queued         busy       start  busy       busy      -         busy      busy
done,outdated,steps          steps      start  steps      steps     -         steps     steps
unknown                      succeeded  start  succeeded  succeeded -         -         -
unknown,maybe-steps          steps      start  steps      steps     -         -         -
failed                       start      start  start      start     start     -         -
failed,steps                 steps      start  steps      steps     steps     -         -
failed,pipeline              continue   start  continue   continue  continue  -         -
failed,pipeline,steps        continue   start  continue   continue  continue  -         -
failed,pipeline,other-steps  steps      start  steps      steps     steps     -         -
failed,outdated              continue   start  continue   continue  continue  -         continue
cancelled,outdated           continue   start  continue   continue  continue  -         -
failed,manual                twice      start  twice      replaced  replaced  -         -
failed,manual,interval       twice      start  twice      twice     twice     -         -
failed,manual,load           twice      start  twice      twice     twice     -         -
failed,moved                 twice      start  twice      replaced  replaced  -         -
failed,moved,load            twice      start  twice      twice     twice     -         -
missing,edited               twice      start  twice      twice     twice     -         -
""".splitlines()


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.split()[0])
def test_each_request_gets_the_verdict_in_the_table(row):
    description, *cells = row.split()
    state, *details = description.split(",")
    fields = {name: value for detail in details for name, value in DETAILS[detail].items()}
    verdicts = [decide(REQUESTS[name], Facts(state, **fields)) for name in HEADER.split()[1:]]
    assert verdicts == [VERDICTS[cell] for cell in cells]


@pytest.mark.parametrize(
    ("rerun", "facts", "verdict"),
    [
        (Rerun(again=True, may_overlap=True), Facts("running"), RerunDecision.START),
        (Rerun(kind="send"), Facts("failed", has_newer_run=True), RerunDecision.REPLACED),
        (Rerun(may_overlap=True), Facts("running"), RerunDecision.UNDER_WAY),
        (Rerun({"region": "eu"}), Facts("running", needs_repair=True), RerunDecision.UNDER_WAY),
        (Rerun({"region": "eu"}), Facts("done"), RerunDecision.SUCCEEDED),
    ],
)
def test_options_change_the_verdict(rerun, facts, verdict):
    assert decide(rerun, facts) is verdict
