// Offers to replace the unfinished run of a push when its arguments are corrected.

import { post } from "./api.js";
import { h } from "./dom.js";
import { formatDue } from "./format.js";
import { apiPath } from "./schedule_actions.js";
import { isPaused, unendedRuns } from "./schedule_questions.js";

/** The one run that would still send the old arguments after an edit with these changes; null if there is no such run. */
export function staleRun(schedule, changes) {
  const runs = schedule.unended_runs;
  const isCorrected = changes.some(({ setting }) => setting.startsWith("args."));
  return isCorrected && !schedule.pipeline && !isPaused(schedule) && runs.length === 1 ? runs[0] : null;
}

/** The part of the question before saving. It is not ticked, because the edit may be meant for the next run. */
export const correctionChoice = (run) => [
  unendedRuns({ unended: [run], unended_count: 1 }, false),
  h(
    "label",
    { class: "choice bad" },
    h("input", { type: "checkbox", name: "resend", "data-irreversible": true }),
    `Stop the run of ${formatDue(run)}, and send it now with these changes instead`,
  ),
  h("p", { class: "quiet" }, "An attempt that is running at that moment may already have sent the old text."),
];

/** Stop a run and send its occurrence with the saved settings; return what happened, as the end of a sentence.
 * The server refuses the new run if the old one has succeeded or is still running. */
export async function resendCorrected(name, run, revision) {
  try {
    const { id, warnings } = await post(`${apiPath({ name })}/resend`, { run: run.id, revision });
    if (id) return { text: "and its run is queued again with the changes", style: "good" };
    const advice = "If it ends as cancelled, send it again yourself";
    return { text: `but its run was only told to stop: ${warnings[0]}. ${advice}`, style: "bad" };
  } catch (error) {
    const outcome = error.outcome === "maybe done" ? "may not have been" : "was not";
    return { text: `but its run ${outcome} sent again: ${error.message}`, style: "bad" };
  }
}
