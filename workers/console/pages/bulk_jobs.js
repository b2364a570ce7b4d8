// The actions on jobs, and the report of one that was applied to all jobs of a search.

import { notify } from "./components.js";
import { formatNumber, plural } from "./format.js";

export const COUNTED = ["held", "ready", "later", "parked", "dead"];
/** A queue has only one count for these states, which it calls `done`. */
export const ENDED = ["done", "cancelled", "expired"];
export const STATES = [...COUNTED, ...ENDED];
export const ACTIONS = {
  retry: ["dead"],
  cancel: ["held", "ready", "later", "parked"],
  delete: STATES.filter((state) => state !== "held"),
};

export const verbOf = (action) => action[0].toUpperCase() + action.slice(1);

/** What a bulk action has changed, and its problems, as two lists of phrases.
 * @param {Record<string, any>} action as in /bulk/actions; `counted` must be 0 unless it has finished */
export function describeCounts({ done, descendants, dead, spared, refused, refusal, warning, counted }) {
  const skipped = counted - done - refused;
  const changes = [
    plural(done, "job"),
    descendants > 0 && plural(descendants, "descendant"),
    dead > 0 && `${plural(dead, "dead job")} excluded from retries`,
  ];
  const problems = [
    spared > 0 && `${formatNumber(spared)} spared`,
    refused > 0 && `${formatNumber(refused)} rejected (${refusal})`,
    skipped > 0 && `${formatNumber(skipped)} skipped because they started or changed after they were counted`,
    warning,
  ];
  return { changes: changes.filter(Boolean), problems: problems.filter(Boolean) };
}

/** The `done` option of a button that acts on a search or an error group. */
export const searchReport =
  (verb) =>
  ({ refused, warnings, ...counts }, { details }) => {
    const { changes, problems } = describeCounts({
      ...counts,
      refused: refused.length,
      refusal: refused[0]?.error,
      warning: warnings[0],
      counted: details.count,
    });
    notify(`${verb}: ${[...changes, ...problems].join(", ")}`, problems.length ? "bad" : "good");
  };
