// The list of the jobs that a job has started, on that job's page.

import { get } from "./api.js";
import { h } from "./dom.js";
import { emptyText, link, relativeTime, table, tabs } from "./components.js";
import { plural } from "./format.js";
import { describeJob, jobBadge } from "./job_rows.js";

/** The kinds that have jobs, as [kind, count], the most urgent first. Only the first job of a family has kinds. */
function kindsOf({ parent_role: role, descendants }) {
  if (role !== "root") return [];
  const { failed, interrupted, waiting, stopped, cancelled, done } = descendants;
  return Object.entries({ failed: failed + interrupted, waiting, stopped, cancelled, done }).filter(
    ([, count]) => count > 0,
  );
}

/** A search continues by itself only for a finished job, whose page needs no frequent updates. */
const isSearching = (job, { jobs, after }) => Boolean(job.ending && after && !jobs.length);

/** Load the page of the list that the query selects; null if the job has started none.
 *
 * A search may need several requests. `show` gets the state between them, and returns false to end the search. */
export async function loadSpawned(job, query, show) {
  if (!job.parent_role) return null;
  const kinds = kindsOf(job);
  const [kind = ""] = kinds.find(([name]) => name === query.get("spawned")) ?? kinds[0] ?? [];
  // If the selected kind has no jobs any more, its position does not apply to the kind that replaces it.
  const start = (kind === (query.get("spawned") ?? "") && query.get("after")) || "";
  const read = (after) =>
    get(`/api/v1/jobs/${encodeURIComponent(job.id)}/spawned?${new URLSearchParams({ ...(kind && { kind }), after })}`);
  let list = { ...(await read(start)), kind, start, isSlow: false };
  while (isSearching(job, list) && show(list)) list = { ...list, ...(await read(list.after)), isSlow: true };
  return list;
}

/** @param {Loaded<typeof loadSpawned>} list */
export function spawnedList(job, list) {
  const pathOf = (spawned, after = "") => `/jobs/${job.id}?${new URLSearchParams({ spawned, after })}`;
  const kinds = kindsOf(job).map(([kind, count]) => ({
    title: kind,
    path: pathOf(kind),
    isCurrent: kind === list.kind,
    count,
  }));
  const absence = list.after ? "None found so far." : "There are no jobs to list.";
  const mayBeIncomplete = !list.after && ["", "done"].includes(list.kind);
  return h(
    "div",
    { class: "job-list spawned" },
    kinds.length > 0 && tabs("States of the started jobs", kinds),
    list.jobs.length ? jobTable(list) : emptyText(isSearching(job, list) ? "Searching…" : absence),
    mayBeIncomplete && h("p", { class: "quiet" }, "A finished job is listed as long as its result is kept."),
    list.not_enqueued > 0 && h("p", { class: "quiet" }, `Not enqueued yet: ${plural(list.not_enqueued, "job")}.`),
    h(
      "div",
      { class: "acts" },
      list.start && link(pathOf(list.kind), "← First page"),
      list.after &&
        !isSearching(job, list) &&
        h("a", { href: pathOf(list.kind, list.after), "data-key": "next" }, "Next page →"),
    ),
  );
}

function jobTable({ jobs, gone }) {
  const isStored = (job) => !gone.includes(job.id);
  return table(
    `${plural(jobs.length, "job")} shown`,
    [
      ["job", (job) => describeJob(job, isStored(job)), "job"],
      ["state", (job) => (isStored(job) ? jobBadge(job) : "no longer stored"), "state"],
      ["queue", (job) => job.queue, "queue"],
      ["enqueued", (job) => relativeTime(job.created_unix_ms), "when"],
    ],
    jobs,
    (job) => job.id,
  );
}
