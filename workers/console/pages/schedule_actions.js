// What the list of schedules and the page of one schedule both offer and say.

import { post } from "./api.js";
import { labelOf, valueText } from "./argument_fields.js";
import {
  absoluteTime,
  actionButton,
  askInForm,
  askToConfirm,
  badge,
  beforeAndAfter,
  change,
  errorText,
  notify,
} from "./components.js";
import { h } from "./dom.js";
import { formatNumber, plural } from "./format.js";
import { isPipeline } from "./schedule_parts.js";
import {
  isPaused,
  previewDetails,
  readPreview,
  sends,
  sentence,
  unendedRuns,
  warningLines,
} from "./schedule_questions.js";
import { isOverdue, sendWarning } from "./schedule_readiness.js";

const BULK = "/api/v1/bulk/schedules";
const WITH_ENTER = ["skip", "pause"]; // Enter confirms these
const LABELS = {
  skip: "Skip next run",
  until: "Pause until then",
  pause: "Pause",
  resume: "Resume",
  remove: "Remove",
  run: "Run now",
};

/** A schedule as messages name it. */
export const nameOf = ({ name, title }) => (title ? `“${title}” (${name})` : `schedule ${name}`);

export const apiPath = ({ name }) => `/api/v1/schedules/${encodeURIComponent(name)}`;

/** The badge of a schedule that is paused, with the end of the pause if it has one. */
export function pauseBadge({ paused, paused_until_unix_ms: until }, where = undefined) {
  if (paused) return badge("paused");
  return until
    ? [badge("paused"), " ", h("small", null, "until ", absoluteTime(until, where), where && ` in ${where}`)]
    : null;
}

const timeField = (label, name) =>
  h("label", null, label, h("input", { type: "datetime-local", name, required: true }));
const reasonField = () =>
  h("label", null, "Reason (saved in the history)", h("input", { name: "why", maxlength: 1000, dir: "auto" }));

/** The details of the question before an action; with `where`, it asks for the end of a pause in that zone. */
export async function actionDetails(action, names, where = "") {
  const preview = await readPreview(
    names.length === 1 ? `schedule ${names[0]}` : plural(names.length, "schedule"),
    BULK,
    { action, names },
  );
  return [
    previewDetails(preview, { isUntil: Boolean(where), stops: ["pause", "remove"].includes(action) }),
    where && timeField(`Resume at this time, in ${where}`, "until"),
    ["pause", "remove"].includes(action) && reasonField(),
  ];
}

/** The button for an action on one schedule, whose question is made from its preview. */
export const switchButton = (action, schedule, body, options) =>
  actionButton(LABELS[action], `${apiPath(schedule)}/${action}`, body, {
    question: `${LABELS[action]} ${nameOf(schedule)}?`,
    details: () => actionDetails(action, [schedule.name]),
    isForm: WITH_ENTER.includes(action),
    subject: nameOf(schedule),
    ...options,
  });

export function pauseOrResume(schedule, refresh, style = "") {
  const [action, body] = isPaused(schedule) ? ["resume", { revision: schedule.revision }] : ["pause", {}];
  return switchButton(action, schedule, body, { style, onDone: refresh });
}

/** A pause until a time; for a schedule that is paused, another end of its pause. */
export function pauseUntilButton(schedule, refresh, style = "") {
  const [subject, where] = [nameOf(schedule), schedule.rule.zone];
  const options = { subject, style, isForm: true, onDone: refresh };
  if (!isPaused(schedule))
    return actionButton(
      "Pause until…",
      `${apiPath(schedule)}/pause`,
      {},
      {
        question: `Pause ${subject} until when?`,
        details: () => actionDetails("pause", [schedule.name], where),
        ...options,
      },
    );
  const details = () => [
    beforeAndAfter(
      [["State", pauseBadge(schedule, where), "paused until the time below"]],
      `After that, the schedule ${sends(schedule)} again at its usual times.`,
    ),
    timeField(`Resume at this time, in ${where}`, "at"),
  ];
  return actionButton(
    "Resume later…",
    `${apiPath(schedule)}/resume`,
    { revision: schedule.revision },
    {
      question: `When should ${subject} resume?`,
      details,
      ...options,
    },
  );
}

/** A row of the list has only the texts among the arguments. */
export function runButton(schedule, onDone, style = "") {
  const args = schedule.job?.args ?? { ...(schedule.text && { message: schedule.text }), ...schedule.details };
  const rows = Object.entries(args)
    .filter(([name]) => !name.startsWith("@codec."))
    .map(([name, value]) => [labelOf(name), valueText(value)]);
  const path = `${apiPath(schedule)}/run`;
  const body = { revision: schedule.revision, repair: true };
  const details = async () => {
    const { plan, due } = await post(path, { ...body, dry_run: true });
    const [purpose, ...warnings] = plan;
    const obstacle = await sendWarning([schedule]);
    const when = obstacle ? "as soon as a worker can run it" : "now";
    const effect = `The schedule ${sends(schedule)} ${when}${isPaused(schedule) ? ", although it is paused" : ""}. ${sentence(purpose)}.`;
    return [
      obstacle,
      beforeAndAfter([["Starts", schedule.runs], ...rows], effect),
      warningLines(warnings),
      due && h("input", { type: "hidden", name: "due", value: due }), // a colleague may resend it first
    ];
  };
  const last = schedule.last_run ?? schedule.activity?.runs.at(-1);
  const isUnsent = isOverdue(schedule) || schedule.missed_unix_ms || ["failed", "expired"].includes(last?.state);
  const verb = isUnsent && !isPipeline(schedule.runs) ? "Send" : "Run"; // a resend has one name on all pages
  return actionButton(`${verb} now`, path, body, {
    question: `${verb} ${nameOf(schedule)} now?`,
    details,
    subject: nameOf(schedule),
    done: `A run of ${nameOf(schedule)} is queued`,
    style,
    onDone,
  });
}

export function stopRunsButton(schedule, refresh) {
  const unended = schedule.unended_runs;
  const details = () => [
    beforeAndAfter(
      [["Unfinished runs", formatNumber(unended.length), "none"]],
      "Waiting and dead jobs are cancelled. Running jobs are asked to stop, but may still send their messages.",
    ),
    unendedRuns({ unended: unended.slice(-10), unended_count: unended.length }),
  ];
  return actionButton(
    "Stop runs",
    `${apiPath(schedule)}/stop-runs`,
    {},
    {
      question: `Stop the runs of ${nameOf(schedule)}?`,
      details,
      subject: nameOf(schedule),
      style: "small",
      onDone: refresh,
    },
  );
}

/** Ask, and then act on many schedules; return the answer, or null if nothing was sent. */
export async function actOnMany(chosen, names) {
  const [action, where] = chosen === "until" ? ["pause", "the time zone of each schedule"] : [chosen, ""];
  const [label, subject] = [LABELS[chosen], plural(names.length, "schedule")];
  const ask = WITH_ENTER.includes(action) ? askInForm : askToConfirm;
  const answers = await ask(`${label}: ${subject}?`, label, await actionDetails(action, names, where));
  return answers && reported(label, await change(subject, BULK, { action, names, ...answers }));
}

/** Say what an action on many has done, and return its answer. */
export function reported(label, answer) {
  const { done, failed, left, warnings } = answer;
  const [[leftName, why] = []] = Object.entries(left);
  const more = (count) => (count > 1 ? ` (and ${formatNumber(count - 1)} more)` : "");
  const remarks = [
    failed.length > 0 &&
      errorText({ outcome: failed[0].outcome, message: failed[0].error }, failed[0].name) + more(failed.length),
    leftName && `${leftName} was not changed${more(Object.keys(left).length)}: ${why}`,
    warnings.length > 0 && warnings[0] + more(warnings.length),
  ].filter(Boolean);
  notify(
    [`${label}: done for ${plural(done.length, "schedule")}`, ...remarks].join(". "),
    remarks.length ? "bad" : "good",
  );
  return answer;
}
