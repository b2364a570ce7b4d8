// Buttons and fields of dialogs that several pages share.

import { labelOf, valueText } from "./argument_fields.js";
import { searchReport } from "./bulk_jobs.js";
import { beforeAndAfter, facts } from "./components.js";
import { h } from "./dom.js";
import { planButton } from "./plan_dialog.js";
import { approvalDetails } from "./run_questions.js";

export const RETRY = "/api/v1/bulk/jobs/retry";
const PIPELINE_SIGNALS = /^(\/api\/v1\/pipelines\/\w+)\/signals$/;
const SCHEDULE_RUN = /^\/api\/v1\/schedules\/[^/]+\/run$/;

/** The arguments of a job as rows of a question. */
export const argumentRows = (args) =>
  Object.entries(args ?? {})
    .filter(([name]) => !name.startsWith("@"))
    .map(([name, value]) => [labelOf(name), valueText(value)]);

/** The field of a question for the reason of a decision. */
export const reasonField = (required = true) =>
  h(
    "label",
    { class: "reason" },
    required ? "Reason" : "Reason (optional)",
    h("input", { name: "reason", required, maxlength: 500, pattern: ".*\\S.*", autocomplete: "off" }),
  );

/** Imported only when it is used, because most pages never need it. */
const runDetails = async (plan) => (await import("./schedule_actions.js")).runDetails(plan);

/** The button for an action that the console has offered. */
export function offerButton({ label, path, body, subject }, onDone) {
  const options = { subject: subject || undefined, onDone };
  if (path.endsWith("/reject")) return rejectButton(label, path, body, options);
  if (path === RETRY) {
    const [queue] = body.match.queue;
    const details = () => facts(["Queue", queue]);
    return planButton(label, path, body, { details, done: searchReport("Retry"), queue, ...options });
  }
  const pipeline = PIPELINE_SIGNALS.exec(path)?.[1];
  const details = pipeline ? approvalDetails(pipeline, body.name) : SCHEDULE_RUN.test(path) ? runDetails : null;
  return planButton(label, path, body, { details, ...options });
}

/** The button that rejects the results of a pipeline. Enter confirms it, once a reason has been typed. */
export const rejectButton = (label, path, body, options) =>
  planButton(label, path, body, { fields: reasonField, isForm: true, ...options });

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
