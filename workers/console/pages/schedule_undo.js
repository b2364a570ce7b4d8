// What can be taken back: the actions on many schedules, and the removed schedules.

import { get, isAllowed } from "./api.js";
import {
  absoluteTime,
  actionButton,
  askToConfirm,
  change,
  emptyText,
  errorText,
  isSecondClick,
  link,
  notify,
  table,
} from "./components.js";
import { h } from "./dom.js";
import { formatNumber, plural } from "./format.js";
import { actionDetails, apiPath, nameOf, reported } from "./schedule_actions.js";
import { previewDetails, readPreview } from "./schedule_questions.js";

const NAMES_SHOWN = 3;
const NOUNS = { remove: "removal", resume: "resumption" };
const STATES = {
  running: "still running",
  interrupted: "interrupted: partly done",
  "rolled back": "failed, and changed nothing",
};

export async function loadTaken(shown, after) {
  const path = shown === "removed" ? "/api/v1/removed-schedules" : "/api/v1/schedule-actions";
  return { shown, ...(await get(after ? `${path}?after=${encodeURIComponent(after)}` : path)) };
}

export function viewTaken({ shown, actions, schedules, count, after }, { refresh }) {
  return [
    actions ? actionTable(actions, refresh) : removedTable(schedules, count, refresh),
    after && h("p", null, link(`/schedules?${new URLSearchParams({ view: shown, after })}`, "Older →")),
  ];
}

export function actionTable(actions, refresh) {
  if (!actions.length) return emptyText("There were no bulk actions in the last 30 days.");
  const names = ({ names, count }) => [
    names.slice(0, NAMES_SHOWN).map((name, at) => [at > 0 && ", ", link(`/schedules/${name}`, name)]),
    count > NAMES_SHOWN && ` and ${formatNumber(count - NAMES_SHOWN)} more`,
  ];
  const undo = ({ id, what, count, by, user, state, undone_by: undone }) =>
    undone
      ? "undone"
      : ["done", "interrupted"].includes(state) &&
        undoActionButton(
          `/api/v1/schedule-actions/${id}/undo`,
          `Undo the ${NOUNS[what] ?? what} of ${plural(count, "schedule")} by ${by || user}?`,
          refresh,
        );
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
          link(`/schedules/${each.name}`, h("bdi", null, each.title || each.name)),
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

/** A button that shows what a version would change, and restores it unless somebody has edited the schedule since.
 *
 * @param {string} label
 * @param {any} schedule
 * @param {{to?: number, revision: number}} body
 * @param {Record<string, any>} options those of `actionButton`, and a `remark` for the question */
export function restoreButton(label, schedule, body, { remark = "", ...options } = {}) {
  const path = `${apiPath(schedule)}/undo`;
  const details = async () => {
    const preview = await readPreview(nameOf(schedule), path, { to: body.to });
    return [previewDetails(preview, { mayStopRuns: false }), remark && h("p", null, remark)];
  };
  const what = body.revision && body.to ? `version ${body.to} of ${nameOf(schedule)}` : nameOf(schedule);
  return actionButton(label, path, body, {
    question: `Restore ${what}?`,
    details,
    subject: nameOf(schedule),
    ...options,
  });
}

function undoActionButton(path, question, refresh) {
  const onclick = async (event) => {
    if (isSecondClick(event)) return;
    try {
      const answers = await askToConfirm(question, "Undo", previewDetails(await readPreview("the undo", path)));
      if (answers) reported("Undo", await change("the undo", path, answers));
    } catch (error) {
      notify(errorText(error), "bad");
    }
    refresh();
  };
  return isAllowed("/api/v1/schedules") && h("button", { type: "button", onclick }, "Undo");
}

/** The button for what the activity offers to take back a change of schedules. */
export function undoOfferButton({ label, path, body, question }, name, refresh) {
  if (path.startsWith("/api/v1/schedule-actions/")) return undoActionButton(path, question, refresh);
  if (path.endsWith("/undo")) return restoreButton(label, { name }, body, { question, onDone: refresh });
  return actionButton(label, path, body, { question, details: () => actionDetails("resume", [name]), onDone: refresh });
}
