// The unsaved edits of a schedule. Only what a person has changed is sent, so the rest stays exactly as stored.

import { parseCron, toCron } from "./cron.js";
import { wallTime } from "./dates.js";
import { browserZone } from "./format.js";
import { parseObject, toJson } from "./json.js";

export const UNITS_MS = { weeks: 604_800_000, days: 86_400_000, hours: 3_600_000, minutes: 60_000, seconds: 1000 };

const NEW_RULE = { type: "cron", line: "0 8 * * MON-FRI", zone: browserZone };
const WHEN = {
  cron: ["line"],
  every: ["every", "unit", "anchor"],
  recurring: ["interval", "step", "start"],
  once: ["at"],
  now: [],
};
const CALENDAR = ["zone", "first_day", "last_day", "exclude", "holidays", "days"];
const OTHERS = [
  "job",
  "args",
  "queue",
  "overlap",
  "cancel",
  "params",
  "start_by",
  "finish_by",
  "title",
  "description",
  "forget",
];
const OBJECTS = ["args", "params"];
const KEPT = [
  "name",
  "revision",
  "isNew",
  "like",
  "rule",
  "job",
  "runs",
  "queue",
  "overlap",
  "hard_cancel",
  "params",
  "start_by",
  "finish_by",
  "title",
  "description",
  "forget_after_ms",
  "pipeline",
];

const interval = (_, { every, unit }) => ({ every_ms: Math.round(every * UNITS_MS[unit]) });
const repeat = (_, { interval, step }) => ({ repeat: `${interval} ${step}` });

/** The settings for those fields that are not sent as they are. */
const SETTINGS = {
  first_day: (text) => ({ first_day: text || null }),
  last_day: (text) => ({ last_day: text || null }),
  exclude: (text) => ({ exclude: text.split(/[\s,;]+/).filter(Boolean) }),
  days: (text) => ({ working_days: text === "working" }),
  line: (text) => ({ cron: text }),
  every: interval,
  unit: interval,
  interval: repeat,
  step: repeat,
  start_by: (text) => ({ start_by: withUnit(text) }),
  finish_by: (text) => ({ finish_by: withUnit(text) }),
  args: (text) => ({ args: parseObject(text) }),
  params: (text) => ({ params: parseObject(text) }),
  forget: (text) => ({ forget_after_ms: Math.round(Number(text) * UNITS_MS.days) }),
  cancel: (text) => ({ hard_cancel: text === "hard" }),
};

/** A typed deadline. Throws if its unit is missing or ambiguous. */
function withUnit(typed) {
  const text = typed.trim();
  if (/^\d+\s*M?$/.test(text))
    throw new Error(
      `The unit of "${text}" is unclear. Write it in full, as in "90 minutes", or give a time such as 07:00.`,
    );
  return text;
}

/** Whether the JSON of arguments may have a secret, which must not be stored in the browser. */
export const mayHaveSecrets = (text, signature) =>
  text !== "" &&
  (/pass|pwd|secret|token|key|credential|auth|cookie|:\/\/[^"]*@/i.test(text) ||
    signature?.is_encrypted ||
    toJson(signature?.schema ?? {}).includes('"writeOnly"'));

export class Draft {
  /** @type {Record<string, string>} */
  edits = {};
  /** What was typed into the fields of single arguments and parameters: {kind, text, withheld, fault} by field. */
  typed = { args: new Map(), params: new Map() };

  /** The settings that somebody else has changed too, by field or as "args.NAME", with their new values. */
  conflicts = {};

  constructor(schedule) {
    this.schedule = schedule;
    this.#showStoredRule();
  }

  static fromJson({ schedule, ...rest }) {
    return Object.assign(new Draft(schedule), rest);
  }

  toJSON() {
    const { edits, picked, kind, conflicts } = this;
    return {
      schedule: Object.fromEntries(KEPT.map((name) => [name, this.schedule[name]])),
      edits,
      picked,
      kind,
      conflicts,
    };
  }

  get rule() {
    return this.schedule.rule ?? NEW_RULE;
  }

  /** Forget all edits. */
  clear() {
    Object.assign(this, { edits: {}, conflicts: {}, typed: { args: new Map(), params: new Map() } });
    this.#showStoredRule();
  }

  /** Apply the edits to a later version of the schedule. Where both have changed a setting, that is a conflict. */
  rebase(schedule) {
    if (schedule.revision < this.schedule.revision) return; // an answer that was overtaken
    const [was, wasKind] = [this.#stored(), this.rule.type];
    const isMoved = this.kind !== wasKind || WHEN[this.kind].some((name) => this.fields[name] !== was[name]);
    const isLater = schedule.revision !== this.schedule.revision;
    this.schedule = schedule;
    if (!isLater) return;
    const is = this.#stored();
    if (!isMoved) this.#showStoredRule();
    else if (this.rule.type !== wasKind) this.conflicts.type = schedule.rule_words;
    for (const [name, mine] of Object.entries(this.edits)) {
      if (was[name] === is[name]) continue;
      if (OBJECTS.includes(name) && this.#mergeEntries(name, was[name], is[name])) continue;
      if (mine === was[name]) delete this.edits[name];
      else this.#note(name, mine, is[name]);
    }
  }

  /** End a conflict in favour of one's own edit, or of the stored value. */
  resolve(name, keepsMine) {
    const [, group, key] = name.match(/^(args|params)\.(.*)/s) ?? [];
    delete this.conflicts[name];
    if (keepsMine) return;
    if (group) {
      this.edits[group] = toJson(
        { ...parseObject(this.fields[group]), [key]: parseObject(this.#stored()[group])[key] },
        2,
      );
      this.#forgetTyped(group, key);
    } else if (["type", ...WHEN[this.kind]].includes(name)) this.#showStoredRule();
    else {
      delete this.edits[name];
      this.typed[name]?.clear();
    }
  }

  #note(name, mine, theirs) {
    if (toJson(mine) === toJson(theirs)) delete this.conflicts[name];
    else this.conflicts[name] = theirs ?? null;
  }

  /** Merge single arguments or parameters; false if the edited JSON cannot be read. */
  #mergeEntries(group, wasText, isText) {
    let mine;
    try {
      mine = parseObject(this.edits[group]);
    } catch {
      return false;
    }
    const [was, is] = [wasText, isText].map(parseObject);
    for (const key of Object.keys({ ...was, ...is })) {
      if (toJson(was[key]) === toJson(is[key])) continue;
      if (toJson(mine[key]) !== toJson(was[key])) this.#note(`${group}.${key}`, mine[key], is[key]);
      else {
        mine[key] = is[key];
        this.#forgetTyped(group, key);
      }
    }
    this.edits[group] = toJson(mine, 2);
    return true;
  }

  #forgetTyped(group, key) {
    for (const path of this.typed[group].keys()) if (`${path}.`.startsWith(`${key}.`)) this.typed[group].delete(path);
  }

  #showStoredRule() {
    for (const name of ["type", ...Object.values(WHEN).flat()]) delete this.edits[name];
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
    if (this.kind === "now") return { ...this.#changed(["zone"], ["zone"]), calendar: null };
    if (this.picked) toCron(this.picked);
    const needed = this.schedule.isNew || this.kind !== this.rule.type ? [WHEN[this.kind][0], "zone"] : [];
    return this.#changed([...WHEN[this.kind], ...CALENDAR], needed);
  }

  /** The changed `settings`, and the entries to `unset`. Throws if a field is invalid or in conflict. */
  changes() {
    if (Object.keys(this.conflicts).length)
      throw new Error("Someone else has changed the same setting. Choose which value to keep.");
    for (const { fault } of [...this.typed.args.values(), ...this.typed.params.values()])
      if (fault) throw new Error(fault);
    const settings = { ...this.ruleSettings(), ...this.#changed(OTHERS) };
    const [stored, unset] = [this.#stored(), []];
    if (settings.job) settings.args = parseObject(this.fields.args); // those of another function count for nothing
    for (const group of OBJECTS.filter((each) => settings[each] && !(each === "args" && settings.job))) {
      const [before, after] = [parseObject(stored[group]), settings[group]];
      const gone = Object.keys(before).filter((name) => !Object.hasOwn(after, name) && !name.startsWith("@codec."));
      unset.push(...gone.map((name) => `${group}.${name}`));
    }
    return { settings, unset };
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
      interval: String(rule.interval ?? 2),
      step: rule.unit ?? "weeks",
      start: rule.start?.replace(/:00$/, "") ?? "",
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
      title: schedule.title ?? "",
      description: schedule.description ?? "",
      forget: schedule.forget_after_ms ? String(schedule.forget_after_ms / UNITS_MS.days) : "",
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
