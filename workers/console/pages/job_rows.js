// The cells that describe a job in a list.

import { h } from "./dom.js";
import { badge, link, pill } from "./components.js";
import { formatRelative } from "./format.js";

const stateOf = (job) =>
  job.is_suspended ? "suspended" : job.is_retrying ? "retrying" : job.signals.length ? "waiting" : job.state;

/** The state of a job as a coloured label. */
export const jobBadge = (job) => badge(stateOf(job));

/** What a job is doing, or its last error. */
function remarkOf(job) {
  if (job.cancel_reason !== undefined) return `cancellation requested: ${job.cancel_reason}`;
  if (job.state === "held") return `on ${job.worker}`;
  if (job.is_retrying)
    return `${job.why}${job.due_unix_ms ? ` (next attempt ${formatRelative(job.due_unix_ms)})` : ""}`;
  if (job.signals.length) return `waiting for signal ${job.signals.join(" or ")}`;
  if (job.due_unix_ms && !job.is_suspended) return `due ${formatRelative(job.due_unix_ms)}`;
  return job.why;
}

/** A job on one line. What does not fit is in the tooltips, and on its page. */
export function describeJob(job, hasPage = true) {
  const tags = job.tags.filter((tag) => !tag.startsWith("due:")).map((tag) => [" ", pill(tag)]);
  const remark = remarkOf(job);
  return h(
    "div",
    null,
    hasPage ? link(`/jobs/${job.id}`, job.name || "(unknown function)") : h("span", null, job.name || job.id),
    h("small", { title: job.args }, h("bdi", null, job.args), tags),
    remark &&
      h("small", { class: job.state === "dead" || job.is_retrying ? "remark bad" : "remark", title: remark }, remark),
  );
}
