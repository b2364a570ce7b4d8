// The last runs of one schedule, with their outcomes.

import { runState } from "./approvals.js";
import { h } from "./dom.js";
import { badge, emptyText, link, section, table } from "./components.js";
import { formatShortDuration, formatDue } from "./format.js";
import { planButton } from "./plan_dialog.js";
import { progressButtons, runProgress } from "./run_progress.js";
import { apiPath, runDetails } from "./schedule_actions.js";
import { occurrenceButton } from "./schedule_occurrences.js";
import { choice } from "./schedule_questions.js";
import { isOverdue } from "./schedule_readiness.js";

const RUNS_SHOWN = 7;
const CAUSES = {
  due: "",
  run: "manual run",
  backfill: "backfill",
  recompute: "recomputed",
  buffered: "after the previous run",
};

/** The page of the job or pipeline that a schedule has started. */
export const pageOf = (id) => (id.includes(":") ? `/jobs/${id}` : `/pipelines/${id}`);

/** The runs, given oldest first; all but the newest are folded. */
export function runList(schedule, runs, tools) {
  if (!runs.length) {
    const hint = isOverdue(schedule) ? "" : " To try it before its time, press Run now.";
    return section("Runs", emptyText(`This schedule has not run yet.${hint}`));
  }
  const earlier = runs.slice(0, -RUNS_SHOWN);
  return section(
    "Runs",
    runTable(schedule, runs.slice(-RUNS_SHOWN), tools),
    earlier.length > 0 && h("details", null, h("summary", null, "Earlier runs"), runTable(schedule, earlier, tools)),
  );
}

/** Whether a run comes from "Run now", so that its time is no due time of the rule. */
const outcomeNote = (run) => run.error || (run.unchanged_at && "checked and found unchanged");
const isAdHoc = (run) => run.cause === "run" && run.due_unix_ms === run.fired_unix_ms;

function againButton(schedule, run, refresh) {
  const label =
    "Start from the beginning: repeat all finished jobs, and repeat durable steps with new idempotency keys";
  const details = async (plan) => [
    await runDetails(plan),
    schedule.pipeline
      ? choice("again", label, false)
      : h("details", { "data-key": "more" }, h("summary", null, "More options"), choice("again", label, false)),
  ];
  return planButton("Run again", `${apiPath(schedule)}/run`, { due: run.due }, { details, onDone: refresh });
}

/** Repeats a run that has spawned jobs. Other buttons send only to the rest, so this one says who gets it. */
function everybodyButton(schedule, run, refresh) {
  const options = { details: runDetails, onDone: refresh };
  return planButton("Send to everybody again", `${apiPath(schedule)}/run`, { due: run.due, again: true }, options);
}

function runTable(schedule, runs, tools) {
  const { runs: allRuns, remedies } = schedule.activity;
  const spawns = allRuns.some((run) => run.progress);
  const isFailedPush = (run) =>
    !schedule.pipeline && schedule.expires_ms > 0 && ["failed", "expired"].includes(run.state);
  const isLatest = (run) => allRuns.findLast((other) => other.due_unix_ms === run.due_unix_ms) === run;
  const again = (run) => {
    if (isFailedPush(run)) return isLatest(run) && occurrenceButton("send", schedule, run.due_unix_ms, tools);
    if (!spawns || !["done", "stopped", "partly_failed"].includes(run.state))
      return againButton(schedule, run, tools.refresh);
    const isTakenOver = !isLatest(run) || remedies[run.id]?.length === 0;
    return !isTakenOver && everybodyButton(schedule, run, tools.refresh);
  };
  return table(
    "Newest first",
    [
      ["due", (run) => [link(pageOf(run.id), formatDue(run)), h("small", null, CAUSES[run.cause])], "short"],
      [
        "outcome",
        (run) => [
          badge(runState(run)),
          outcomeNote(run) && h("small", null, outcomeNote(run)),
          runProgress(run.progress),
        ],
      ],
      [
        "duration",
        (run) => (run.ended_unix_ms ? formatShortDuration(run.ended_unix_ms - run.fired_unix_ms) : ""),
        "number",
      ],
      [
        "",
        (run) => [
          progressButtons(schedule, run, tools.refresh),
          ["waiting", "running", "sending"].includes(run.state) || isAdHoc(run) ? null : again(run),
        ],
        "acts",
      ],
    ],
    [...runs].reverse(),
    (run) => run.id,
  );
}
