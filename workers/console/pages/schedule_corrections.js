// Offers to replace the unfinished run of a push when its arguments are corrected.

import { get, post, withoutEffect } from "./api.js";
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
  const path = apiPath({ name });
  const isAdditional = run.cause === "run" && run.due_unix_ms === run.fired_unix_ms;
  // Leaving the page between the two requests would stop the push without sending it again.
  const askBeforeLeaving = (event) => event.preventDefault();
  addEventListener("beforeunload", askBeforeLeaving);
  try {
    const { unended_runs: runs } = await get(path).catch(withoutEffect);
    if (runs.length !== 1 || runs[0].id !== run.id) throw new Error("the runs of the schedule have changed meanwhile.");
    await post(`${path}/stop-runs`);
    if (isAdditional) return { text: "and its run was told to stop. If it is cancelled, press Run now", style: "bad" };
    await post(`${path}/run`, { due: run.due, repair: true, revision });
    return { text: "and its run is queued again with the changes", style: "good" };
  } catch (error) {
    const outcome = error.outcome === "maybe done" ? "may not have been" : "was not";
    return { text: `but its run ${outcome} sent again: ${error.message}`, style: "bad" };
  } finally {
    removeEventListener("beforeunload", askBeforeLeaving);
  }
}
