// What the list of schedules and the page of one schedule both offer and say.

import { labelOf, valueText } from "./argument_fields.js";
import { absoluteTime, badge, beforeAndAfter, errorText, notify } from "./components.js";
import { h } from "./dom.js";
import { chosenName, formatNumber, plural, scheduleLabel } from "./format.js";
import { confirmPlan, planButton } from "./plan_dialog.js";
import { isPipeline } from "./schedule_parts.js";
import { changeDetails, choice, isPaused } from "./schedule_questions.js";
import { isOverdue, sendWarning } from "./schedule_readiness.js";

const BULK = "/api/v1/bulk/schedules";
const WITH_ENTER = ["skip", "pause"]; // Enter confirms these
const STOPS = ["pause", "remove"];
const LABELS = {
  skip: "Skip next run",
  until: "Pause until then",
  pause: "Pause",
  unskip: "Undo skips",
  resume: "Resume",
  remove: "Remove",
};

/** A schedule as messages name it. */
export function nameOf(schedule) {
  const [label, name] = [scheduleLabel(schedule), chosenName(schedule)];
  return label === schedule.name ? `schedule ${label}` : `“${label}”${name && ` (${name})`}`;
}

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
export const whyField = () =>
  h("label", null, "Reason (saved in the history)", h("input", { name: "why", maxlength: 1000, dir: "auto" }));

/** The options of the dialog for an action; with `time`, it has that field. */
const dialogOf = (action, time = null) => ({
  fields: () => [time?.(), STOPS.includes(action) && whyField()],
  details: (plan) => changeDetails(plan, { stops: STOPS.includes(action) }),
  isForm: Boolean(time) || WITH_ENTER.includes(action),
});

const bodyOf = (action) => (STOPS.includes(action) ? { stop_runs: true } : {});

/** The button that pauses, resumes, skips or removes one schedule, or undoes its skips.
 * @param {string} action
 * @param {any} schedule
 * @param {Record<string, any>} options those of `planButton`, a `label`, and a field for a `time` */
export const switchButton = (action, schedule, { label = LABELS[action], time = null, ...options }) =>
  planButton(label, `${apiPath(schedule)}/${action}`, bodyOf(action), {
    ...dialogOf(action, time),
    subject: nameOf(schedule),
    ...options,
  });

export const pauseOrResume = (schedule, refresh, style = "") =>
  switchButton(isPaused(schedule) ? "resume" : "pause", schedule, { style, onDone: refresh });

/** A pause until a time; for a schedule that is paused, another end of its pause. */
export function pauseUntilButton(schedule, refresh, style = "") {
  const [action, label, name] = isPaused(schedule)
    ? ["resume", "Resume later…", "at"]
    : ["pause", "Pause until…", "until"];
  const time = () => timeField(`Resume at this time, in ${schedule.rule.zone}`, name);
  return switchButton(action, schedule, { label, time, style, onDone: refresh });
}

/** The arguments of the run that a plan starts, and a warning if no worker can run it. */
export async function runDetails({ details }) {
  if (!details) return null;
  const rows = Object.entries(details.arguments)
    .filter(([name]) => !name.startsWith("@codec."))
    .map(([name, value]) => [labelOf(name), valueText(value)]);
  return [beforeAndAfter(rows), await sendWarning([details])];
}

export function runButton(schedule, onDone, style = "") {
  const last = schedule.last_run ?? schedule.activity?.runs.at(-1);
  const isUnsent = isOverdue(schedule) || schedule.missed_unix_ms || ["failed", "expired"].includes(last?.state);
  const verb = isUnsent && !isPipeline(schedule.runs) ? "Send" : "Run"; // a resend has one name on all pages
  const subject = nameOf(schedule);
  let offersAgain = false; // the choice stays, although it changes the plan
  const details = async (plan) => {
    offersAgain ||= Boolean(plan.details?.is_partly_sent);
    return [await runDetails(plan), offersAgain && choice("again", "Send it to everybody again", false)];
  };
  const options = { details, subject, done: `A run of ${subject} is queued`, style, onDone };
  return planButton(`${verb} now`, `${apiPath(schedule)}/run`, { repair: true }, options);
}

export const stopRunsButton = (schedule, onDone) =>
  planButton("Stop runs", `${apiPath(schedule)}/stop-runs`, {}, { subject: nameOf(schedule), style: "small", onDone });

/** Ask, and then act on many schedules; return the answer, or null if nothing was done. */
export function actOnMany(chosen, names) {
  const action = chosen === "until" ? "pause" : chosen;
  const time = () => timeField("Resume at this time, in the time zone of each schedule", "until");
  const options = {
    ...dialogOf(action, chosen === "until" ? time : null),
    subject: plural(names.length, "schedule"),
    done: (answer) => reportOutcomes(LABELS[chosen], answer),
  };
  return confirmPlan(LABELS[chosen], BULK, { action, names, ...bodyOf(action) }, options);
}

/** Say what an action on many has done. */
export function reportOutcomes(label, answer) {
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
}
