// A field for each argument of a function, by its type. A value that its field could not hold is edited as JSON.

import { h } from "./dom.js";
import { isEncoded, parseTyped, toJson } from "./json.js";
import { isObject, parseObject } from "./schedule_draft.js";

const isText = (pattern) => (value) => typeof value === "string" && pattern.test(value);
const isLine = isText(/^[^\r\n]*$/);
const isWithheld = (value) => value === "(hidden)" || isEncoded(value);
const withSeconds = (text) => text.replace(/(^|T)\d\d:\d\d$/, "$&:00");

/** Read a number that matches a pattern; integers stay exact. */
const numberLike = (pattern) => (text) => {
  const found = pattern.test(text.trim()) && parseTyped(text.trim().replace(/^(-?)0+(?=\d)/, "$1"));
  if (typeof found !== "bigint" && !Number.isFinite(found)) throw new SyntaxError("no such number");
  return found;
};

// A kind of field says which values it can hold, and has `read` and `show` unless its text is the value.
const LINE = { hint: "text", holds: isLine, empty: "" };
const TEXT = { hint: "text", holds: isText(/^[^\r]*$/), empty: "", isArea: true };
const JSON_VALUE = { hint: "JSON", holds: () => true, read: parseTyped, show: toJson, isArea: true };
const choice = (values) => ({
  hint: "",
  holds: (value) => values.includes(value),
  read: parseTyped,
  show: toJson,
  values,
});
const KINDS = {
  str: TEXT,
  UUID: { hint: "a UUID", holds: isLine },
  Decimal: { hint: "a number such as 12.50", holds: isLine },
  bool: choice([true, false]),
  int: {
    hint: "a whole number",
    holds: (value) => typeof value === "bigint" || Number.isSafeInteger(value),
    read: numberLike(/^-?\d+$/),
  },
  float: { hint: "a number such as 1.5", holds: Number.isFinite, read: numberLike(/^-?\d+(\.\d+)?(e[+-]?\d+)?$/) },
  date: { hint: "a date", type: "date", holds: isText(/^\d{4}-\d\d-\d\d$/) },
  time: { hint: "a time", type: "time", holds: isText(/^\d\d:\d\d:\d\d$/), read: withSeconds },
  datetime: {
    hint: "a date and time",
    type: "datetime-local",
    holds: isText(/^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d$/),
    read: withSeconds,
  },
};
const UNDECLARED = { string: "str", boolean: "bool", bigint: "int", number: "float" };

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

/** The kind of field for a shape; see coord.workers.app.shapes. */
function kindOf(shape) {
  if (!Array.isArray(shape)) return KINDS[shape] ?? JSON_VALUE;
  const [container, ...parts] = shape;
  if (container === "literal") return choice(parts);
  if (container === "list" && ["str", "int", "float"].includes(parts[0]))
    return listOf(parts[0] === "str" ? LINE : KINDS[parts[0]]);
  if (container !== "union" || parts.length !== 2 || !parts.includes("NoneType")) return JSON_VALUE;
  const kind = kindOf(parts.find((each) => each !== "NoneType"));
  return { ...kind, empty: null, holds: (value) => value === null || kind.holds(value) };
}

/** The fields for the "args" or "params" of a draft, given the declared {name, shape, required} of some. */
export function argumentFields(draft, group, parameters, onChange) {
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
      .map((name) => ({ name, shape: "any" }));
    return [...declared, ...others].flatMap((parameter) => {
      const { name, shape } = parameter;
      if (shape[0] !== "object" || !isObject(object[name]) || typed.has(prefix + name))
        return field(object, parameter, prefix + name);
      const members = (shapes, required) => Object.entries(shapes).map(([name, shape]) => ({ name, shape, required }));
      return fieldsOf(object[name], [...members(shape[1], true), ...members(shape[2], false)], `${prefix}${name}.`);
    });
  }

  function field(object, { name, shape, required }, path) {
    const [isSet, value] = [Object.hasOwn(object, name), object[name]];
    const declared = kindOf(shape === "any" && !isEncoded(value) ? UNDECLARED[typeof value] : shape);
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
        typed.set(path, { kind, text, withheld });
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
    const blank = withheld || value === null ? valueText(withheld || null) : isSet || required ? "" : "default";
    const hints = [kind.hint, kind.type && withheld && !text && blank]; // pickers show no placeholder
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
          labelOf(path),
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
          required === false ? "Use default" : "Leave out",
          h("span", { class: "hidden" }, `: ${path}`),
        ),
      fault && h("small", { class: "bad", role: "alert" }, fault),
    );
  }

  return h("div", { class: "row" }, fieldsOf(all, parameters, ""));
}

function control(kind, text, placeholder, properties) {
  if (kind.values) {
    const option = (value, label) => h("option", { value, selected: value === text }, label);
    return h(
      "select",
      properties,
      option("", placeholder),
      kind.values.map((each) => option(toJson(each), valueText(each))),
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
