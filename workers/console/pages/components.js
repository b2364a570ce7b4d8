// Elements that several pages use.

import { post } from "./api.js";
import { h } from "./dom.js";
import { formatElapsed, formatNumber, formatRelative, formatTime, plural } from "./format.js";
import { icon } from "./icons.js";
import { displayJson } from "./json.js";

const SLOW_MS = 3_000; // a change without an answer is reported after this time

/** The event of the window with which main.js announces that it opens a page. */
export const PAGE_OPENED = "page-opened";

const DESTRUCTIVE = /^(Cancel|Delete|Discard|Drop|Redo|Reject|Remove|Stop|Skip job|Skip cleanup)\b/;
let remindOf = () => "";

/** The class that makes a button red if its label names an action that deletes or stops something. */
export const dangerClass = (label) => (DESTRUCTIVE.test(label) ? "danger" : "");

/** Let every question end with the text that a function returns, such as a warning about an unsaved form. */
export const remindInQuestions = (textOf = () => "") => (remindOf = textOf);

/** The text of `remindInQuestions`, if there is one. */
export const reminder = () => remindOf() && h("p", { class: "bad" }, remindOf());

/** A link to a page of the console. */
export const link = (path, ...children) => h("a", { href: path }, ...children);

/** A state as it is shown to users. */
export const stateLabel = (state) =>
  ({
    held: "running",
    shut: "closed",
    silent: "not responding",
    approval: "waiting for approval",
    partly_failed: "partly failed",
  })[state] ?? state;

/** The state of a pipeline's stage as it is shown to users. The API calls a running stage "open". */
export const stageState = (stage) => (stage.state === "open" ? "running" : stage.state);

/** A state as a coloured label. */
export const badge = (state) => h("span", { class: "badge", "data-state": state }, stateLabel(state));

/** A short text, such as a tag or a number, on a grey background. */
export const pill = (text) => h("span", { class: "count" }, text);

/** A time; the tooltip says how long ago it was. */
export function absoluteTime(unixMs, where) {
  if (!unixMs) return "";
  const at = { datetime: new Date(unixMs).toISOString(), title: formatRelative(unixMs) };
  return h("time", at, formatTime(unixMs, where));
}

/** How long ago a time was; the tooltip has the time. */
export function relativeTime(unixMs) {
  if (!unixMs) return "";
  const at = { datetime: new Date(unixMs).toISOString(), title: formatTime(unixMs) };
  return h("time", at, formatRelative(unixMs));
}

/** How long something has lasted; the tooltip has the time when it started. */
export function elapsedTime(unixMs) {
  if (!unixMs) return "";
  return h("time", { datetime: new Date(unixMs).toISOString(), title: formatTime(unixMs) }, formatElapsed(unixMs));
}

/** A table. Columns are [title, row => cell, class]. On a phone, each row is shown as a card.
 * @template Row
 * @param {([any, (row: NoInfer<Row>) => any, string?] | any[])[]} columns
 * @param {Row[]} rows
 * @param {(row: any) => any} [key] */
export function table(caption, columns, rows, key = (row) => row.name) {
  // With the roles, screen readers still recognise a table that is shown as cards.
  return h(
    "div",
    { class: "table" },
    h(
      "table",
      { role: "table" },
      h("caption", null, caption),
      h(
        "thead",
        { role: "rowgroup" },
        h(
          "tr",
          { role: "row" },
          columns.map(([title, , style]) =>
            h(
              "th",
              { scope: "col", role: "columnheader", class: style },
              title || h("span", { class: "hidden" }, "more"),
            ),
          ),
        ),
      ),
      h(
        "tbody",
        { role: "rowgroup" },
        rows.map((row) =>
          h(
            "tr",
            { role: "row", "data-key": key(row) },
            columns.map(([title, cell, style]) => {
              const shown = cell(row);
              const isZero = style === "number" && shown === "0"; // hidden on a phone
              return h(
                "td",
                {
                  role: "cell",
                  class: style,
                  "data-label": typeof title === "string" ? title : "",
                  "data-zero": isZero,
                },
                shown,
              );
            }),
          ),
        ),
      ),
    ),
  );
}

/** The heading of a page, with buttons beside it. */
export const pageHeader = (title, ...buttons) =>
  h("div", { class: "head" }, h("h1", null, title), h("div", { class: "acts" }, ...buttons));

export const section = (title, ...children) => h("section", null, h("h2", null, title), ...children);

/** A text in place of an empty list. */
export const emptyText = (...text) => h("p", { class: "empty" }, ...text);

/** One line of a list of problems. It opens to show `details`; `beside` has its links and its main action. */
export const foldedLine = (attributes, sign, title, beside, ...details) =>
  h(
    "li",
    attributes,
    h("details", null, h("summary", null, icon("right"), sign, title), h("div", { class: "opened" }, details)),
    h("div", { class: "acts" }, beside),
  );

/** Labelled values in a row, from [label, value]; those without a value are left out. */
export const facts = (...pairs) =>
  h(
    "dl",
    { class: "facts" },
    pairs
      .filter(([, value]) => value || value === 0)
      .map(([label, value]) => h("div", null, h("dt", null, label), h("dd", null, value))),
  );

/** Links to the variants of a page, from {title, path, isCurrent, count}; the count is optional. */
export const tabs = (label, items) =>
  h(
    "div",
    { class: "tabs", role: "navigation", "aria-label": label },
    items.map(({ title, path, isCurrent, count }) =>
      h("a", { href: path, "aria-current": isCurrent && "true" }, title, count != null && pill(formatNumber(count))),
    ),
  );

/** A value as indented JSON. */
export const jsonText = (value) => h("pre", { tabindex: 0 }, displayJson(value, 2) ?? "");

/** What the first click has brought under the pointer must not take the second one of a double click. */
export const isSecondClick = (event) => event.detail > 1;

/** What a request changes, for messages. */
export function subjectOf(path, { ids = null }) {
  if (ids) return ids.length === 1 ? `job ${ids[0]}` : plural(ids.length, "job");
  if (path.includes("/bulk/")) return `the matching ${path.split("/bulk/")[1].split("/")[0]}`;
  const [group, name] = path.replace(/^\/api\/v1\//, "").split("/");
  return `${group.slice(0, -1)} ${decodeURIComponent(name)}`;
}

/** Like `post`, but says so if the answer takes long. */
export async function change(subject, path, body) {
  let message = null;
  const waiting = setTimeout(() => (message = notify(`No response yet for ${subject}…`, "waits")), SLOW_MS);
  try {
    return await post(path, body);
  } finally {
    clearTimeout(waiting);
    message?.remove();
  }
}

/** A button loses the focus while it is disabled, or when it goes; give it back, or to the page. */
export function keepFocus(pressed) {
  if (document.activeElement === document.body)
    (pressed.isConnected ? pressed : document.getElementById("main")).focus({ preventScroll: true });
}

/** Why a request failed, and whether it may have had an effect. */
export function errorText({ outcome, message }, subject = "") {
  const about = subject && ` for ${subject}`;
  if (outcome === "maybe done")
    return `Outcome unknown${about}. Check whether the change was made before you try again: ${message}`;
  return `${outcome === "partly done" ? "Partly" : "Not"} done${about}: ${message}`;
}

/** What a change does, for its question: a table of before and after, and what will be sent or repeated.
 *
 * @param {any[][]} rows each [label, before, after], or [label, value] for what is new or stays; false is left out
 * @param {...any} effects sentences */
export function beforeAndAfter(rows, ...effects) {
  const shown = rows.filter(Boolean);
  const hasBefore = shown.some((row) => row.length > 2);
  const titles = [h("span", { class: "hidden" }, "What"), "Before", "After"];
  const line = ([label, ...values]) =>
    h(
      "tr",
      null,
      h("th", { scope: "row" }, label),
      values.length > 1 && h("td", null, values[0]),
      h("td", { class: "after", colspan: hasBefore && values.length === 1 && 2 }, values.at(-1)),
    );
  const heads = titles.map((title) => h("th", { scope: "col" }, title));
  return [
    shown.length > 0 &&
      h(
        "table",
        { class: "comparison" },
        hasBefore && h("thead", null, h("tr", null, heads)),
        h("tbody", null, shown.map(line)),
      ),
    effects.filter(Boolean).map((effect) => h("p", { class: "effect" }, effect)),
  ];
}

/** Show a message at the bottom of the page. Errors stay until they are closed. */
export function notify(text, style = "good") {
  const close = () => message.remove();
  const message = h(
    "p",
    { class: style },
    text,
    h("button", { type: "button", class: "plain", "aria-label": "Close", onclick: close }, "×"),
  );
  document.getElementById("message").replaceChildren(message);
  if (style === "good") setTimeout(close, 6000);
  return message;
}

/** The progress that a job has reported. */
export function progressText(progress) {
  if (!progress) return "";
  const { done, total, message } = progress;
  if (message && !done && !total) return message;
  const bar = total ? h("progress", { value: done, max: total, "aria-hidden": "true" }) : null;
  return [bar, total ? ` ${formatNumber(done)} of ${formatNumber(total)} ` : `${formatNumber(done)} `, message];
}
