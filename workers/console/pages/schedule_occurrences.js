// Selects occurrences in the list of a day, and sends, skips, moves or restores them after a preview.

import { get, isAllowed, post, withoutEffect } from "./api.js";
import { askToConfirm, beforeAndAfter, errorText, isSecondClick, notify } from "./components.js";
import { addDays, formatDay, wallTime } from "./dates.js";
import { h } from "./dom.js";
import { formatNumber, plural } from "./format.js";
import { apiPath } from "./schedule_actions.js";
import { sentence, warningLines } from "./schedule_questions.js";

const PATH = "/api/v1/bulk/occurrences";
const ANSWER_MS = 600_000; // an action can cover 20,000 schedules
const ROWS_SHOWN = 8;
const ACTIONS = {
  send: {
    label: "Send now",
    done: "started",
    effect: "These occurrences are sent now, with the current text. You cannot undo this.",
  },
  skip: {
    label: "Skip",
    done: "skipped",
    effect: "These occurrences are not sent. Other occurrences are not affected.",
  },
  move: {
    label: "Move…",
    done: "moved",
    effect: "These occurrences are sent at the new time only. The schedules do not change.",
  },
  restore: { label: "Restore", done: "restored", effect: "These occurrences are no longer skipped or moved." },
};
const ROW_ACTIONS = {
  planned: ["skip", "move"],
  paused: ["move"],
  skipped: ["send", "move"],
  failed: ["send", "move"],
  expired: ["send", "move"],
  missed: ["send", "move"],
  cancelled: ["send", "move"],
};

const selected = new Set(); // also on other pages of the list
let filters = "";
let isBusy = false;

/** Forget the selection when the list changes, so that nobody acts on what it no longer shows. */
export function selectWithin(newFilters) {
  if (filters !== newFilters) selected.clear();
  filters = newFilters;
}

const isSelectable = (line) =>
  Boolean(line.occurrence) && !line.moved_to_unix_ms && !line.is_removed && isAllowed(`${apiPath(line)}/skip`);

export function selectionColumn(lines, draw) {
  const box = (label, some) => {
    const onchange = ({ target }) => {
      for (const line of some) selected[target.checked ? "add" : "delete"](line.occurrence);
      draw();
    };
    const checked = some.length > 0 && some.every((line) => selected.has(line.occurrence));
    return h("input", { type: "checkbox", "aria-label": label, checked, onchange });
  };
  return [
    box("Select all on this page", lines.filter(isSelectable)),
    (line) => isSelectable(line) && box(`Select ${line.name}`, [line]),
    "mark",
  ];
}

export function selectionBar(page, tools) {
  return h(
    "div",
    { class: "acts bulk", "data-key": "bulk" },
    button(`Select all ${formatNumber(page.count)}`, tools, selectAll),
    button("Select none", tools, async () => selected.clear(), !selected.size),
    h("small", { role: "status" }, `${formatNumber(selected.size)} selected`),
    Object.entries(ACTIONS).map(([action, { label }]) =>
      button(label, tools, () => act(action, [...selected], page), !selected.size),
    ),
  );
}

/** The buttons that fit the outcome of one line. */
export function rowButtons(line, page, tools) {
  const isRestorable = line.outcome === "skipped" && !line.note && line.due_unix_ms > Date.now();
  const actions = isRestorable ? ["restore"] : (ROW_ACTIONS[line.outcome] ?? []);
  return (
    isSelectable(line) &&
    actions.map((action) => button(ACTIONS[action].label, tools, () => act(action, [line.occurrence], page)))
  );
}

function button(label, { draw, refresh }, work, isDisabled = false) {
  const onclick = async (event) => {
    if (isSecondClick(event)) return;
    isBusy = true;
    draw();
    await work().catch((error) => notify(errorText(error), "bad"));
    isBusy = false;
    draw();
    refresh();
  };
  return h("button", { type: "button", class: "small", onclick, disabled: isBusy || isDisabled }, label);
}

async function selectAll() {
  const asked = filters;
  const lines = [];
  let after = "";
  do {
    const page = await get(`/api/v1/due-times?${asked}&${new URLSearchParams({ limit: "1000", after })}`);
    lines.push(...page.due_times.filter(isSelectable));
    after = page.after;
  } while (after);
  if (asked === filters) for (const line of lines) selected.add(line.occurrence);
}

/** Only the occurrences that the preview has accepted are sent to the server. The others stay selected. */
async function act(action, occurrences, { day, zone }) {
  const body = { action, occurrences, zone, again: false, to: null };
  if (action === "move") {
    body.to = await askForTime(occurrences.length, day, zone);
    if (!body.to) return;
  }
  const readPreview = () => post(`${PATH}/preview`, body, ANSWER_MS).catch(withoutEffect);
  let preview = await readPreview();
  // A repetition is only offered by itself, so that it cannot slip into a resend of failures.
  if (!preview.done.length && preview.rejected.every((outcome) => outcome.needs_again)) {
    body.again = true;
    preview = await readPreview();
  }
  const { done, effect } = ACTIONS[action];
  if (!preview.done.length) return notify(`Nothing can be ${done}. ${rejections(preview).join(" ")}`, "bad");
  const label = `${sentence(action)} ${plural(preview.done.length, "occurrence")}${body.again ? " again" : ""}`;
  const answers = await askToConfirm(
    `${label}?`,
    label,
    beforeAndAfter(previewRows(preview.done, action, zone), effect),
    preview.rejected.length > 0 && [
      h("p", null, `${plural(preview.rejected.length, "occurrence")} will not be ${done}:`),
      h(
        "ul",
        { class: "listed" },
        rejections(preview).map((text) => h("li", null, text)),
      ),
    ],
    warningLines(preview.warnings.slice(0, ROWS_SHOWN)),
    body.again &&
      h(
        "label",
        { class: "choice bad" },
        h("input", { type: "checkbox", required: true }),
        "These may have been delivered already. Send them a second time.",
      ),
    h("label", null, "Reason (saved in the history)", h("input", { name: "why", maxlength: 1000, dir: "auto" })),
  );
  if (!answers) return;
  const agreed = preview.done.map((outcome) => outcome.occurrence);
  const result = await post(PATH, { ...body, ...answers, occurrences: agreed }, ANSWER_MS);
  for (const outcome of result.done) selected.delete(outcome.occurrence);
  const remarks = [...rejections(result), ...result.warnings.slice(0, 1)];
  notify(
    [`${plural(result.done.length, "occurrence")} ${done}.`, ...remarks].join(" "),
    remarks.length ? "bad" : "good",
  );
}

async function askForTime(count, day, zone) {
  const answers = await askToConfirm(
    `Move ${plural(count, "occurrence")} to when?`,
    "Preview",
    h("label", null, "New day", h("input", { type: "date", name: "day", value: addDays(day, 1), required: true })),
    h(
      "label",
      null,
      `New time in ${zone} (leave empty to keep the current times)`,
      h("input", { type: "time", name: "time" }),
    ),
  );
  return answers && [answers.day, answers.time].filter(Boolean).join("T");
}

function previewRows(outcomes, action, zone) {
  const moment = (unixMs) => {
    const local = wallTime(unixMs, zone);
    return `${formatDay(local.slice(0, 10))}, ${local.slice(11, 16)}`;
  };
  const row = (outcome) => [
    [h("bdi", null, outcome.title || outcome.name), h("small", { dir: "auto" }, outcome.text)],
    moment(outcome.before_unix_ms),
    { send: "Sent now", skip: "Skipped" }[action] ?? moment(outcome.after_unix_ms),
  ];
  const more = outcomes.length - ROWS_SHOWN;
  return [...outcomes.slice(0, ROWS_SHOWN).map(row), more > 0 && [`and ${formatNumber(more)} more`, "", ""]];
}

/** One sentence for each reason. */
function rejections({ rejected }) {
  const byReason = new Map();
  for (const { reason, name, title } of rejected) {
    if (!byReason.has(reason)) byReason.set(reason, []);
    byReason.get(reason).push(title || name);
  }
  return [...byReason].slice(0, ROWS_SHOWN).map(([reason, names]) => {
    const more = names.length > 1 ? ` and ${formatNumber(names.length - 1)} more` : "";
    return `${names[0]}${more}: ${sentence(reason)}.`;
  });
}
