// The form that sends a value to a durable function, as a signal or as the result of a step.

import { h } from "./dom.js";
import { parseTyped } from "./json.js";

const PLACEHOLDERS = { str: "text", int: "whole number", float: "number" };
const TRUTH_WORDS = { yes: true, y: true, true: true, no: false, n: false, false: false };

/** A value as typed: yes or no, JSON, or else the text itself. With the type "str", it is always the text. */
export function parseValue(text, type = "") {
  const word = text.trim().toLowerCase();
  if (type === "str") return text;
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
  const placeholder = PLACEHOLDERS[type] ?? "text, number or JSON";
  const read = () => {
    const field = document.getElementById(id);
    if (!(field instanceof HTMLInputElement)) throw new Error("the call is no longer waiting");
    return parseValue(field.value, type);
  };
  const onkeydown = (event) => {
    if (event.key !== "Enter" || event.isComposing) return;
    event.preventDefault();
    event.currentTarget.nextElementSibling.click(); // its button
  };
  const label = `Value for ${name.replace(/^[^/]*\//, "")}`;
  return { field: h("input", { id, "aria-label": label, placeholder, onkeydown, "data-own": true }), read };
}

/** The form that answers one of the `signal_waits` of a journal. */
export function signalForm({ name, signal, type, is_answered: isAnswered }, act) {
  const card = (title, content) =>
    h("div", { class: "card signal", "data-key": `signal ${name}` }, h("h3", null, title), content);
  if (isAnswered) return card(`The signal “${signal}” was sent`, h("p", null, "No worker has used it yet."));
  const { field, read } = valueField(name, type);
  const hint = () => h("p", { class: "quiet" }, 'To send a word or a number as text, type it in quotes, as in "yes".');
  const send = (label, readValue, details = undefined) =>
    act(label, "signals", () => ({ name: signal, wait: name, value: readValue() }), {
      details,
      done: "The signal was sent. If the function rejects the value, the journal shows why.",
    });
  const typed = send("Send", read, type ? undefined : hint);
  return (
    typed &&
    card(
      `Waiting for the signal “${signal}”`,
      h(
        "div",
        { class: "acts" },
        (!type || type === "bool") && [send("Answer yes", () => true), send("Answer no", () => false)],
        !type && h("small", null, "or"),
        type !== "bool" && [field, typed],
      ),
    )
  );
}
