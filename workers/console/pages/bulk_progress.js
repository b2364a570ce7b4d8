// Shows the bulk actions that the console continues by itself, on every page and also after a reload.

import { get } from "./api.js";
import { describeCounts } from "./bulk_jobs.js";
import { link } from "./components.js";
import { h, morph } from "./dom.js";
import { sentence } from "./format.js";

const ASK_MS = 500;
const MISSES_MAX = 20; // the console may be restarting
const STORAGE_KEY = "coord-dismissed-actions";
const DISMISSED_MAX = 100;
const UNKNOWN = "the console no longer reports its progress, for example after a restart";

const followed = new Map(); // by token: {action, misses, ended}, where `ended` resolves `followAction`
let isAsking = false;

const dismissed = () => JSON.parse(localStorage.getItem(STORAGE_KEY) ?? "[]");

function dismiss(token) {
  localStorage.setItem(STORAGE_KEY, JSON.stringify([...dismissed(), token].slice(-DISMISSED_MAX)));
  followed.delete(token);
  draw();
}

/** Show the progress of an action that has begun with the response `first`, and return its last state. */
export async function followAction(token, title, first) {
  const action = { token, title, done: first.done, refused: first.refused.length, ended_unix_ms: 0, error: "" };
  const last = await new Promise((ended) => {
    followed.set(token, { action, misses: 0, ended });
    draw();
    findActions();
  });
  if (!last.error) dismiss(token); // an unfinished action stays until the person dismisses it
  return last;
}

/** Ask for the user's actions, until all of them have ended. */
export async function findActions() {
  if (isAsking) return;
  isAsking = true;
  do {
    const actions = await get("/api/v1/bulk/actions").catch(() => []);
    for (const entry of followed.values()) entry.misses++;
    for (const action of actions.filter(({ token }) => !dismissed().includes(token)))
      followed.set(action.token, { ...followed.get(action.token), action, misses: 0 });
    for (const entry of followed.values()) {
      if (entry.misses > MISSES_MAX && !entry.action.ended_unix_ms)
        entry.action = { ...entry.action, ended_unix_ms: Date.now(), error: UNKNOWN };
      if (entry.action.ended_unix_ms) entry.ended?.(entry.action);
    }
    draw();
    if (isRunning()) await new Promise((resolve) => setTimeout(resolve, ASK_MS));
  } while (isRunning());
  isAsking = false;
}

/** Forget the actions of the previous user. */
export function forgetActions() {
  followed.clear();
  draw();
}

const isRunning = () => [...followed.values()].some(({ action }) => !action.ended_unix_ms);

function line(action) {
  const { token, title, counted, ended_unix_ms: ended, error } = action;
  const state = error ? "unfinished" : ended ? "finished" : "running on the server";
  const { changes, problems } = describeCounts({ ...action, counted: state === "finished" ? counted : 0 });
  const counts = [`${error ? "at least " : ""}${changes[0]} done`, ...changes.slice(1), ...problems];
  return h(
    "p",
    { "data-key": token, class: error || problems.length ? "bad" : "" },
    h(
      "span",
      null,
      h("strong", null, title),
      ` is ${state}: ${counts.join(", ")}.`,
      error && ` ${sentence(error)}. Repeat the action for the remaining jobs.`,
    ),
    ended > 0 && [
      link("/activity", "Activity"),
      h("button", { type: "button", onclick: () => dismiss(token) }, "Dismiss"),
    ],
  );
}

function draw() {
  const lines = [...followed.values()].map(({ action }) => line(action));
  morph(document.getElementById("bulk-actions"), h("div", null, lines));
}
