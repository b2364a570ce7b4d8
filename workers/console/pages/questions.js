// What the questions about jobs say, wherever they are asked.

import { get, post, withoutEffect } from "./api.js";
import { labelOf, valueText } from "./argument_fields.js";
import { actionButton, beforeAndAfter } from "./components.js";
import { h } from "./dom.js";
import { formatNumber, plural } from "./format.js";
import { toJson } from "./json.js";
import { approvalDetails, recomputationPlan } from "./run_questions.js";
import { planButton } from "./plan_dialog.js";

/** For each action, the state afterwards and what follows from it. */
const ACTIONS = {
  retry: [
    "ready",
    "Each job runs again and repeats what it did before it failed. Finished steps of durable functions are not repeated.",
  ],
  wake: ["ready", "Each job runs now instead of at its scheduled time."],
  cancel: [
    "cancelled",
    "Waiting jobs will not run. Running jobs are asked to stop, but may already have had side effects.",
  ],
  delete: [
    "deleted",
    "A job that has ended is deleted permanently, with its arguments, result and logs. A waiting job never runs, and is then listed as cancelled.",
  ],
};
export const RETRY = "/api/v1/bulk/jobs/retry";
const PIPELINE_SIGNALS = /^(\/api\/v1\/pipelines\/\w+)\/signals$/;
const SCHEDULE_RUN = /^(\/api\/v1\/schedules\/[^/]+)\/run$/;
const CHECKED_MAX = 5_000; // jobs in the preview of a retry
const COUNTS_SHOWN = 8;
const SKIPPED_UNDOS =
  "Deleting a durable function skips its undo steps. To run them, cancel the job while it is waiting, " +
  "or use “coord job retry --undo ID” if it is dead.";

/** For each decision about a suspended function: its label, what becomes of the call, and what follows. */
const DECISIONS = {
  same: [
    "Keep recorded result",
    "gets the recorded result",
    "The step does not run again. Its earlier side effects remain.",
  ],
  new: [
    "Use new code",
    "runs with the new code",
    "A changed step runs again. Its side effects, such as payments or messages, happen a second time. Nothing is undone.",
  ],
  again: ["Run the step again", "runs again", "If the step already had side effects, they happen a second time."],
  drop: ["Drop the signal", "waits for the next signal", "The unusable signal is deleted."],
};

/** What a repair would run and repeat, or why it would be refused as it is. */
export async function repairPlan(path, body) {
  try {
    const { plan = [] } = await post(path, { ...body, dry_run: true }).catch(withoutEffect);
    const item = (line) => h("li", null, line);
    return h("ul", { class: "listed" }, plan.map(item));
  } catch (error) {
    return h("p", { class: "bad" }, error.message);
  }
}

/** Numbers of jobs by their function or error, from [text, count], the largest first. */
export function countList(counts, others = 0) {
  const sorted = [...counts].sort((a, b) => b[1] - a[1]);
  const rest = sorted.slice(COUNTS_SHOWN).reduce((sum, [, count]) => sum + count, others);
  const item = ([text, count]) => h("li", null, h("strong", null, formatNumber(count)), " ", h("bdi", null, text));
  return h("ul", { class: "counts" }, sorted.slice(0, COUNTS_SHOWN).map(item), rest > 0 && item(["others", rest]));
}

/** Numbers of jobs by their function, from [name, count]. */
export const functionList = (counts) =>
  countList([...counts].map(([name, count]) => [`${name} job${count === 1 ? "" : "s"}`, count]));

/** The dead jobs of a queue by function and kind of error. */
async function deadJobList(queue) {
  const { groups } = await get(`/api/v1/errors?${new URLSearchParams({ queue })}`);
  return countList(
    groups.filter(({ dead }) => dead).map(({ name, text, dead }) => [`${name}: ${text.replaceAll("#", "…")}`, dead]),
  );
}

/** The arguments of a job as rows of a question. */
export const argumentRows = (args) =>
  Object.entries(args ?? {})
    .filter(([name]) => !name.startsWith("@"))
    .map(([name, value]) => [labelOf(name), valueText(value)]);

/** The details of a question about jobs that are in a state; `rows` say more about a single one.
 * Its `objection` is why its schedule does not want it retried; "" for none. */
export function jobChange(action, subject, state, { rows = [], mayBeDurable = true, objection = null } = {}) {
  const [after, effect] = ACTIONS[action];
  return [
    beforeAndAfter([[subject, state, after], ...rows], effect, action === "delete" && mayBeDurable && SKIPPED_UNDOS),
    action === "retry" && objection && h("p", { class: "bad" }, `The job will run even though ${objection}.`),
  ];
}

/** Like `jobChange`, for a request. Before a retry, it asks the server which jobs would stay dead. */
export async function checkedJobChange(action, path, body, subject, state, options = {}) {
  if (action !== "retry") return jobChange(action, subject, state, options);
  const refused = [];
  let ready = 0;
  let after = "";
  do {
    const part = await post(path, { ...body, after, dry_run: true }).catch(withoutEffect);
    refused.push(...part.refused);
    ready += part.done;
    after = part.after;
  } while (after && ready + refused.length < CHECKED_MAX);
  const rest = after && h("p", null, `Only the first ${plural(ready + refused.length, "job")} were checked.`);
  if (!refused.length) return [jobChange(action, subject, state, options), rest];
  return [
    beforeAndAfter(
      [ready > 0 && [plural(ready, "job"), state, "ready"], [plural(refused.length, "job"), state, "not retried"]],
      ready > 0 ? ACTIONS.retry[1] : "No job would be retried.",
    ),
    h(
      "ul",
      { class: "listed" },
      refused.slice(0, 3).map(({ error }) => h("li", null, error)),
    ),
    h(
      "p",
      { "data-no-effect": !ready && !after },
      "To resend scheduled runs, select them under Schedules → Calendar and press Send now.",
    ),
    rest,
  ];
}

export const decisionLabel = (choice) => DECISIONS[choice][0];

/** The details of a decision about suspended jobs, of which one has this journal. */
export function decisionChange(choice, subject, journal, remark = "") {
  const [, after, effect] = DECISIONS[choice];
  const now = journal?.rows.find((row) => row.name === "@suspended");
  const recorded = journal?.rows.find((row) => row.name === journal.diverged_step);
  const [old, fresh] = [recorded?.arguments, now?.arguments].map((each) => (typeof each === "object" && each) || {});
  const rows = Object.keys({ ...old, ...fresh })
    .filter((name) => recorded && now.arguments && toJson(old[name]) !== toJson(fresh[name]))
    .map((name) => [
      `${labelOf(name)} of ${recorded.name}`,
      valueText(old[name]),
      choice === "same" ? `${valueText(old[name])}, not ${valueText(fresh[name])}` : valueText(fresh[name]),
    ]);
  return [
    beforeAndAfter([[subject, "suspended", `the call ${after}`], ...rows], effect),
    choice === "new" &&
      journal?.may_repeat &&
      h("p", { class: "bad" }, `These completed steps may run again: ${journal.may_repeat}.`),
    rows.length > 0 && remark && h("p", { class: "quiet" }, remark),
  ];
}

/** The field of a question for the reason of a decision. */
export const reasonField = (required = true) =>
  h(
    "label",
    { class: "reason" },
    required ? "Reason" : "Reason (optional)",
    h("input", { name: "reason", required, maxlength: 500, pattern: ".*\\S.*", autocomplete: "off" }),
  );

async function scheduleWarning(path) {
  const { sendWarning } = await import("./schedule_readiness.js"); // most pages never need it
  return sendWarning([await get(path)]);
}

/** The button for an action that the console has offered. */
export function offerButton(offer, onDone) {
  const { label, path, body, subject } = offer;
  if (offer.question) return writtenOfferButton(offer, onDone);
  const options = { subject: subject || undefined, onDone };
  if (path.endsWith("/reject")) return rejectButton(label, path, body, options);
  const pipeline = PIPELINE_SIGNALS.exec(path)?.[1];
  return planButton(label, path, body, { details: pipeline && approvalDetails(pipeline, body.name), ...options });
}

/** The button that rejects the results of a pipeline. Enter confirms it, once a reason has been typed. */
export const rejectButton = (label, path, body, options) =>
  planButton(label, path, body, { fields: reasonField, isForm: true, ...options });

const writtenOfferButton = ({ label, path, body, question, changes, effect, arguments: args, subject }, onDone) =>
  actionButton(label, path, body, {
    question,
    details: async () => {
      if (path === RETRY)
        return Promise.all([
          deadJobList(body.match.queue[0]),
          checkedJobChange("retry", path, body, changes[0][0], "dead"),
        ]);
      if (path.endsWith("/backfill/outdated")) return recomputationPlan(path, body);
      const schedule = SCHEDULE_RUN.exec(path)?.[1];
      return [
        changes.length > 0 && beforeAndAfter([...changes, ...argumentRows(args)], effect),
        schedule && (await scheduleWarning(schedule)),
      ];
    },
    subject: subject || undefined,
    onDone,
  });

/** The button that lets a pipeline do without a failed job. */
export const giveUpButton = (id, rows, onDone) =>
  planButton(
    "Skip job",
    `/api/v1/jobs/${id}/give-up`,
    {},
    {
      details: () => beforeAndAfter(rows),
      fields: reasonField,
      rights: "/api/v1/pipelines",
      onDone,
    },
  );
