// The form that sends a value to a durable function, as a signal or as the result of a step.

import { beforeAndAfter } from "./components.js";
import { h } from "./dom.js";
import { parseTyped, toJson } from "./json.js";

const TRUTH_WORDS = { yes: true, y: true, true: true, no: false, n: false, false: false };

/** A value with its type, so that the text "yes" and the boolean cannot be confused. */
export function typedText(value) {
  if (typeof value === "boolean") return value ? "yes (true)" : "no (false)";
  if (value === null) return "no value (null)";
  if (typeof value === "string") return `the text “${value}”`;
  return typeof value === "object" ? toJson(value) : `the number ${value}`;
}

/** A value as typed: yes or no, JSON, or else the text itself. With the type "text", it is always the text. */
export function parseValue(text, type = "") {
  const word = text.trim().toLowerCase();
  if (type === "text") return text;
  if (Object.hasOwn(TRUTH_WORDS, word)) return TRUTH_WORDS[word];
  try {
    return parseTyped(text || "null");
  } catch (error) {
    if (error instanceof RangeError) throw error;
    return text;
  }
}

/** A field for the value of a call, and a function that reads it. */
export function valueField(name, type = "") {
  const id = `value of ${name}`.replaceAll(" ", "-");
  const placeholder = type === "text" ? "text" : "text, number or JSON";
  const read = () => {
    const field = document.getElementById(id);
    if (!(field instanceof HTMLInputElement)) throw new Error("the call is no longer waiting");
    return parseValue(field.value, type);
  };
  return { field: h("input", { id, "aria-label": `Value for ${name}`, placeholder, "data-own": true }), read };
}

/** The form for a call that waits for a signal. Its `type` is "boolean", "text", or "" if that is unknown. */
export function signalForm(row, type, act) {
  const { field, read } = valueField(row.name, type);
  const hint = (value) =>
    typeof value === "boolean" &&
    !type &&
    `To send a word as text, type it in quotes, as in "${value ? "yes" : "no"}".`;
  const send = (label, readValue) =>
    act(
      label,
      "signals",
      () => ({ name: row.signal, value: readValue() }),
      `Send the signal ${row.signal}?`,
      () => [
        beforeAndAfter(
          [[row.signal, "not received", typedText(readValue())]],
          type
            ? "The function continues with this value."
            : "The function continues with this value. If it expects another type, it is suspended until you drop the signal.",
        ),
        label === "Send" && h("p", { class: "quiet" }, hint(readValue())),
      ],
      "The signal was sent. If the function rejects the value, the journal shows why.",
    );
  const typed = send("Send", read);
  return (
    typed &&
    h(
      "div",
      { class: "card signal", "data-key": `signal ${row.name}` },
      h("h3", null, `Waiting for the signal “${row.signal}”`),
      h(
        "div",
        { class: "acts" },
        type !== "text" && [send("Answer yes", () => true), send("Answer no", () => false)],
        !type && h("small", null, "or"),
        type !== "boolean" && [field, typed],
      ),
    )
  );
}
