// Tells the runs that are waiting for an approval from those that are at work. Both have the state "running".

import { get } from "./api.js";

const IDS_MAX = 50; // in one request

const stateOf = (run) => run.state ?? run.outcome; // a line of the calendar has an outcome
const isRunningPipeline = (run) => run?.id && !run.id.includes(":") && stateOf(run) === "running";

/** Add `approvals`, the names of the missing signals, to the runs that are waiting for some. */
export async function addApprovals(runs) {
  const running = runs.filter(isRunningPipeline);
  const ids = [...new Set(running.map((run) => run.id))];
  const byId = {};
  for (let start = 0; start < ids.length; start += IDS_MAX) {
    const query = new URLSearchParams(ids.slice(start, start + IDS_MAX).map((id) => ["id", id]));
    Object.assign(byId, await get(`/api/v1/approvals?${query}`));
  }
  for (const run of running) run.approvals = byId[run.id];
}

/** The state to show for a run, after `addApprovals`. */
export function runState(run) {
  if (run.approvals) return "approval";
  if (stateOf(run) === "running" && (run.error || run.note) && run.id?.includes(":")) return "retrying";
  return run.is_rejected ? "rejected" : stateOf(run);
}
