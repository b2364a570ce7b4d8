// Between a schedule and the texts in its form. Only the fields that differ from the schedule are sent.

import { browserZone, dateTimeField } from "./format.js";
import { parseJson, toJson } from "./json.js";

export const NEW_RULE = { type: "cron", line: "0 8 * * MON-FRI", zone: browserZone };

/** For each field of the calendar, its setting. */
const CALENDAR = {
  first_day: (text) => ({ first_day: text || null }),
  last_day: (text) => ({ last_day: text || null }),
  exclude: (text) => ({ exclude: text.split(/[\s,;]+/).filter(Boolean) }),
  holidays: (text) => ({ holidays: text }),
  days: (text) => ({ working_days: text === "working" }),
};
/** The same for all fields that are not sent as they are. */
const SETTINGS = {
  ...CALENDAR,
  type: () => ({}),
  line: (text) => ({ cron: text }),
  seconds: (text) => ({ every: Number(text) }),
  at: (text) => ({ at: new Date(text).toISOString() }),
  args: (text) => ({ args: parseJson(text || "{}") }),
  params: (text) => ({ params: parseJson(text || "{}") }),
  cancel: (text) => ({ hard_cancel: text === "hard" }),
};
const WHEN = ["line", "seconds", "at"];

export const RULE_FIELDS = ["type", "zone", ...WHEN, ...Object.keys(CALENDAR)];

/** The texts that the form starts with. */
export function fieldsOf(schedule) {
  const rule = schedule.rule ?? NEW_RULE;
  return {
    type: rule.type,
    line: rule.line ?? NEW_RULE.line,
    seconds: String((rule.interval_ms ?? 3_600_000) / 1000),
    at: rule.at_unix_ms ? dateTimeField(rule.at_unix_ms) : "",
    zone: rule.zone,
    first_day: rule.calendar?.first_day ?? "",
    last_day: rule.calendar?.last_day ?? "",
    exclude: rule.calendar?.exclude.join(", ") ?? "",
    holidays: rule.calendar?.holidays ?? "",
    days: rule.calendar?.working_days ? "working" : "all",
    job: schedule.job?.name ?? "",
    args: toJson(schedule.job?.args ?? {}, 2),
    queue: schedule.queue ?? "",
    overlap: schedule.overlap ?? "skip",
    cancel: schedule.hard_cancel ? "hard" : "soft",
    params: toJson(schedule.params ?? {}),
    start_by: schedule.start_by ?? "",
    finish_by: schedule.finish_by ?? "",
  };
}

/** The settings that the user has changed. Throws SyntaxError for invalid JSON. */
export function changedSettings(schedule, fields) {
  const before = fieldsOf(schedule);
  const needed = schedule.isNew || fields.type !== before.type ? [...WHEN, "zone"] : [];
  // A browser writes a time without its seconds if they are zero.
  const meaning = (name, text) => (name === "at" ? new Date(text).getTime() : text.replaceAll("\r\n", "\n"));
  const isChanged = (name) => needed.includes(name) || meaning(name, fields[name]) !== meaning(name, before[name]);
  const settings = settingsOf(
    Object.keys(before).filter((name) => name in fields && isChanged(name)),
    fields,
  );
  const gone = Object.keys(schedule.params ?? {}).filter(
    (name) => settings.params && !Object.hasOwn(settings.params, name),
  );
  return { ...settings, unset: gone.map((name) => `params.${name}`) };
}

/** The rule that saving would give, for the preview. */
export function ruleOf(schedule, edited) {
  const fields = { ...fieldsOf(schedule), ...edited };
  const calendar = { ...schedule.rule?.calendar, ...settingsOf(Object.keys(CALENDAR), fields) };
  const when = {
    cron: { line: fields.line.trim() },
    every: { interval: Number(fields.seconds), anchor_unix_ms: schedule.rule?.anchor_unix_ms ?? 0 },
    once: { at_unix_ms: fields.at ? new Date(fields.at).getTime() : 0 },
  };
  return { type: fields.type, zone: fields.zone, calendar, ...when[fields.type] };
}

function settingsOf(names, fields) {
  return Object.assign({}, ...names.map((name) => SETTINGS[name]?.(fields[name]) ?? { [name]: fields[name].trim() }));
}
