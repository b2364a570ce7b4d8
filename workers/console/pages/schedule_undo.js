// What can be taken back: the actions on many schedules, and the removed schedules.

import { get } from "./api.js";
import { absoluteTime, emptyText, link, notify, table } from "./components.js";
import { h } from "./dom.js";
import { formatNumber, plural, scheduleLabel } from "./format.js";
import { planButton } from "./plan_dialog.js";
import { apiPath, nameOf, reportOutcomes } from "./schedule_actions.js";
import { changeDetails } from "./schedule_questions.js";

const NAMES_SHOWN = 3;
const STATES = {
  running: "still running",
  interrupted: "interrupted: partly done",
  "rolled back": "failed, and changed nothing",
};

export async function loadTaken(shown, after) {
  const path = shown === "removed" ? "/api/v1/removed-schedules" : "/api/v1/schedule-actions";
  return { shown, ...(await get(after ? `${path}?after=${encodeURIComponent(after)}` : path)) };
}

export function viewTaken({ shown, actions, titles, schedules, count, after }, { refresh }) {
  return [
    actions ? actionTable(actions, titles, refresh) : removedTable(schedules, count, refresh),
    after && h("p", null, link(`/schedules?${new URLSearchParams({ view: shown, after })}`, "Older →")),
  ];
}

export function actionTable(actions, titles, refresh) {
  if (!actions.length) return emptyText("There were no bulk actions in the last 30 days.");
  const names = ({ names, count }) => [
    names
      .slice(0, NAMES_SHOWN)
      .map((name, at) => [
        at > 0 && ", ",
        link(`/schedules/${name}`, h("bdi", null, scheduleLabel({ name, text: titles[name] }))),
      ]),
    count > NAMES_SHOWN && ` and ${formatNumber(count - NAMES_SHOWN)} more`,
  ];
  const undo = ({ id, state, undone_by: undone }) =>
    undone
      ? "undone"
      : ["done", "interrupted"].includes(state) && undoActionButton(`/api/v1/schedule-actions/${id}/undo`, refresh);
  return table(
    "Newest first",
    [
      [
        "action",
        (each) => [
          each.what,
          STATES[each.state] && h("small", { class: "bad" }, STATES[each.state]),
          each.why && h("small", { dir: "auto" }, each.why),
        ],
      ],
      ["schedules", names, "long"],
      ["by", (each) => each.by || each.user],
      ["when", (each) => absoluteTime(each.at_unix_ms)],
      ["", undo, "acts"],
    ],
    actions,
    (each) => each.id,
  );
}

function removedTable(schedules, count, refresh) {
  if (!schedules.length)
    return emptyText("No schedule has been removed. ", link("/schedules", "Show all schedules"), ".");
  return table(
    `${plural(count, "removed schedule")}, newest first`,
    [
      [
        "schedule",
        (each) => [
          link(`/schedules/${each.name}`, h("bdi", null, scheduleLabel(each))),
          h("small", null, each.rule_words),
        ],
      ],
      ["text", (each) => h("bdi", null, each.text), "long"],
      ["removed by", (each) => [each.by, each.why && h("small", { dir: "auto" }, each.why)]],
      ["when", (each) => absoluteTime(each.at_unix_ms)],
      ["", (each) => restoreButton("Restore", each, { revision: 0 }, { onDone: refresh }), "acts"],
    ],
    schedules,
  );
}

/** Say that an edit or an undo is saved, with the warnings that its plan has not shown. */
export function reportSaved(text, { warnings }, { details }) {
  const [warning] = warnings.filter((each) => !details.warnings.includes(each));
  if (warning) notify(`${text}, but ${warning}`, "bad");
  else notify(details.resends ? `${text}, and its run is queued again with the changes` : text);
}

/** A button that restores a version of a schedule.
 *
 * @param {string} label
 * @param {any} schedule
 * @param {{to?: number, revision?: number}} body
 * @param {Record<string, any>} options those of `planButton`, and a `remark` for the dialog */
export function restoreButton(label, schedule, body, { remark = "", ...options } = {}) {
  const subject = nameOf(schedule);
  return planButton(
    label,
    `${apiPath(schedule)}/undo`,
    { ...body, next_period: true },
    {
      details: (plan) => [changeDetails(plan), remark && h("p", null, remark)],
      subject,
      done: (answer, plan) => reportSaved(`${label}: done for ${subject}`, answer, plan),
      ...options,
    },
  );
}

const undoActionButton = (path, onDone) =>
  planButton(
    "Undo",
    path,
    { next_period: true },
    {
      details: (plan) => changeDetails(plan, { mayStopRuns: true }),
      subject: "the undo",
      done: (answer) => reportOutcomes("Undo", answer),
      rights: "/api/v1/schedules",
      onDone,
    },
  );

/** The button for what the activity offers to take back a change of schedules. */
export function undoOfferButton({ label, path, body }, schedule, onDone) {
  if (path.startsWith("/api/v1/schedule-actions/")) return undoActionButton(path, onDone);
  if (path.endsWith("/undo")) return restoreButton(label, schedule, body, { onDone });
  return planButton(label, path, body, { details: changeDetails, subject: nameOf(schedule), onDone });
}
