// The recorded edits of a setting, with buttons to undo them.

import { absoluteTime, table } from "./components.js";
import { valueText } from "./coordination.js";
import { offerButton } from "./questions.js";

const plainText = ({ form, value }) => value || `(${form === "text" ? "empty" : form})`;

/** A table of `edits`, which are sorted newest first. */
export function settingHistory(key, edits, onUndone) {
  const [current] = edits;
  const undoButton = ({ number, restores }) =>
    restores &&
    offerButton(
      {
        label: "Undo",
        path: "/api/v1/settings/undo",
        body: { key, number, if_revision: current.revision },
        question: `Restore the value from before edit ${number}?`,
        changes: [[key, plainText(current.value), plainText(restores)]],
        effect: "Running programs will use this value immediately.",
        arguments: {},
        subject: `setting ${key}`,
      },
      onUndone,
    );
  const columns = [
    ["edit", (edit) => edit.number, "number"],
    ["value", ({ value }) => (value.form === "deleted" ? plainText(value) : valueText(value)), "value"],
    ["by", (edit) => edit.by || "unknown"],
    ["time", (edit) => (edit.unix_ms ? absoluteTime(edit.unix_ms) : "")],
    ["action", undoButton],
  ];
  return table("Edits of this setting", columns, edits, (edit) => edit.number);
}
