// The recorded edits of a setting, with buttons to undo them.

import { absoluteTime, table } from "./components.js";
import { valueText } from "./coordination.js";
import { planButton } from "./plan_dialog.js";

/** A table of `edits`, which are sorted newest first. */
export function settingHistory(key, edits, onUndone) {
  const undoButton = ({ number, restores }) =>
    restores &&
    planButton("Undo", "/api/v1/settings/undo", { key, number }, { subject: `setting ${key}`, onDone: onUndone });
  const columns = [
    ["edit", (edit) => `Edit ${edit.number}`, "short"],
    ["value", ({ value }) => (value.form === "deleted" ? "(deleted)" : valueText(value)), "value"],
    ["by", (edit) => edit.by || "unknown"],
    ["time", (edit) => (edit.unix_ms ? absoluteTime(edit.unix_ms) : "")],
    ["", undoButton, "acts"],
  ];
  return table("Edits of this setting", columns, edits, (edit) => edit.number);
}
