// Formats times, durations, numbers, rules and the addresses of pages as text.

const STORAGE_KEY = "coord-zone";
export const browserZone = Intl.DateTimeFormat().resolvedOptions().timeZone || "UTC";
export let zone = localStorage.getItem(STORAGE_KEY) === "UTC" ? "UTC" : browserZone;

/** Show times in UTC or in the browser's time zone. */
export function chooseZone(name) {
  zone = name;
  localStorage.setItem(STORAGE_KEY, name);
}

const WEEKDAY_NAMES = "Sun Mon Tue Wed Thu Fri Sat".split(" ");
const MONTH_NAMES = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split(" ");

/** A date in ISO 8601 as "Sat 3 Apr", with the year unless it is the current one. */
export function formatDate(isoDate) {
  const date = new Date(isoDate);
  if (Number.isNaN(date.getTime())) return isoDate;
  const year = date.getUTCFullYear() === new Date().getFullYear() ? "" : ` ${date.getUTCFullYear()}`;
  return `${WEEKDAY_NAMES[date.getUTCDay()]} ${date.getUTCDate()} ${MONTH_NAMES[date.getUTCMonth()]}${year}`;
}

/** A time such as "Sat 3 Apr, 10:00" in the chosen zone or another one; without the date if it is today. */
export function formatTime(unixMs, where = zone) {
  if (!unixMs) return "";
  const [date, time] = new Date(unixMs).toLocaleString("sv-SE", { timeZone: where }).split(" ");
  const clock = time.replace(/:00$/, "");
  return date === day(new Date(), where) ? clock : `${formatDate(date)}, ${clock}`;
}

/** The day or days between two times, as the end of a sentence. */
export function formatPeriod(firstUnixMs, lastUnixMs, where = zone) {
  const [first, last] = [firstUnixMs, lastUnixMs].map((unixMs) => formatDate(day(new Date(unixMs), where)));
  return first === last ? `on ${first}` : `from ${first} to ${last}`;
}

/** A scheduled time in the zone of its schedule, such as "Sat 3 Apr, 10:00 CEST".
 * @param {{due_unix_ms: number, zone?: string}} run */
export function formatDue({ due_unix_ms: unixMs, zone: timeZone = "UTC" }) {
  const due = new Date(unixMs);
  const second = due.getUTCSeconds() ? "2-digit" : undefined;
  const clock = due.toLocaleTimeString("en-GB", {
    timeZone,
    hour: "2-digit",
    minute: "2-digit",
    second,
    timeZoneName: "short",
  });
  return `${formatDate(day(due, timeZone))}, ${clock}`;
}

/** Decode a part of a URL or of a build's name. A text with an invalid percent sign is returned unchanged. */
export function percentDecoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** The name of a pipeline, with its scheduled time, or else with its ID without the padding zeros. */
export function runTitle(label, id) {
  if (label.due_unix_ms) return `${label.name} of ${formatDue(label)}`;
  return `${label.name} #${id.replace(/^0+|0000$/g, "")}`;
}

export const pipelineTitle = ({ id, name, info }) => runTitle({ ...info, name }, id);

/** The number of an attempt, or of `count` consecutive ones: "2", "1–3" or "1 (restart 1)".
 * Numbers repeat after a manual retry or an interruption, so the label also counts the restarts in the list. */
export function attemptLabel(attempts, index, count = 1) {
  const numbers = attempts.map(({ number }) => number);
  const restarts = numbers.slice(1, index + 1).filter((number, previous) => number <= numbers[previous]).length;
  const range = count > 1 ? `${numbers[index]}–${numbers[index + count - 1]}` : `${numbers[index]}`;
  return restarts ? `${range} (restart ${restarts})` : range;
}

/** The abbreviated day of the week. */
export const formatWeekday = (unixMs, where) =>
  new Intl.DateTimeFormat("en", { timeZone: where, weekday: "short" }).format(new Date(unixMs));

/** The time of day, in hours and minutes. */
export const formatClock = (unixMs, where) =>
  new Intl.DateTimeFormat("sv-SE", { timeZone: where, hour: "2-digit", minute: "2-digit" }).format(new Date(unixMs));

function day(at, where) {
  return new Intl.DateTimeFormat("sv-SE", { timeZone: where, dateStyle: "short" }).format(at);
}

/** A duration in its largest units, by default two. */
export function formatDuration(ms, units = 2) {
  let seconds = Math.max(0, Math.floor(ms / 1000));
  const parts = [];
  for (const [unit, size] of Object.entries({ d: 86400, h: 3600, min: 60, s: 1 })) {
    const count = Math.floor(seconds / size);
    seconds -= count * size;
    if (count || parts.length) parts.push(count && `${count} ${unit}`);
  }
  return parts.slice(0, units).filter(Boolean).join(" ") || "0 s";
}

/** A duration that can be short: "250 ms", "2.5 s", "1 min 35 s". */
export const formatShortDuration = (ms) =>
  ms >= 10_000 ? formatDuration(ms) : ms >= 1000 ? `${(ms / 1000).toFixed(1)} s` : `${Math.round(ms)} ms`;

/** A time as the value of a datetime-local field. */
export function dateTimeField(unixMs) {
  const at = new Date(unixMs);
  return new Date(unixMs - at.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
}

/** How long ago something started. */
export const formatElapsed = (unixMs) => (unixMs ? `for ${formatDuration(Date.now() - unixMs)}` : "");

/** How long ago or in how long a time is. */
export function formatRelative(unixMs) {
  if (!unixMs) return "";
  const ms = Date.now() - unixMs;
  return ms >= 0 ? `${formatDuration(ms)} ago` : `in ${formatDuration(-ms)}`;
}

export const formatNumber = (value) => new Intl.NumberFormat("en").format(value);
export const plural = (value, one, many = `${one}s`) => `${formatNumber(value)} ${value === 1 ? one : many}`;

/** A size in bytes. */
export function formatBytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let at = 0;
  for (; value >= 1024 && at < units.length - 1; at++) value /= 1024;
  return `${value < 10 && at ? value.toFixed(1) : Math.round(value)} ${units[at]}`;
}

/** The rule of a limit. */
export function limitText(rule) {
  if (!rule) return "no rule";
  const per = { 1000: "second", 60000: "minute", 3600000: "hour" }[rule.period_ms] ?? formatDuration(rule.period_ms);
  return [
    rule.fair ? "fair turns" : "",
    rule.concurrency ? `${formatNumber(rule.concurrency)} at once` : "",
    rule.rate ? `${formatNumber(rule.rate)} per ${per}` : "",
    rule.cost ? `counted in ${rule.cost}` : "",
  ]
    .filter(Boolean)
    .join(", ");
}

const QUOTE_OR_TIME = /\B'[^']*'|"[^"]*"|`[^`]*`|(\d{4}-\d\d-\d\d)T(\d\d:\d\d)[\d:.]*(Z|[+-]\d\d:\d\d)/g;

/** A message with a capital letter and readable ISO times. Quotations, commands and names are not changed. */
export const sentence = (text) =>
  text
    .replace(/^[a-z](?=[a-z']*,?(\s|$))/, (letter) => letter.toUpperCase())
    .replace(QUOTE_OR_TIME, (found, date, time, offset) => {
      if (!date || Number.isNaN(Date.parse(found))) return found;
      const isLocal = new Date(found).toLocaleString("sv-SE", { timeZone: zone }).startsWith(`${date} ${time}`);
      return `${formatDate(date)}, ${time}${isLocal ? "" : ` UTC${offset.replace("Z", "")}`}`;
    });

/** Whether the jobs of a group may have other messages than its latest one. */
export const hasVariants = (group) => group.message !== group.text && group.dead + group.retrying > 1;

// The rules of `schedule_labels.py`.
const DERIVED_NAME = /(-(?!\d{8})|(\d\d-\d\d-\d{4}-\d\d-\d\d|\d{4}-\d\d-\d\d-\d\d-\d\d).*-)[0-9a-f]{8}(-\d+)?$/;
const LABEL_CHARS_MAX = 60;

/** A schedule's title, or else its name. The start of its message replaces a name that an import has derived. */
export function scheduleLabel({ name, title = "", text = "" }) {
  if (title || !DERIVED_NAME.test(name)) return title || name;
  const letters = [...text.trim().replace(/\s+/g, " ")];
  return letters.slice(0, LABEL_CHARS_MAX).join("") + (letters.length > LABEL_CHARS_MAX ? "…" : "") || name;
}

/** The name to show next to a schedule's label; "" if it is the label, or nobody has chosen it. */
export const chosenName = ({ name, title = "" }) => (title && !DERIVED_NAME.test(name) ? name : "");

/** A path with those parameters that have a value. */
export function withQuery(path, parameters) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value));
  return query.size ? `${path}?${query}` : path;
}

export const settingPath = (key) => withQuery("/settings", { key });

/** The page of a service, from its prefix or the key of one of its instances. */
export function servicePath(key) {
  const [, prefix, service] = /^(.*\/|)([^/]+)\/[^/]*$/.exec(key.replace(/[^/]+:\/\//, "")) ?? [];
  return withQuery("/services", { prefix, service });
}
