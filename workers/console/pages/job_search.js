// The filters of a job search: as typed, as the API takes them, and in words.

import { stateLabel } from "./components.js";
import { formatTime } from "./format.js";

// A value ends at its closing quote, or else before the next NAME=. Other quoted text is no condition.
const CONDITION = /"[^"]*"|(?<=^|\s)([\p{L}_][\p{L}\d_.]*)=(?:"([^"]*)"|(.*?)(?=\s+[\p{L}_][\p{L}\d_.]*=|$))/gu;
const LABELS = { queue: "Queue", state: "State", name: "Function", tag: "Tag", worker: "Worker" };

/** The query of a page as the API expects it: "the last hour" becomes a time, and NAME=VALUE an argument. */
export function apiQuery(query) {
  const wanted = new URLSearchParams([...query].filter(([name, value]) => value && !["last", "text"].includes(name)));
  if (query.get("last"))
    wanted.set("since_unix_ms", String(Math.floor((Date.now() - Number(query.get("last"))) / 60000) * 60000));
  const rest = (query.get("text") ?? "").replace(CONDITION, (found, name, quoted, plain) => {
    if (!name) return found;
    wanted.append("argument", `${name}=${quoted ?? plain.trim()}`);
    return "";
  });
  const text = rest.trim().replace(/^"([^"]*=[^"]*)"$/, "$1");
  if (text) wanted.set("text", text);
  return wanted;
}

/** The filters of an API query as [label, text]. */
export function filterRows(wanted) {
  const values = (name) => wanted.getAll(name).map((value) => (name === "state" ? stateLabel(value) : value));
  const argument = (condition) => {
    const [, name, value, star] = condition.match(/^([^=]*)=(.*?)(\*?)$/s);
    return [`Argument ${name}`, `${star ? "begins with" : "is"} “${value}”`];
  };
  return [
    wanted.has("text") && ["Search", `contains “${wanted.get("text")}”`],
    ...wanted.getAll("argument").map(argument),
    ...Object.entries(LABELS).map(([name, label]) => wanted.has(name) && [label, values(name).join(", ")]),
    wanted.has("error") && ["Error", "the selected kind"],
    wanted.has("since_unix_ms") && ["Enqueued since", formatTime(Number(wanted.get("since_unix_ms")))],
    wanted.has("until_unix_ms") && ["Enqueued until", formatTime(Number(wanted.get("until_unix_ms")))],
  ].filter(Boolean);
}
