// The actions on jobs, and the report of one that was applied to all jobs of a search.

import { notify } from "./components.js";
import { formatNumber, plural } from "./format.js";

export const COUNTED = ["held", "ready", "later", "parked", "dead"];
export const STATES = [...COUNTED, "done", "cancelled", "expired"];
export const ACTIONS = {
  retry: ["dead"],
  cancel: ["held", "ready", "later", "parked"],
  delete: STATES.filter((state) => state !== "held"),
};

export const verbOf = (action) => action[0].toUpperCase() + action.slice(1);

/** The `done` option of a button that acts on a search or an error group. */
export const searchReport =
  (verb) =>
  ({ done, refused, warnings, descendants = 0, spared = 0, dead = 0 }, { details: { count } }) => {
    const changes = [
      plural(done, "job"),
      descendants > 0 && plural(descendants, "descendant"),
      dead > 0 && `${plural(dead, "dead job")} excluded from retries`,
    ].filter(Boolean);
    const problems = [
      spared > 0 && `${formatNumber(spared)} spared`,
      refused.length > 0 && `${formatNumber(refused.length)} rejected (${refused[0].error})`,
      done < count &&
        !refused.length &&
        `${formatNumber(count - done)} skipped because they started or changed after they were counted`,
      warnings[0],
    ].filter(Boolean);
    notify(`${verb}: ${[...changes, ...problems].join(", ")}`, problems.length ? "bad" : "good");
  };
