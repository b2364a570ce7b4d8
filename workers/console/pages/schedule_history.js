// The history of a schedule, in the words of the form.

import { absoluteTime, section } from "./components.js";
import { h } from "./dom.js";
import { sentence } from "./format.js";
import { changeRows } from "./schedule_questions.js";

const VERBS = {
  set: "edited",
  pause: "paused",
  resume: "resumed",
  skip: "skipped",
  move: "occurrence moved",
  restore: "occurrence restored",
  unskip: "skips undone",
  remove: "removed",
  undo: "undone",
};

/** Who made an edit, when, and why. */
export const signature = (edit) => [
  absoluteTime(edit.at_unix_ms),
  ` by ${edit.by || edit.user || "?"}`,
  edit.why && `: ${edit.why}`,
];

/** The edits, newest first. `restore` returns the button for the number of a version. */
export function historyList({ history, removed }, restore) {
  const entry = (edit) => {
    const isOther = removed ? edit.number < history.length - 1 : edit.restore_changes.length > 0;
    return h(
      "li",
      { "data-key": edit.number },
      h(
        "p",
        null,
        h("strong", null, `${edit.number}. ${edit.number === 1 ? "created" : (VERBS[edit.what] ?? edit.what)}`),
        " ",
        signature(edit),
        edit.action && h("small", null, " · part of a bulk action"),
      ),
      changeList(edit),
      edit.is_version && !edit.removed && isOther && restore(edit.number),
    );
  };
  return section("History", h("ol", { class: "history" }, history.toReversed().map(entry)));
}

/** What an edit has changed. */
export function changeList({ settings, times, stops }) {
  const rows = [...(times ? [["When", ...times]] : []), ...changeRows(settings)];
  const lines = [
    ...rows.map(([label, old, fresh]) => [`${label}: `, h("bdi", null, old), " → ", h("bdi", null, fresh)]),
    ...stops.map(sentence),
  ];
  return (
    lines.length > 0 &&
    h(
      "ul",
      { class: "changes" },
      lines.map((each) => h("li", null, each)),
    )
  );
}
