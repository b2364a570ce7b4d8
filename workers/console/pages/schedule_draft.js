// The unsaved edits of a schedule. Only what a person has changed is sent, so the rest stays exactly as stored.

import { parseCron, toCron } from "./cron.js";
import { wallTime } from "./dates.js";
import { browserZone } from "./format.js";
import { parseTyped, toJson } from "./json.js";

export const UNITS_MS = { weeks: 604_800_000, days: 86_400_000, hours: 3_600_000, minutes: 60_000, seconds: 1000 };

const NEW_RULE = { type: "cron", line: "0 8 * * MON-FRI", zone: browserZone };
const WHEN = { cron: ["line"], every: ["every", "unit", "anchor"], once: ["at"] };
const CALENDAR = ["zone", "first_day", "last_day", "exclude", "holidays", "days"];
const OTHERS = ["job", "args", "queue", "overlap", "cancel", "params", "start_by", "finish_by"];

const interval = (_, { every, unit }) => ({ every_ms: Math.round(every * UNITS_MS[unit]) });

/** The settings for those fields that are not sent as they are. */
const SETTINGS = {
  first_day: (text) => ({ first_day: text || null }),
  last_day: (text) => ({ last_day: text || null }),
  exclude: (text) => ({ exclude: text.split(/[\s,;]+/).filter(Boolean) }),
  days: (text) => ({ working_days: text === "working" }),
  line: (text) => ({ cron: text }),
  every: interval,
  unit: interval,
  args: (text) => ({ args: parseObject(text) }),
  params: (text) => ({ params: parseObject(text) }),
  cancel: (text) => ({ hard_cancel: text === "hard" }),
};

/** Arguments or parameters from JSON. Throws if the text is not an object. */
export function parseObject(text) {
  const found = parseTyped(text || "{}");
  if (!isObject(found)) throw new SyntaxError('The JSON must be an object, such as {"to": "all"}.');
  return found;
}

export const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value);

export class Draft {
  /** @type {Record<string, string>} */
  edits = {};
  /** What was typed into the fields of single arguments and parameters: {kind, text, withheld, fault} by field. */
  typed = { args: new Map(), params: new Map() };

  constructor(schedule) {
    this.schedule = schedule;
    this.rule = schedule.rule ?? NEW_RULE;
    this.picked = this.rule.type === "cron" ? parseCron(this.rule.line) : null;
    this.kind = this.rule.type;
  }

  get isEdited() {
    return Object.keys(this.edits).length > 0;
  }

  /** The texts of the form. */
  get fields() {
    return { ...this.#stored(), ...this.edits, type: this.picked?.type ?? this.kind };
  }

  set(name, text) {
    this.edits[name] = text;
    this.typed[name]?.clear();
    if (name === "line") this.picked = parseCron(text);
    if (name !== "type") return;
    this.kind = text in WHEN ? text : "cron";
    const current = parseCron(this.fields.line);
    this.picked = null;
    if (!(text in WHEN))
      this.pick(current?.type === text ? current : { type: text, days: [], times: current?.times ?? ["08:00"] });
  }

  /** Change the days or times of the pickers. */
  pick(change) {
    this.picked = { ...this.picked, ...change };
    this.edits.type = this.picked.type;
    try {
      const [line, stored] = [toCron(this.picked), this.#stored().line];
      const before = parseCron(stored);
      this.edits.line = before && toCron(before) === line ? stored : line;
    } catch {
      // `ruleSettings` throws the same, so it is shown and nothing can be saved.
    }
  }

  /** The changed settings that say when it is due. Throws if the pickers give no rule. */
  ruleSettings() {
    if (this.picked) toCron(this.picked);
    const needed = this.schedule.isNew || this.kind !== this.rule.type ? [WHEN[this.kind][0], "zone"] : [];
    return this.#changed([...WHEN[this.kind], ...CALENDAR], needed);
  }

  /** All changed settings. Throws if a field is invalid. */
  settings() {
    for (const { fault } of [...this.typed.args.values(), ...this.typed.params.values()])
      if (fault) throw new Error(fault);
    const settings = { ...this.ruleSettings(), ...this.#changed(OTHERS) };
    const gone = Object.keys(this.schedule.params ?? {}).filter(
      (name) => settings.params && !Object.hasOwn(settings.params, name),
    );
    return { ...settings, unset: gone.map((name) => `params.${name}`) };
  }

  #changed(names, needed = []) {
    const [before, fields] = [this.#stored(), this.fields];
    const changed = names.filter((name) => needed.includes(name) || fields[name] !== before[name]);
    return Object.assign(
      {},
      ...changed.map((name) => SETTINGS[name]?.(fields[name], fields) ?? { [name]: fields[name].trim() }),
    );
  }

  #stored() {
    const { schedule, rule } = this;
    const intervalMs = rule.interval_ms ?? UNITS_MS.hours;
    const unit = Object.keys(UNITS_MS).find((each) => intervalMs % UNITS_MS[each] === 0) ?? "seconds";
    return {
      name: "",
      why: "",
      line: rule.line ?? NEW_RULE.line,
      every: String(intervalMs / UNITS_MS[unit]),
      unit,
      anchor: this.#timeField(rule.anchor_unix_ms),
      at: this.#timeField(rule.at_unix_ms),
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
      params: toJson(schedule.params ?? {}, 2),
      start_by: schedule.start_by ?? "",
      finish_by: schedule.finish_by ?? "",
    };
  }

  /** A stored instant stays when the zone is edited, so its field follows the zone. */
  #timeField(unixMs) {
    try {
      return unixMs ? wallTime(unixMs, this.edits.zone ?? this.rule.zone).replace(/:00$/, "") : "";
    } catch {
      return wallTime(unixMs, this.rule.zone); // the new zone is still being typed
    }
  }
}
