// The causes within a kind of error: its jobs by their exact message, with the buttons that run them.

import { get } from "./api.js";
import { searchReport } from "./bulk_jobs.js";
import { link, section, table } from "./components.js";
import { h } from "./dom.js";
import { formatNumber, hasVariants, plural } from "./format.js";
import { planButton } from "./plan_dialog.js";

const CAUSES_MAX = 4; // more messages than this differ by the job, such as by its order number
const GROUPS_SHOWN = 5;
const KEPT_MS = 10_000; // counting reads the jobs, which is too costly for each update of the overview
/** For each action on a group: its name in messages, and the action on jobs whose rights it needs. */
const ACTIONS = {
  wake: ["Run now", "wake"],
  retry: ["Retry", "retry"],
  discard: ["Delete", "delete"],
  "end-retries": ["End retries", "end-retries"],
};
let counted = new Map();

/** The messages of a group's first dead or retrying jobs, as [message, count]; the most frequent first. */
export async function readMessages(group, state) {
  if (!(state === "dead" ? group.dead : group.retrying)) return [];
  const counts = await get(`/api/v1/errors/${group.id}/messages?state=${state}`).catch(() => ({}));
  return Object.entries(counts).sort((a, b) => b[1] - a[1]);
}

/** A link to a group's dead or retrying jobs; with a message, to those that have it. */
export function jobsLink(group, state, text, message = "") {
  const filter = state === "dead" ? { state } : { retrying: "true" };
  return link(
    `/jobs?${new URLSearchParams({ queue: group.queue, ...filter, error: group.id, ...(message && { message }) })}`,
    text,
  );
}

/** A button for an action on a group's jobs; with a message, on those that have it. */
export function groupButton(label, group, action, onDone, message = "") {
  const [verb, right] = ACTIONS[action];
  const options = { subject: group.name, done: searchReport(verb), onDone, queue: group.queue };
  const path = `/api/v1/errors/${group.id}/${action}`;
  return planButton(label, path, { message }, { ...options, rights: `/api/v1/jobs/${right}` });
}

/** The causes of the largest groups of retrying jobs. One without a `message` is its whole group. */
export async function readRetryingCauses(groups) {
  const largest = groups
    .filter((group) => group.retrying > 0)
    .sort((a, b) => b.retrying - a.retrying)
    .slice(0, GROUPS_SHOWN);
  const count = (group) => {
    const last = counted.get(group.id);
    const isFresh = last && Date.now() - last.at < KEPT_MS && group.retrying >= last.retrying / 2;
    return isFresh ? last : { at: Date.now(), retrying: group.retrying, messages: readMessages(group, "later") };
  };
  counted = new Map(largest.filter(hasVariants).map((group) => [group.id, count(group)]));
  const causesOf = async (group) => {
    const messages = (await counted.get(group.id)?.messages) ?? [];
    const isComplete = messages.reduce((sum, [, each]) => sum + each, 0) >= group.retrying;
    if (!messages.length || messages.length > CAUSES_MAX) return [{ group, message: "", count: group.retrying }];
    return messages.map(([message, each]) => ({ group, message, count: each, isPartial: !isComplete }));
  };
  return (await Promise.all(largest.map(causesOf))).flat();
}

/** The section of the overview from which the jobs with one cause are run. */
export function retryingSection(causes, refresh) {
  if (!causes.length) return null;
  const done = () => {
    counted.clear();
    return refresh();
  };
  const error = ({ group, message }) => [
    !message && hasVariants(group) && h("small", null, "for example "),
    h("bdi", null, message || group.message || "(no error message)"),
  ];
  const jobs = ({ group, message, count, isPartial }) =>
    jobsLink(group, "later", `${isPartial ? "at least " : ""}${plural(count, "job")}`, message);
  const run = ({ group, message, count, isPartial }) => [
    groupButton(`Run ${isPartial ? "these" : formatNumber(count)} now`, group, "wake", done, message),
    groupButton("End retries", group, "end-retries", done, message),
  ];
  return section(
    "Retrying",
    table(
      "Jobs that wait for their next attempt, by cause",
      [
        ["error", error],
        ["function", ({ group }) => group.name],
        ["jobs", jobs],
        [h("span", { class: "hidden" }, "actions"), run, "acts"],
      ],
      causes,
      ({ group, message }) => `${group.id} ${message}`,
    ),
  );
}
