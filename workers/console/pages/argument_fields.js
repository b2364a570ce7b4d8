// A field for each argument of a function, by its JSON Schema. A value that its field could not hold is edited as JSON.

import { h } from "./dom.js";
import { isEncoded, isObject, parseObject, parseTyped, toJson } from "./json.js";

const isText = (pattern) => (value) => typeof value === "string" && pattern.test(value);
const isLine = isText(/^[^\r\n]*$/);
const isWithheld = (value) => value === "(hidden)" || isEncoded(value);
const withSeconds = (text) => text.replace(/(^|T)\d\d:\d\d$/, "$&:00");

/** Read a number that matches a pattern; integers stay exact. */
const numberLike = (pattern) => (text) => {
  const found = pattern.test(text.trim()) && parseTyped(text.trim().replace(/^(-?)0+(?=\d)/, "$1"));
  if (typeof found !== "bigint" && !Number.isFinite(found)) throw new SyntaxError("not a valid number");
  return found;
};

// A kind of field says which values it can hold, and has `read` and `show` unless its text is the value.
const LINE = { hint: "text", holds: isLine, empty: "" };
const TEXT = { hint: "text", holds: isText(/^[^\r]*$/), empty: "", isArea: true };
const JSON_VALUE = { hint: "JSON", holds: () => true, read: parseTyped, show: toJson, isArea: true };
const choice = (values, names = []) => ({
  hint: "",
  textOf: (value) => (typeof value === "number" && names[values.indexOf(value)]) || valueText(value),
  holds: (value) => values.includes(value),
  read: parseTyped,
  show: toJson,
  values,
});
const KINDS = {
  string: TEXT,
  uuid: { hint: "a UUID", holds: isLine },
  decimal: { hint: "a number such as 12.50", holds: isLine },
  boolean: choice([true, false]),
  integer: {
    hint: "a whole number",
    holds: (value) => typeof value === "bigint" || Number.isSafeInteger(value),
    read: numberLike(/^-?\d+$/),
  },
  number: { hint: "a number such as 1.5", holds: Number.isFinite, read: numberLike(/^-?\d+(\.\d+)?(e[+-]?\d+)?$/) },
  date: { hint: "a date", type: "date", holds: isText(/^\d{4}-\d\d-\d\d$/) },
  time: { hint: "a time", type: "time", holds: isText(/^\d\d:\d\d:\d\d$/), read: withSeconds },
  "date-time": {
    hint: "a date and time",
    type: "datetime-local",
    holds: isText(/^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d$/),
    read: withSeconds,
  },
};
const UNDECLARED = { string: "string", boolean: "boolean", bigint: "integer", number: "number" };
/** @type {Record<string, [words: string, unit: string, holds: (value: any, bound: number) => boolean]>} */
const BOUNDS = {
  minimum: ["at least", "", (value, bound) => value >= bound],
  exclusiveMinimum: ["more than", "", (value, bound) => value > bound],
  maximum: ["at most", "", (value, bound) => value <= bound],
  exclusiveMaximum: ["less than", "", (value, bound) => value < bound],
  minLength: ["at least", " characters", (value, bound) => [...value].length >= bound],
  maxLength: ["at most", " characters", (value, bound) => [...value].length <= bound],
  minItems: ["at least", " items", (value, bound) => value.length >= bound],
  maxItems: ["at most", " items", (value, bound) => value.length <= bound],
};

const listOf = (item) => ({
  hint: `${item.hint} on each line`,
  holds: (value) => Array.isArray(value) && value.every((each) => each !== "" && item.holds(each)),
  read: (text) =>
    text
      .split("\n")
      .filter(Boolean)
      .map(item.read ?? String),
  show: (value) => value.join("\n"),
  empty: [],
  isArea: true,
});

/** A schema without its alternative `null`, which it notes as `isNullable`. */
function unwrapped({ anyOf = null, ...schema }) {
  const others = anyOf?.filter((each) => each.type !== "null");
  if (!others) return schema;
  const isDecimal = others.map((each) => each.type).join() === "number,string"; // as Pydantic describes it
  const only = isDecimal ? { type: "string", format: "decimal" } : others.length === 1 ? others[0] : {};
  return { ...only, ...schema, isNullable: others.length < anyOf.length };
}

/** The kind of field for an unwrapped schema; see coord.workers.functions.schemas. */
function kindOf(schema) {
  if (schema.isNullable) {
    const kind = kindOf({ ...schema, isNullable: false });
    return { ...kind, empty: null, holds: (value) => value === null || kind.holds(value) };
  }
  if (schema.enum || "const" in schema) return choice(schema.enum ?? [schema.const], schema["x-enum-varnames"]);
  if (schema.type !== "array")
    return schema.contentEncoding ? JSON_VALUE : (KINDS[schema.format] ?? KINDS[schema.type] ?? JSON_VALUE);
  const { type, enum: values, contentEncoding } = schema.items ?? {};
  if (values?.every(isLine)) return listOf({ ...LINE, hint: `one of ${values.join(", ")}` });
  if (contentEncoding || !["string", "integer", "number"].includes(type)) return JSON_VALUE;
  return listOf(type === "string" ? LINE : KINDS[type]);
}

/** The bounds of a schema as {text, holds}. */
const boundsOf = (schema) =>
  Object.entries(schema.contentEncoding ? {} : BOUNDS)
    .filter(([name]) => name in schema)
    .map(([name, [words, unit, holds]]) => ({
      text: `${words} ${schema[name]}${schema[name] === 1 ? unit.slice(0, -1) : unit}`,
      holds: (value) => holds(value, schema[name]),
    }));

/** The properties of an object's schema as {name, schema, required}. */
const membersOf = ({ properties = {}, required = [], "x-unchecked": isUnchecked = false }) =>
  Object.entries(properties).map(([name, schema]) => ({
    name,
    schema: { "x-unchecked": isUnchecked, ...unwrapped(schema) },
    required: required.includes(name),
  }));

/** The default of an argument for people; "" if it is not known. */
function defaultText(schema) {
  if (!("default" in schema)) return schema.writeOnly ? "(hidden)" : "";
  return (kindOf(schema).textOf ?? valueText)(schema.default);
}

/** The arguments with an empty object for each required model that is absent, as the form shows it. */
export function withModels(schema, args) {
  const models = membersOf(schema ?? {}).filter(
    ({ name, schema, required }) =>
      schema.properties && (args[name] === undefined ? required : isObject(args[name]) && !isEncoded(args[name])),
  );
  return {
    ...args,
    ...Object.fromEntries(models.map(({ name, schema }) => [name, withModels(schema, args[name] ?? {})])),
  };
}

/** The change of an argument as [path, before, after, words]; that of a model has one for each changed member. */
export function changedMembers(schema, name, before, after, prefix = "") {
  const own = unwrapped(schema?.properties[name] ?? {});
  const hasMembers = (value) => isObject(value) && !isEncoded(value);
  const isModel = own.properties && hasMembers(after) && (before == null || hasMembers(before));
  const members = (isModel ? Object.keys({ ...before, ...after }) : [])
    .filter((each) => toJson(before?.[each]) !== toJson(after[each]))
    .flatMap((each) => changedMembers(own, each, before?.[each], after[each], `${prefix}${name}.`));
  return members.length ? members : [[prefix + name, before, after, kindOf(own).textOf ?? valueText]];
}

/** The arguments that are left out, as [label, text of their default]. */
export function defaultsLeft(schema, args, prefix = "") {
  return membersOf(schema ?? {}).flatMap(({ name, schema, required }) => {
    if (isObject(args[name])) return defaultsLeft(schema, args[name], `${prefix}${name}.`);
    if (required || args[name] !== undefined) return [];
    return [[labelOf(prefix + name), defaultText(schema) ? `${defaultText(schema)} (the default)` : "the default"]];
  });
}

/** The fields for the "args" or "params" of a draft, given the schema of their object if it is known. */
export function argumentFields(draft, group, schema, onChange) {
  let all;
  try {
    all = parseObject(draft.fields[group]);
  } catch (error) {
    return h("p", { class: "bad" }, error.message);
  }
  const typed = draft.typed[group];
  const store = () => {
    draft.edits[group] = toJson(all, 2);
    onChange();
  };

  function fieldsOf(object, declared, prefix) {
    const others = Object.keys(object)
      .filter((name) => !name.startsWith("@codec.") && !declared.some((each) => each.name === name))
      .map((name) => ({ name, schema: {} }));
    return [...declared, ...others].flatMap((parameter) => {
      const { name, schema, required } = parameter;
      const isModel = schema.properties && !typed.has(prefix + name);
      if (isModel && required && object[name] === undefined) object[name] = {};
      const hasMembers = isModel && (object[name] == null || isObject(object[name]));
      return (hasMembers ? model : field)(object, parameter, prefix + name);
    });
  }

  /** The fields of a dataclass or model. One that is optional has none until somebody asks for them. */
  function model(object, { name, schema, required }, path) {
    const isSet = isObject(object[name]);
    const toggle = () => {
      object[name] = isSet ? (required ? null : undefined) : structuredClone(schema.default ?? {});
      for (const each of typed.keys()) if (each.startsWith(`${path}.`)) typed.delete(each);
      store();
    };
    const absent = object[name] === null ? "none" : ["default", defaultText(schema)].filter(Boolean).join(": ");
    return h(
      "fieldset",
      { class: "argument wide model", "data-key": path },
      h("legend", null, labelOf(name), !isSet && h("small", null, ` · ${absent}`)),
      schema.description && h("small", null, schema.description),
      isSet && h("div", { class: "row" }, fieldsOf(object[name], membersOf(schema), `${path}.`)),
      (!required || schema.isNullable || !isSet) &&
        h(
          "button",
          { type: "button", class: "plain", onclick: toggle },
          isSet ? (required ? "Omit" : "Use default") : "Fill in",
          h("span", { class: "hidden" }, `: ${path}`),
        ),
    );
  }

  function field(object, { name, schema, required }, path) {
    const [isSet, value] = [Object.hasOwn(object, name), object[name]];
    const isOpen = !["type", "enum", "const", "isNullable"].some((each) => each in schema);
    const declared = kindOf(
      isOpen && !isEncoded(value) ? { type: UNDECLARED[typeof (isSet ? value : schema.default)] } : schema,
    );
    const bounds = boundsOf(schema);
    // The field of a value that is not shown is empty, so an empty field must mean that value, also after typing.
    const withheld = typed.has(path) ? typed.get(path).withheld : isWithheld(value) && value;
    const isShown = isSet && !withheld;
    const kind = typed.get(path)?.kind ?? (!isShown || declared.holds(value) ? declared : JSON_VALUE);
    const text = typed.get(path)?.text ?? (!isShown || value === kind.empty ? "" : (kind.show ?? String)(value));
    const oninput = ({ target: { value: text } }) => {
      try {
        const entered = text ? (kind.read ?? String)(text) : withheld || kind.empty;
        // An undeclared argument has a field only as long as it has a value.
        if (entered === undefined && required === undefined) throw new SyntaxError("empty");
        object[name] = entered;
        const broken =
          text && kind !== JSON_VALUE && !schema["x-unchecked"] && bounds.find((each) => !each.holds(entered));
        typed.set(path, { kind, text, withheld, fault: broken && `${labelOf(path)} must be ${broken.text}.` });
      } catch (error) {
        const fault =
          error instanceof RangeError ? error.message : `${labelOf(path)} must be ${kind.hint || "chosen"}.`;
        typed.set(path, { kind, text, withheld, fault });
      }
      store();
    };
    const unset = (event) => {
      const input = event.currentTarget.parentElement.querySelector("[name]");
      delete object[name];
      typed.delete(path);
      store();
      input.focus();
    };
    const fault = typed.get(path)?.fault;
    const fallback = ["default", defaultText(schema)].filter(Boolean).join(": ");
    const blank = withheld || value === null ? valueText(withheld || null) : isSet || required ? "" : fallback;
    const counter = schema.maxLength && `${[...text].length}/${schema.maxLength}`;
    const rules = kind === TEXT ? [counter] : [kind.hint, ...bounds.map((bound) => bound.text)];
    const hints = [...rules, kind.type && !text && blank]; // pickers show no placeholder
    const properties = {
      name: `${group}.${path}`,
      oninput,
      onchange: oninput,
      "aria-required": required && "true",
      "aria-invalid": fault && "true",
    };
    return h(
      "div",
      { class: kind.isArea ? "argument wide" : "argument", "data-key": path },
      h(
        "label",
        null,
        h(
          "span",
          null,
          labelOf(name),
          " ",
          h(
            "small",
            null,
            hints
              .filter(Boolean)
              .map((each) => `· ${each}`)
              .join(" "),
          ),
        ),
        control(kind, text, blank, properties),
      ),
      isSet &&
        !required &&
        h(
          "button",
          { type: "button", class: "plain", onclick: unset },
          required === false ? "Use default" : "Omit",
          h("span", { class: "hidden" }, `: ${path}`),
        ),
      schema.description && h("small", null, schema.description),
      fault && h("small", { class: "bad", role: "alert" }, fault),
    );
  }

  return h("div", { class: "row" }, fieldsOf(all, membersOf(schema ?? {}), ""));
}

function control(kind, text, placeholder, properties) {
  if (kind.values) {
    const option = (value, label) => h("option", { value, selected: value === text }, label);
    return h(
      "select",
      properties,
      option("", placeholder),
      kind.values.map((each) => option(toJson(each), kind.textOf(each))),
    );
  }
  if (kind.isArea)
    return h(
      "textarea",
      { ...properties, placeholder, rows: Math.min(8, text.split("\n").length), class: kind.hint === "JSON" && "code" },
      text,
    );
  return h("input", {
    ...properties,
    placeholder,
    type: kind.type,
    step: kind.type && 1,
    value: text,
    autocomplete: "off",
  });
}

/** A name such as "send_at" for people. */
export const labelOf = (name) =>
  name
    .replaceAll("_", " ")
    .replaceAll(".", " › ")
    .replace(/^./, (first) => first.toUpperCase());

/** A value for people. */
export function valueText(value) {
  if (isEncoded(value)) return "(encoded)";
  const words = new Map()
    .set(undefined, "not set")
    .set(null, "none")
    .set("", "empty")
    .set(true, "yes")
    .set(false, "no");
  return words.get(value) ?? (typeof value === "string" ? value : toJson(value));
}
