// The filters of a job search: as typed, as the API takes them, and in words.

import { stateLabel } from "./components.js";
import { formatTime } from "./format.js";

const LABELS = { queue: "Queue", state: "State", name: "Function", tag: "Tag", worker: "Worker" };

/** The query of a page as the API expects it: "the last hour" becomes a time, and blank filters are dropped. */
export function apiQuery(query) {
  const wanted = new URLSearchParams(
    [...query]
      .filter(([name, value]) => value.trim() && name !== "last")
      .map(([name, value]) => [name === "text" ? "search" : name, value.trim()]),
  );
  if (query.get("last"))
    wanted.set("since_unix_ms", String(Math.floor((Date.now() - Number(query.get("last"))) / 60000) * 60000));
  return wanted;
}

/** The filters of an API query as the `match` of a request body. */
export function matchOf(wanted) {
  const match = {};
  for (const name of new Set(wanted.keys()))
    if (["state", "queue", "argument"].includes(name)) match[name] = wanted.getAll(name);
    else if (name.endsWith("_unix_ms")) match[name] = Number(wanted.get(name));
    else if (name === "retrying") match[name] = wanted.get(name) === "true";
    else if (name !== "after") match[name] = wanted.get(name);
  return match;
}

/** The filters of an API query as [label, text]. */
export function filterRows(wanted) {
  const values = (name) => wanted.getAll(name).map((value) => (name === "state" ? stateLabel(value) : value));
  return [
    wanted.has("search") && ["Search", `“${wanted.get("search")}”`],
    ...wanted.getAll("argument").map((condition) => ["Argument", condition]),
    ...Object.entries(LABELS).map(([name, label]) => wanted.has(name) && [label, values(name).join(", ")]),
    wanted.has("retrying") && ["State", "retrying"],
    (wanted.has("error") || wanted.has("message")) && ["Error", wanted.get("message") ?? "the selected kind"],
    wanted.has("since_unix_ms") && ["Enqueued since", formatTime(Number(wanted.get("since_unix_ms")))],
    wanted.has("until_unix_ms") && ["Enqueued until", formatTime(Number(wanted.get("until_unix_ms")))],
  ].filter(Boolean);
}
