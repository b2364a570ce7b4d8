// What the list of schedules and the page of one schedule both offer and say.

import { isAllowed } from "./api.js";
import { absoluteTime, actionButton, askToConfirm, badge, change, errorText, notify } from "./components.js";
import { h } from "./dom.js";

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

export function pauseOrResume(schedule, refresh) {
  const options = { subject: nameOf(schedule), onDone: refresh };
  if (!schedule.paused && !schedule.paused_until_unix_ms)
    return actionButton("Pause", `${apiPath(schedule)}/pause`, {}, options);
  const question = `Resume ${nameOf(schedule)}?`;
  return actionButton(
    "Resume",
    `${apiPath(schedule)}/resume`,
    { revision: schedule.revision },
    { question, ...options },
  );
}

/** Ask until when to pause; return the time as the API takes it, or null. `where` names its zone. */
export async function askUntil(subject, where) {
  const field = h("input", { type: "datetime-local", name: "until", required: true });
  const label = h("label", null, `Due again from this time on, in ${where}`, field);
  return (await askToConfirm(`Pause ${subject} until when?`, "Pause until then", label)) ? field.value : null;
}

export function pauseUntilButton(schedule, refresh) {
  const [subject, path] = [nameOf(schedule), `${apiPath(schedule)}/pause`];
  const onclick = async () => {
    const until = await askUntil(subject, schedule.rule.zone);
    if (!until) return;
    try {
      await change(subject, path, { until });
      notify(`Pause until ${until.replace("T", " ")}: done for ${subject}`);
      refresh();
    } catch (error) {
      notify(errorText(error, subject), "bad");
    }
  };
  return isAllowed(path) && h("button", { type: "button", onclick }, "Pause until…");
}
