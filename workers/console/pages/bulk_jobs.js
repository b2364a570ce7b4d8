// Retries, cancels or deletes all jobs that match a search, and says in the question which ones these are.

import { get, post, withoutEffect } from "./api.js";
import { askToConfirm, errorText, facts, keepFocus, notify, stateLabel } from "./components.js";
import { h } from "./dom.js";
import { formatNumber, plural } from "./format.js";
import { filterRows } from "./job_search.js";
import { checkedJobChange, functionList, RETRY } from "./questions.js";

export const COUNTED = ["held", "ready", "later", "parked", "dead"];
export const STATES = [...COUNTED, "done", "cancelled", "expired"];
export const ACTIONS = {
  retry: ["dead"],
  cancel: ["held", "ready", "later", "parked"],
  delete: STATES.filter((state) => state !== "held"),
};

export const verbOf = (action) => action[0].toUpperCase() + action.slice(1);
export const statesText = (states) => [...new Set(states)].map(stateLabel).join(", ");

/** Count the jobs of an API query by function. Later changes of jobs have a higher `revision`. */
async function countMatches(wanted, showProgress) {
  const asked = new URLSearchParams([...wanted, ["by_function", "true"]]);
  const functions = new Map();
  let total = 0;
  do {
    const part = await get(`/api/v1/bulk/jobs/count?${asked}`).catch(withoutEffect);
    if (!asked.has("until_revision")) asked.set("until_revision", String(part.revision));
    for (const [name, count] of Object.entries(part.functions)) functions.set(name, (functions.get(name) ?? 0) + count);
    total += part.count;
    asked.set("after", part.after);
    showProgress(`Counting… ${plural(total, "job")}`);
  } while (asked.get("after"));
  return { total, functions, revision: Number(asked.get("until_revision")) };
}

/** Count the jobs of an API query, ask, and then change those that are still as they were counted.
 * @param {"retry" | "cancel" | "delete"} action */
export async function actOnAll(pressed, action, search, refresh) {
  const wanted = new URLSearchParams(search);
  const states = ACTIONS[action].filter((state) => !search.has("state") || search.getAll("state").includes(state));
  wanted.delete("after");
  wanted.delete("state");
  const filters = filterRows(wanted);
  for (const state of states) wanted.append("state", state);
  const ownLabel = pressed.textContent;
  const showProgress = (text) => (pressed.textContent = text);
  pressed.busy = pressed.disabled = true;
  try {
    const { total, functions, revision } = await countMatches(wanted, showProgress);
    showProgress(ownLabel);
    if (!total) return notify(`There are no jobs to ${action}.`);
    const match = {
      ...Object.fromEntries(wanted),
      ...Object.fromEntries(["state", "queue", "argument"].map((name) => [name, wanted.getAll(name)])),
      ...Object.fromEntries(["since_unix_ms", "until_unix_ms"].map((name) => [name, Number(wanted.get(name))])),
      until_revision: revision,
    };
    const label = `${verbOf(action)} ${plural(total, "job")}`;
    const details = [
      h("div", { class: "matching" }, facts(...filters, !wanted.has("queue") ? ["Queue", "all queues"] : [])),
      functionList(functions),
      await checkedJobChange(
        action,
        RETRY,
        { match },
        plural(total, "job"),
        states.length === ACTIONS.delete.length ? "any state except running" : statesText(states),
      ),
    ];
    if (await askToConfirm(`${label}?`, label, details)) await changeAll(action, match, total, showProgress);
  } catch (error) {
    notify(errorText(error), "bad");
  } finally {
    pressed.busy = pressed.disabled = false;
    showProgress(ownLabel);
    keepFocus(pressed);
    refresh();
  }
  return undefined;
}

/** @param {"retry" | "cancel" | "delete"} action */
async function changeAll(action, match, total, showProgress) {
  const refused = [];
  let done = 0;
  let after = "";
  do {
    const response = await post(`/api/v1/bulk/jobs/${action}`, { match, after });
    done += response.done;
    refused.push(...response.refused);
    after = response.after;
    showProgress(`${plural(done, "job")}…`);
  } while (after);
  const changed = total - done - refused.length;
  const parts = [
    plural(done, "job"),
    refused.length > 0 && `${formatNumber(refused.length)} rejected (${refused[0].error})`,
    changed > 0 && `${formatNumber(changed)} skipped because they changed after they were counted`,
  ];
  notify(`${verbOf(action)}: ${parts.filter(Boolean).join(", ")}`, done < total ? "bad" : "good");
}
